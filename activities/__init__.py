"""Temporal activities: all side effects of the workflows. Every activity is idempotent."""
