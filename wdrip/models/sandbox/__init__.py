"""A sandbox: a temporary machine on which a backup is restored."""
