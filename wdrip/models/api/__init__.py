"""wdrip's Kubernetes API: the MasterSet and NodePool resources, and their conditions."""
