"""Whether a stopped change has left the cluster between two states, and how a user ends that."""

from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.change.stages import has_pending_rollout, has_pending_worker_upgrade, list_pending_stages


def is_half_done(record: ClusterRecord, *, has_outdated_masters: bool) -> bool:
    """True if the last change has stopped with a part of it in effect. One that was rolled back has not."""
    change = record.change
    if change is None or change.phase is not ChangePhase.STOPPED or change.is_rotation:
        return False
    if has_outdated_masters or has_pending_worker_upgrade(record) or record.has_unsettled_proxy:
        return True
    # A change without a template only completes an earlier one.
    only_completes = not any(stage.template for stage in change.stages)
    is_in_effect = only_completes or record.template != record.with_template(change.origin).template
    return is_in_effect and (has_pending_rollout(record) or bool(list_pending_stages(record)))


def advise_on_stopped(record: ClusterRecord) -> str:
    """Return the commands that complete a half-done change, or roll it back."""
    stages = record.change.stages if record.change else []
    # Only an upgrade and its rollback give the worker nodes another package.
    if record.way_back and any(stage.kind is StageKind.ROLL_POOLS and stage.template for stage in stages):
        version = record.way_back.new.software.versions.kubernetes
        return (
            f"complete it with `wdrip upgrade {record.name} --kubernetes {version}`, "
            f"or roll back with `wdrip upgrade {record.name} --back`"
        )
    return "run `wdrip apply --config FILE` with the corrected file to complete it, or with the earlier file"
