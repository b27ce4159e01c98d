"""Backups: their index, their health, and the requests for them."""
