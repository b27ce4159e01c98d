"""Activities that restore a backup on a temporary machine (a sandbox), and read its objects."""
