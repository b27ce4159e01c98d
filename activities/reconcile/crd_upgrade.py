"""Upgrading a running cluster's CRDs to those of this version."""

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.api import resources


def upgrade_crds(api: ClusterApi) -> None:
    """Apply each CRD whose revision is lower than this version's. Raises the client's errors.

    A newer one stays, because an older schema would drop fields that users have set. One that is missing or
    being deleted is left to `RestoreDefinitions`.
    """
    for crd in (resources.master_set_crd(), resources.node_pool_crd()):
        current = api.crd(crd["metadata"]["name"])
        if current is None or "deletionTimestamp" in current["metadata"]:
            continue
        revision = (current["metadata"].get("annotations") or {}).get(resources.REVISION_ANNOTATION, "")
        if not revision.isdecimal() or int(revision) < resources.REVISION:
            api.apply_crd(crd)
