"""Fault injection campaigns against real clusters, as `scripts/chaos` and the tests run them.

A campaign has four components. The `plan` turns a seed into rounds of `failures`. The `site` is the test environment:
the clusters, and only those hosts, disks and object storage that the failures need. The `workload` records what its
clients did in one history. The `runner` executes each round, waits for recovery, adds the `observations` to the
history, and lets `harness.checks.history` check it.
"""
