"""What to do when the definition (CRD) of MasterSet or NodePool is deleted, missing, or was recreated.

Deleting a definition deletes all its objects. Nobody asked for that: while a definition is not established,
the deletion of its objects is not consent to anything, and no machine is deleted. Definition and objects are
recreated from the kept copy.
"""

from collections.abc import Sequence
from datetime import datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.api.resources import NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.observation.cluster import ClusterObservation, CrdState, NodePoolState
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER


def plan_crds(plane: ControlPlane, kept: StoredObjects | None) -> Act | Wait | Settled:
    """Recreate the definitions and their objects where needed.

    kept: as completed by this observation, so that it includes every object that is being deleted.
    """
    observation = plane.observation
    if observation.api is not Health.HEALTHY or observation.crds is None:
        return Settled()
    unwell = [each for each in observation.crds if not each.is_usable]
    if not unwell:
        return _still_ending(observation, kept) or _without_objects(observation.crds, kept)
    words = "; ".join(map(_words, unwell))
    if kept is None and any(each.terminating for each in unwell):
        return _no_copy(words)
    # A definition being deleted says so itself; one that is missing may be created in a moment.
    since = max(
        (_missing_since(plane, each) for each in unwell if not each.terminating),
        default=observation.at - CONFIRM_AFTER,
    )
    if observation.at - since < CONFIRM_AFTER:
        return Wait(message=words, until=since + CONFIRM_AFTER, reason_code=Reason.CRD_DELETED)
    return Act(step=StepKind.RESTORE_DEFINITIONS, reason=f"{words}; no machine is touched for that")


def describe_crd_problem(plane: ControlPlane, pool: NodePoolState | None = None) -> str:
    """Why NodePools do not show what a person wants; empty when they do.

    pool: the pool in question. Its deletion is a person's wish only if the definition was observed
    established and is not younger than the deletion.
    """
    observation, deleting = plane.observation, pool is not None and pool.deleting
    if observation.crds is None:
        return f"whether {NODE_POOL_CRD} is being deleted could not be read" if deleting else ""
    pools = [each for each in observation.crds if each.name == NODE_POOL_CRD]
    unwell = next((_words(each) for each in pools if not each.is_usable), "")
    return unwell or (_ended_words([pool]) if pool is not None and _has_ended(observation, pool) else "")


def _has_ended(observation: ClusterObservation, pool: NodePoolState) -> bool:
    """Whether the pool is still being deleted because an earlier definition ended."""
    return any(
        each.name == NODE_POOL_CRD and each.was_created_after(pool.deleted) for each in observation.crds or ()
    )


def _still_ending(observation: ClusterObservation, kept: StoredObjects | None) -> Act | Wait | None:
    """Somebody removed the finalizer from the definition itself, and it was recreated: its objects exist
    again, still being deleted."""
    ended = [each for each in observation.node_pools or () if _has_ended(observation, each)]
    if not ended:
        return None
    if kept is None:
        return _no_copy(_ended_words(ended))
    return Act(
        step=StepKind.RESTORE_DEFINITIONS,
        reason=f"{_ended_words(ended)}; no machine is touched for that",
    )


def _no_copy(words: str) -> Wait:
    return Wait(
        message=f"{words}, and wdrip has no copy of them; no machine is touched. Save the NodePools, remove "
        "their finalizers, and apply MasterSet and NodePools again",
        reason_code=Reason.CRD_DELETED,
    )


def _ended_words(pools: Sequence[NodePoolState]) -> str:
    named = ", ".join(f"pool {each.name}" for each in sorted(pools, key=lambda pool: pool.name))
    return f"{NODE_POOL_CRD} was recreated, and {named} is still being deleted with the earlier definition"


def _without_objects(definitions: tuple[CrdState, ...], kept: StoredObjects | None) -> Act | Settled:
    """Somebody else recreated a definition, but not all of its objects: until all exist, the copy of the
    earlier definitions is kept."""
    if kept is None or not kept.definitions:
        return Settled()
    others = [each.name for each in definitions if kept.definitions.get(each.name, each.uid) != each.uid]
    if not others:
        return Settled()
    return Act(
        step=StepKind.RESTORE_DEFINITIONS,
        reason=f"{' and '.join(others)} was deleted and recreated, without all of its objects",
    )


def _missing_since(plane: ControlPlane, definition: CrdState) -> datetime:
    return plane.since(symptoms.DEFINITION_MISSING, definition.name) or plane.at


def _words(definition: CrdState) -> str:
    if definition.terminating:
        return f"the definition {definition.name} is being deleted, together with all its objects"
    return f"the definition {definition.name} is gone, together with all its objects"
