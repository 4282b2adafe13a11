"""Object stores on loopback, and a proxy that injects faults into their requests."""
