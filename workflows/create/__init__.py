"""The steps and child workflows of a create. `workflows.cluster.operations.create` runs them."""
