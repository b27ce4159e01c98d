"""The child workflow of a recovery. `workflows.cluster.operations.recover` starts it."""
