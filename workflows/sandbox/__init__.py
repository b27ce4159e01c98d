"""Workflows that restore a backup on a temporary machine: to read its objects, or as a full drill."""
