"""Differential testing: Ottla and Kafka must give the same responses to random sequences of requests, which are called
conversations. See `compat-tests/converse --help`."""
