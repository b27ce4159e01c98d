"""Checks a change against the cloud and the running cluster. Nothing is modified."""
