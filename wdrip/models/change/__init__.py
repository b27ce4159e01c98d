"""Requests to change or upgrade a running cluster, and their results."""
