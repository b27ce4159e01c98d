"""A cluster's record, its owner, and the requests to its workflow."""
