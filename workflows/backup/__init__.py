"""Workflows that take, copy and verify backups."""
