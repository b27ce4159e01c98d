"""The autoscaler. Start at `plan.py`. Its thresholds match the defaults of Kubernetes' Cluster Autoscaler."""
