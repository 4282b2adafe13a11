"""Checks of results: histories, replicas, metrics and transcripts."""
