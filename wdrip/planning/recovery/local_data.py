"""Which local data a recovery's offer names, and which of it is still a reason to hold an old machine."""

from collections.abc import Collection, Mapping
from datetime import datetime

from wdrip.models.base.text import abbreviate_list, truncate
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.recovery.plan import RecoveryPlan

MAX_LISTED_VOLUMES = 10
"""Small, because the plan is part of every stage's input."""


def with_local_volumes(plan: RecoveryPlan, data: Mapping[str, NodeData]) -> RecoveryPlan:
    """Return the plan with the data for which old machines will be held. data: by instance id."""
    found = [(machine, volume) for machine in sorted(data) for volume in data[machine].volumes]
    listed = found[:MAX_LISTED_VOLUMES]
    lines = [f"{volume.describe()} on {machine}" for machine, volume in listed]
    if more := len(found) - len(listed):
        lines.append(f"{more} more volumes, whose machines are held in any case")
    if unknown := sorted(machine for machine in data if data[machine].unknown):
        cause = data[unknown[0]].unknown
        lines.append(f"unknown on {abbreviate_list(unknown)}, which are held in any case: {cause}")
    shown: dict[str, tuple[str, ...]] = {}
    for machine, volume in listed:
        shown[machine] = (*shown.get(machine, ()), _identify(volume))
    # No consent releases these. An empty entry also tells the later stages: see `was_unreadable`.
    shown |= dict.fromkeys(unknown[:MAX_LISTED_VOLUMES], ())
    return plan.model_copy(update={"local_volumes": tuple(map(truncate, lines)), "shown_volumes": shown})


def was_unreadable(plan: RecoveryPlan) -> bool:
    """True if the old cluster could not show its local data when the recovery was offered."""
    return plan.only_while_lost or () in plan.shown_volumes.values()


def without_volumes(data: NodeData, consented: Collection[str]) -> NodeData:
    """Return the data without these entries of `RecoveryPlan.consented_volumes`."""
    return data.model_copy(
        update={"volumes": tuple(volume for volume in data.volumes if _identify(volume) not in consented)}
    )


def shows_all_data(plan: RecoveryPlan, machine_created: datetime) -> bool:
    """True if the recovered cluster will show all local data of an old machine of that age."""
    restored = plan.point.time if plan.point else plan.backup.taken_at
    return plan.newest and plan.in_place and not plan.doubts and machine_created <= restored


def _identify(volume: LocalVolume) -> str:
    """Return the volume's claim or path. The memory may lack the name of a PersistentVolume."""
    return volume.claim or volume.name
