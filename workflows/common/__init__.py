"""Helpers shared by all workflows."""
