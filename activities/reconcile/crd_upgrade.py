"""Giving a running cluster the CRDs of this version."""

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.api import resources


def upgrade_crds(api: ClusterApi) -> None:
    """Apply each CRD whose revision is lower than this version's. Raises what the client raises.

    A newer one stays, since an older schema would drop fields that users have set. One that is missing or
    being deleted is left to `RestoreDefinitions`.
    """
    for definition in (resources.master_set_crd(), resources.node_pool_crd()):
        found = api.crd(definition["metadata"]["name"])
        if found is None or "deletionTimestamp" in found["metadata"]:
            continue
        revision = (found["metadata"].get("annotations") or {}).get(resources.REVISION_ANNOTATION, "")
        if not revision.isdecimal() or int(revision) < resources.REVISION:
            api.apply_crd(definition)
