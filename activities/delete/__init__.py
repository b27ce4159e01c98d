"""Removing a cluster, or what a failed create has made."""
