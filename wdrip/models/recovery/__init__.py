"""A recovery: its plan, its stages, and the requests for it."""

# This was one module in 0.3.0: see docs/reference/compatibility.md.
from wdrip.models.recovery.plan import *
