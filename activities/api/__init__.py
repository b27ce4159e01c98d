"""Access to a cluster's Kubernetes API."""
