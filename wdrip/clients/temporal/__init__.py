"""Clients for the Temporal server."""
