from wdrip.models.base.renamed import alias_parameters
from wdrip.models.reconcile.memory import *

REMEMBERED = RETENTION
GROWTHS_REMEMBERED = GROWTH_RETENTION
MOST_ATTEMPTS = MAX_ATTEMPTS
latest = alias_parameters(most="limit")(latest_attempts)
