"""What a reconcile pass observes of a cluster."""

# This was one module in 0.3.0: see docs/compatibility.md.
from wdrip.models.observation.cluster import *

Sight = Discovery
Definition = CrdState
