"""Converters from the API server's JSON to wdrip's models."""
