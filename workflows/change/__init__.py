"""Workflows for a change of a cluster's Kubernetes version."""
