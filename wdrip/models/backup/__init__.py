"""Backups: their index, their health, and the requests for them."""

# This was one module in 0.3.0: see docs/reference/compatibility.md.
from wdrip.models.backup.index import *
from wdrip.models.config.backup_policy import *
