"""The steps of a delete. `workflows.cluster.operations.delete` runs them."""
