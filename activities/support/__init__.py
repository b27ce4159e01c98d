"""Helpers shared by all activities: clients, the clock, waiting and parallel calls."""

# The import paths of 0.3.0 stay valid: see docs/reference/compatibility.md.
__path__.append(f"{__path__[0]}/_moved")
