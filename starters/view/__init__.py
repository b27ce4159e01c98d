"""How clusters and operations are displayed."""
