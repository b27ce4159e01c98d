"""A cluster's record, its owner, and the requests to its workflow."""

# This was one module in 0.3.0: see docs/reference/compatibility.md.
from wdrip.models.cluster.progress import *
from wdrip.models.cluster.record import *
from wdrip.models.cluster.requests import *

MOST_NOTES = MAX_NOTES
wait_in_words = describe_wait
