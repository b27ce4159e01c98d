"""Rotates a cluster's certificate authorities and keys."""
