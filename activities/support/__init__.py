"""Helpers shared by all activities: clients, the clock, waiting and parallel calls."""
