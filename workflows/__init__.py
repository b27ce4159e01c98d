"""Temporal workflows: deterministic, thin sequences of activities."""
