"""What `Cluster` does before and after a recovery: offers, approval and follow-up work."""
