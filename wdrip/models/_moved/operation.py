from wdrip.models.cluster.operation import *

MOST_OPERATIONS = MAX_OPERATIONS
