"""Decides how a cluster's certificate authorities and keys are rotated."""
