"""Models for comparing, exporting and restoring individual objects of a backup."""
