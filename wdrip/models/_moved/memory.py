from wdrip.models.reconcile.memory import *

REMEMBERED = RETENTION
GROWTHS_REMEMBERED = GROWTH_RETENTION
MOST_ATTEMPTS = MAX_ATTEMPTS
latest = latest_attempts
