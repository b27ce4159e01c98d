"""What to do when the CRD of MasterSet or NodePool is terminating, missing, or was recreated.

Deleting a CRD deletes all its objects, but is not a request to delete machines. While a CRD is not
established, no machine is deleted. The CRD and its objects are recreated from the stored copy.
"""

from collections.abc import Sequence
from datetime import datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.api.resources import NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.text import singular_or_plural
from wdrip.models.observation.cluster import ClusterObservation, CrdState, NodePoolState
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER


def plan_crds(plane: ControlPlane, stored: StoredObjects | None) -> Act | Wait | Settled:
    """Recreate the CRDs and their objects if needed.

    stored: updated with this observation, so that it includes every terminating object.
    """
    observation = plane.observation
    if observation.api is not Health.HEALTHY or observation.crds is None:
        return Settled()
    unusable = [crd for crd in observation.crds if not crd.is_usable]
    if not unusable:
        return _plan_leftovers(observation, stored) or _plan_missing_objects(observation.crds, stored)
    problem = "; ".join(map(_describe_crd, unusable))
    if stored is None and any(crd.terminating for crd in unusable):
        return _wait_without_copy(problem)
    # Act at once on a terminating CRD, but wait for a missing one, which may be about to be created.
    since = max((_missing_since(plane, crd) for crd in unusable if not crd.terminating), default=None)
    if since is not None and observation.at - since < CONFIRM_AFTER:
        return Wait(message=problem, until=since + CONFIRM_AFTER, reason_code=Reason.CRD_DELETED)
    return Act(step=StepKind.RESTORE_DEFINITIONS, reason=f"{problem}; no machine is affected")


def describe_crd_problem(plane: ControlPlane, pool: NodePoolState | None = None) -> str:
    """Describe a CRD problem that makes the NodePools unreliable; empty if there is none.

    Deleting the CRD also deletes every NodePool. So if `pool` is terminating, it is also a problem if the CRD
    cannot be read, or was created after the pool's deletion: the user may not have deleted the pool itself.
    """
    observation = plane.observation
    deleting = pool is not None and pool.deleting
    if observation.crds is None:
        return f"could not check whether CRD {NODE_POOL_CRD} is being deleted" if deleting else ""
    for crd in observation.crds:
        if crd.name == NODE_POOL_CRD and not crd.is_usable:
            return _describe_crd(crd)
    return _describe_leftovers([pool]) if pool is not None and _is_leftover(observation, pool) else ""


def _is_leftover(observation: ClusterObservation, pool: NodePoolState) -> bool:
    """True if the pool is terminating because an earlier CRD was deleted."""
    return any(
        crd.name == NODE_POOL_CRD and crd.was_created_after(pool.deleted) for crd in observation.crds or ()
    )


def _plan_leftovers(observation: ClusterObservation, stored: StoredObjects | None) -> Act | Wait | None:
    """Plan to restore the NodePools that are still terminating because an earlier CRD was deleted.

    This happens if a user removes the finalizer of a deleted CRD, and the CRD is then recreated.
    """
    leftovers = [pool for pool in observation.node_pools or () if _is_leftover(observation, pool)]
    if not leftovers:
        return None
    if stored is None:
        return _wait_without_copy(_describe_leftovers(leftovers))
    return Act(
        step=StepKind.RESTORE_DEFINITIONS, reason=f"{_describe_leftovers(leftovers)}; no machine is affected"
    )


def _wait_without_copy(problem: str) -> Wait:
    return Wait(
        message=f"{problem}, and wdrip has no copy of the objects. No machine is deleted. Save the "
        "NodePools, remove their finalizers, and apply the MasterSet and NodePools again",
        reason_code=Reason.CRD_DELETED,
    )


def _describe_leftovers(pools: Sequence[NodePoolState]) -> str:
    named = ", ".join(f"pool {pool.name}" for pool in sorted(pools, key=lambda pool: pool.name))
    return f"CRD {NODE_POOL_CRD} was recreated, but the deletion of the earlier CRD is still removing {named}"


def _plan_missing_objects(crds: tuple[CrdState, ...], stored: StoredObjects | None) -> Act | Settled:
    """Restore the missing objects of a CRD that another client has recreated. Until they all exist, the
    stored copy keeps the UID of the earlier CRD."""
    if stored is None or not stored.definitions:
        return Settled()
    recreated = [crd.name for crd in crds if stored.definitions.get(crd.name, crd.uid) != crd.uid]
    if not recreated:
        return Settled()
    was, its = singular_or_plural(recreated, "was", "were"), singular_or_plural(recreated, "its", "their")
    return Act(
        step=StepKind.RESTORE_DEFINITIONS,
        reason=f"{' and '.join(recreated)} {was} deleted and recreated without some of {its} objects",
    )


def _missing_since(plane: ControlPlane, crd: CrdState) -> datetime:
    return plane.since(symptoms.CRD_MISSING, crd.name) or plane.at


def _describe_crd(crd: CrdState) -> str:
    if crd.terminating:
        return f"CRD {crd.name} is being deleted, together with all its objects"
    return f"CRD {crd.name} was deleted, together with all its objects"
