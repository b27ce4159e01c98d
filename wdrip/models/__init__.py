"""Data: what users ask for, what is observed and stored, and what wdrip reports."""

# The import paths of 0.3.0 stay valid: see docs/compatibility.md.
__path__.append(f"{__path__[0]}/_moved")
