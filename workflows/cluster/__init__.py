"""The `Cluster` workflow, one for each cluster: its requests, long operations and reconcile loop."""
