"""Drives the Helm chart on the Kubernetes of kubernetes/cluster."""
