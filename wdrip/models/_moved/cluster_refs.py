from wdrip.errors import InvalidInput
from wdrip.models.base.renamed import alias_parameters
from wdrip.models.cluster.reference import *
from wdrip.models.cluster.reference import ClusterRef, _explain_uid_lookup

NAMESPACE_EACH = NAMESPACE_HINT
incomplete = alias_parameters(asked="requested")(find_missing_field)
mismatch = alias_parameters(asked="requested", kept="managed")(find_mismatch)
misplaced = alias_parameters(asked="one", kept="other")(is_other_context)
is_another = alias_parameters(meant="intended", answered="actual")(is_other_cluster)
how_to_read_uid = _explain_uid_lookup


def rejection(name: str, asked: ClusterRef, kept: ClusterRef) -> InvalidInput | None:
    """Return the error for a request that is incomplete, or is for another cluster than `kept`."""
    return find_missing_field(name, asked) or find_mismatch(name, asked, kept)
