"""The step that recreates the definitions of wdrip's own objects."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from activities.api.session import cluster_api
from activities.observation.workload import read_crds, was_deleted_with_earlier_crd
from activities.runtime.attempts import run_attempt
from activities.runtime.step_activity import StepCall, step_activity
from activities.store.index import read_stored_objects
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import StepResult
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api import resources
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.observation.cluster import CrdState


class CrdSteps:
    """Recreates definitions and objects. It may be repeated, however far it came before."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @step_activity("restore_definitions")
    def restore_definitions(self, task: StepCall) -> StepResult:
        """Let the deletion of definitions finish, define missing ones, and recreate those objects of the
        bucket's copy that are missing, or that are still being deleted with an earlier definition. All other
        objects stay unchanged."""

        def work() -> None:
            kept = read_stored_objects(self._clients, task.record)
            with cluster_api(self._clients, task.record) as api:
                await_crds(api, kept)
                if kept is not None:
                    _make_objects(api, kept)

        return run_attempt(task, work)


def await_crds(api: ClusterApi, kept: StoredObjects | None) -> None:
    """Let the deletion of definitions finish, together with those of their NodePools that have a copy, and
    define missing ones."""
    wait_for(
        "deleted definitions to be gone",
        lambda: _ended(api, kept),
        "find with `kubectl get crd,nodepool -o yaml` whose finalizers block them",
    )
    wait_for("MasterSet and NodePool to be served", lambda: _served(api), "check the API server's log")


def _ended(api: ClusterApi, kept: StoredObjects | None) -> bool | Pending:
    """Remove wdrip's finalizer from objects that are deleted with their definition; returns what else blocks
    that."""
    terminating = [each for each in read_crds(api) if each.terminating]
    if not terminating:
        return True
    held = []
    for each in api.node_pools() if _are_pools(terminating) else ():
        metadata = each["metadata"]
        finalizers = metadata.get("finalizers") or []
        others = [finalizer for finalizer in finalizers if finalizer != resources.POOL_FINALIZER]
        # Without a copy it could not be recreated.
        if kept is None or kept.pool(metadata["name"]) is None:
            held.append(f"NodePool {metadata['name']}, which has no copy")
        elif len(others) < len(finalizers) and "deletionTimestamp" in metadata:
            api.set_finalizers(each, others)
        if others:
            held.append(f"NodePool {metadata['name']} with {', '.join(others)}")
    names = " and ".join(each.name for each in terminating)
    return Pending(seen=f"{names}, blocked by {'; '.join(held)}" if held else f"{names} is being deleted")


def _are_pools(definitions: list[CrdState]) -> bool:
    return any(each.name == resources.NODE_POOL_CRD for each in definitions)


def _served(api: ClusterApi) -> bool | Pending:
    definitions = [resources.master_set_crd(), resources.node_pool_crd()]
    there = {each.name for each in read_crds(api) if each.uid}
    for each in definitions:
        if each["metadata"]["name"] not in there:
            api.apply_crd(each)
    missing = [name for each in definitions if not api.is_established(name := each["metadata"]["name"])]
    return not missing or Pending(seen=f"not served yet: {', '.join(missing)}")


def release_pool(api: ClusterApi, name: str) -> None:
    """Release a NodePool that is being deleted, and wait until it is gone."""

    def gone() -> bool | Pending:
        found = api.node_pool(name)
        if found is None or "deletionTimestamp" not in found["metadata"]:
            return True
        left = [
            each for each in found["metadata"].get("finalizers") or [] if each != resources.POOL_FINALIZER
        ]
        api.set_finalizers(found, left)
        return Pending(seen=f"it is still blocked by {', '.join(left)}" if left else "it is being deleted")

    wait_for(f"node pool {name} to be gone", gone, "remove the finalizers with kubectl")


def _make_objects(api: ClusterApi, kept: StoredObjects) -> None:
    """Raises the first refusal once all other objects exist."""
    refusals: list[str] = []
    with _noting_refusal(refusals):
        api.create_if_missing("mastersets", resources.restored_manifest("MasterSet", kept.master_set))
    definitions = read_crds(api)
    ended = {
        each["metadata"]["name"]
        for each in api.node_pools()
        if was_deleted_with_earlier_crd(definitions, each)
    }
    without = sorted(name for name in ended if kept.pool(name) is None)
    # One blocked by somebody else's finalizer does not prevent others from being recreated.
    for each in sorted(kept.node_pools, key=lambda pool: _is_held(api, pool.name)):
        with _noting_refusal(refusals):
            if each.name in ended:
                release_pool(api, each.name)
            manifest: dict[str, Any] = resources.restored_manifest("NodePool", each)
            # With the finalizer as before: it has machines, so its deletion waits for them.
            manifest["metadata"]["finalizers"] = [resources.POOL_FINALIZER]
            api.create_if_missing("nodepools", manifest)
            if each.name in kept.deleted:
                # Deleted by a person, when its definition was established.
                api.delete_node_pool(each.name)
    if refusals:
        raise PermanentError(refusals[0])
    if without:
        raise PermanentError(
            f"there is no copy of {', '.join(without)}, still being deleted with an earlier "
            "definition; save these "
            "NodePools, remove their finalizers with kubectl, and apply them again"
        )


@contextmanager
def _noting_refusal(refusals: list[str]) -> Iterator[None]:
    try:
        yield
    except WdripError as error:
        if extract_refusal(error) is None:
            raise
        refusals.append(str(error))


def _is_held(api: ClusterApi, name: str) -> bool:
    metadata = (api.node_pool(name) or {}).get("metadata", {})
    return any(each != resources.POOL_FINALIZER for each in metadata.get("finalizers") or ())
