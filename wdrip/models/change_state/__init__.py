"""What a cluster's record stores about a change: its stages, the machine templates and the rollback."""
