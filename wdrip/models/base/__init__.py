"""What all models build on: parsing, stored documents, bounded text."""
