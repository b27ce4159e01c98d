"""Activities that delete a cluster, or what a failed create left behind."""
