"""Watching a cluster for changes that need a reconcile pass."""
