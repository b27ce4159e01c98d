"""Complete flows on real machines, with the commands that a user types."""
