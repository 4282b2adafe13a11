"""A stand-in for the cluster operator of Strimzi 1.2, which is in no package registry (docs/adr/0093)."""
