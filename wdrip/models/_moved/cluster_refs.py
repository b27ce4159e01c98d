from wdrip.models.cluster.matching import *

NAMESPACE_EACH = NAMESPACE_HINT
incomplete = find_missing_field
mismatch = find_mismatch
misplaced = is_other_context
is_another = is_other_cluster
