"""Two clusters that mirror each other in turn, and switch under faults."""
