"""The activities of a recovery, one for each stage."""
