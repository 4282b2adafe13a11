"""Checks of results: histories, replicas, metrics, transcripts, and campaigns of faults."""
