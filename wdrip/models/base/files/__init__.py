"""Reads the files that users write, and changes them without losing comments. See docs/reference/files.md."""
