"""Decisions about a recovery: from which backup, when, and with which sizes and settings."""
