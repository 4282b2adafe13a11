"""A campaign that mixes faults of disks, of the store and of operators. No record in the bucket may be lost or hidden.

`ledger` reads the bucket and judges, `site` runs the cluster, and `faults` has one function for each kind of round.
"""
