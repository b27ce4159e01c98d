"""A recovery: its plan, its stages, and the requests for it."""
