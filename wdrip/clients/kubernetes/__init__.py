"""Clients for a cluster's API server, and converters for its objects."""
