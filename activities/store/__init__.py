"""Reading and writing the documents in the bucket."""
