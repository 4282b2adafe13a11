"""The campaign of `scripts/chaos network`: faults of real networks, on clusters under load."""
