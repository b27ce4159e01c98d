"""What a reconcile pass observes of a cluster."""
