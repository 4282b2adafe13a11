"""Brokers and clusters, and the things around them: networks, certificates, identity providers."""
