"""Conditions under which a step must wait, whichever planner has chosen it."""
