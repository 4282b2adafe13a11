"""Concurrent loads for the soak test, which put a broker under memory pressure. Each load is paced, and remembers its
acknowledged records.

`run` of a load fails if the broker disconnects a client, or gives an error that no client retries. `verify` fails if
an acknowledged record cannot be read.
"""
