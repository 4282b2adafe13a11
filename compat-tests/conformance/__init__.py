"""Runs the tests that Kafka publishes against Ottla. README.md explains how."""
