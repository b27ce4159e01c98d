"""What a reconcile pass decides, and what it stores for the next pass."""
