"""Changes to a running cluster: their stages, the machine templates and the rollback."""
