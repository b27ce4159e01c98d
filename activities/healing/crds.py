"""The step that recreates wdrip's CRDs and their objects."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from activities.api.session import cluster_api
from activities.observation.own_objects import read_crds, was_deleted_with_earlier_crd
from activities.runtime.step_activity import StepCall, attempt_activity
from activities.store.index import read_stored_objects
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api import definitions, resources
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.base.text import singular_or_plural
from wdrip.models.observation.cluster import CrdState


class CrdSteps:
    """The activity that recreates the CRDs. It is idempotent, wherever an earlier attempt stopped."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @attempt_activity
    def restore_definitions(self, task: StepCall) -> None:
        """Let terminating CRDs finish, and create missing ones. Then recreate each object of the stored copy
        that is missing, or is terminating because its CRD was deleted. Other objects are not changed."""
        stored = read_stored_objects(self._clients, task.record)
        with cluster_api(self._clients, task.record) as api:
            await_crds(api, stored)
            if stored is not None:
                _recreate_objects(api, stored)


def await_crds(api: ClusterApi, stored: StoredObjects | None) -> None:
    """Wait until terminating CRDs are gone, then create the missing CRDs and wait until they are served.

    To unblock the deletion, wdrip's finalizer is removed from each NodePool that has a stored copy.
    """
    wait_for(
        "the deleted CRDs to be gone",
        lambda: _finish_deletion(api, stored),
        "run `kubectl get crd,nodepool -o yaml` to see which finalizers block them",
    )
    wait_for(
        "MasterSet and NodePool to be served", lambda: _establish_crds(api), "check the API server's log"
    )


def _finish_deletion(api: ClusterApi, stored: StoredObjects | None) -> bool | Pending:
    """Remove wdrip's finalizer from the objects of terminating CRDs. True once the CRDs are gone."""
    terminating = [crd for crd in read_crds(api) if crd.terminating]
    if not terminating:
        return True
    blockers = []
    pools = api.node_pools() if _includes_node_pool_crd(terminating) else []
    for pool in pools:
        metadata = pool["metadata"]
        finalizers = metadata.get("finalizers") or []
        others = [finalizer for finalizer in finalizers if finalizer != resources.POOL_FINALIZER]
        # A NodePool without a stored copy could not be recreated, so it keeps its finalizer.
        if stored is None or stored.pool(metadata["name"]) is None:
            blockers.append(f"NodePool {metadata['name']}, which has no copy in the bucket")
        elif resources.POOL_FINALIZER in finalizers and "deletionTimestamp" in metadata:
            api.set_finalizers(pool, others)
        if others:
            blockers.append(f"NodePool {metadata['name']} with {', '.join(others)}")
    names = " and ".join(crd.name for crd in terminating)
    state = singular_or_plural(terminating, "is being deleted", "are being deleted")
    return Pending(seen=f"{names}, blocked by {'; '.join(blockers)}" if blockers else f"{names} {state}")


def _includes_node_pool_crd(crds: list[CrdState]) -> bool:
    return any(crd.name == resources.NODE_POOL_CRD for crd in crds)


def _establish_crds(api: ClusterApi) -> bool | Pending:
    """Create missing CRDs. True once all are established."""
    crds = [definitions.master_set_crd(), definitions.node_pool_crd()]
    existing = {crd.name for crd in read_crds(api) if crd.uid}
    for crd in crds:
        if crd["metadata"]["name"] not in existing:
            api.apply_crd(crd)
    crd_names = [crd["metadata"]["name"] for crd in crds]
    missing = [name for name in crd_names if not api.is_established(name)]
    return Pending(seen=f"not served yet: {', '.join(missing)}") if missing else True


def release_pool(api: ClusterApi, name: str) -> None:
    """Remove wdrip's finalizer from a terminating NodePool, and wait until it is gone."""

    def remove_finalizer() -> bool | Pending:
        pool = api.node_pool(name)
        # A pool that is not terminating is a new one with the same name.
        if pool is None or "deletionTimestamp" not in pool["metadata"]:
            return True
        finalizers = pool["metadata"].get("finalizers") or []
        remaining = [finalizer for finalizer in finalizers if finalizer != resources.POOL_FINALIZER]
        api.set_finalizers(pool, remaining)
        return Pending(
            seen=f"deletion blocked by {', '.join(remaining)}" if remaining else "it is being deleted"
        )

    wait_for(f"node pool {name} to be gone", remove_finalizer, "remove the finalizers with kubectl")


def _recreate_objects(api: ClusterApi, stored: StoredObjects) -> None:
    """Recreate the stored objects. If one is refused, raises PermanentError after creating the others."""
    refusals: list[WdripError] = []
    with _collect_refusal(refusals):
        api.create_if_missing("mastersets", resources.restored_manifest("MasterSet", stored.master_set))
    crds = read_crds(api)
    still_terminating = {
        pool["metadata"]["name"] for pool in api.node_pools() if was_deleted_with_earlier_crd(crds, pool)
    }
    without_copy = sorted(name for name in still_terminating if stored.pool(name) is None)
    # Pools that another controller's finalizer blocks come last, so that they do not delay the others.
    for pool in sorted(stored.node_pools, key=lambda pool: _has_foreign_finalizer(api, pool.name)):
        with _collect_refusal(refusals):
            if pool.name in still_terminating:
                release_pool(api, pool.name)
            manifest: dict[str, Any] = resources.restored_manifest("NodePool", pool)
            # The pool has machines, so it needs the finalizer that makes its deletion wait for them.
            manifest["metadata"]["finalizers"] = [resources.POOL_FINALIZER]
            api.create_if_missing("nodepools", manifest)
            if pool.name in stored.deleted:
                # A user deleted this pool before the CRD was deleted.
                api.delete_node_pool(pool.name)
    if refusals:
        raise PermanentError(str(refusals[0])) from refusals[0]
    if without_copy:
        raise PermanentError(
            f"there is no copy of {', '.join(without_copy)}, which the deletion of an earlier CRD is still "
            "removing; save these NodePools, remove their finalizers with kubectl, and apply them again"
        )


@contextmanager
def _collect_refusal(refusals: list[WdripError]) -> Iterator[None]:
    """Append a refusal by the API server to `refusals` instead of raising it."""
    try:
        yield
    except WdripError as error:
        if extract_refusal(error) is None:
            raise
        refusals.append(error)


def _has_foreign_finalizer(api: ClusterApi, name: str) -> bool:
    metadata = (api.node_pool(name) or {}).get("metadata", {})
    return any(finalizer != resources.POOL_FINALIZER for finalizer in metadata.get("finalizers") or ())
