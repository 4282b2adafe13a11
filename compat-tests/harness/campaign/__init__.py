"""Campaigns of failures against real clusters, as `scripts/chaos` and the tests run them.

A campaign has four parts. The `plan` turns a seed into rounds of `failures`. The `site` has the clusters, with only the
hosts, disks and bucket that these failures need. The `workload` records what its clients did in one history. The
`runner` plays each round, waits for the recovery, adds the `observations` to the history, and lets
`harness.checks.history` judge it.
"""
