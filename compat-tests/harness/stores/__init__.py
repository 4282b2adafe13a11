"""Object stores on loopback, and a proxy that adds faults to them."""
