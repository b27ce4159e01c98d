"""Reading wdrip's CRDs, and deciding which of their objects the bucket stores."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import crd_state
from wdrip.clients.kubernetes.objects.fields import deleted_at
from wdrip.clients.kubernetes.transport import Json
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.observation.cluster import (
    CrdState,
)


def read_crds(api: ClusterApi) -> tuple[CrdState, ...]:
    return tuple(crd_state(name, api.crd(name)) for name in (MASTER_SET_CRD, NODE_POOL_CRD))


def was_deleted_with_earlier_crd(crds: Sequence[CrdState], pool: Mapping[str, Any]) -> bool:
    """True if the NodePool is still terminating because an earlier CRD was deleted."""
    deleted = deleted_at(dict(pool))
    return any(crd.name == NODE_POOL_CRD and crd.was_created_after(deleted) for crd in crds)


def select_objects_to_store(
    cluster_uid: str, crds: Sequence[CrdState], master_set: Json | None, pools: Sequence[Json]
) -> StoredObjects | None:
    """Build the bucket's copy of MasterSet and NodePools; None without a MasterSet and usable CRDs."""
    if master_set is None or not all(crd.is_usable for crd in crds):
        return None
    leftovers = [pool["metadata"]["name"] for pool in pools if was_deleted_with_earlier_crd(crds, pool)]
    # An empty UID records that some of the CRD's objects must still be recreated.
    uids = {crd.name: "" if leftovers and crd.name == NODE_POOL_CRD else crd.uid for crd in crds}
    return StoredObjects.of(cluster_uid, datetime.now(UTC), master_set, pools, uids, leftovers)


def find_terminating_pools(crds: Sequence[CrdState], pools: Sequence[Json]) -> tuple[StoredObject, ...]:
    """Return the NodePools that the deletion of their CRD, current or earlier, is removing."""
    terminating = any(crd.name == NODE_POOL_CRD and crd.terminating for crd in crds)
    return tuple(
        StoredObject.of(pool) for pool in pools if terminating or was_deleted_with_earlier_crd(crds, pool)
    )
