"""Says what a user must do to finish a rotation."""

from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.change_state.rotation import RotationAction, RotationPhase
from wdrip.models.cluster.record import ClusterRecord

_REACHED_BY = {
    RotationPhase.WAITING: RotationAction.START,
    RotationPhase.COMPLETED: RotationAction.COMPLETE,
    RotationPhase.STOPPED: RotationAction.STOP,
}


def describe_interruption(record: ClusterRecord) -> str:
    """Name the command that continues the rotation; empty unless it was interrupted."""
    rotation, change = record.rotation, record.change
    if rotation is None or _is_rotating(record):
        return ""
    action = rotation.unfinished
    stopped = change.stages if change and change.phase is ChangePhase.STOPPED else []
    if action is None and any(stage.trust == rotation.trust for stage in stopped):
        # The rewrite of Secrets and the last backup come after the phase is reached.
        action = _REACHED_BY.get(rotation.phase)
    if action is None:
        return ""
    when = "after the running change, " if change and change.is_active else ""
    return (
        f"the rotation of the CAs and keys was interrupted; {when}continue it with "
        f"`{action.command(record.name)}`"
    )


def describe_waiting(record: ClusterRecord) -> str:
    """Name the command that completes the rotation; empty unless it waits for that."""
    if record.rotation is None or record.rotation.phase is not RotationPhase.WAITING or _is_rotating(record):
        return ""
    return (
        f"old and new credentials both work until you run `{RotationAction.COMPLETE.command(record.name)}`, "
        "whose plan lists what still needs the old ones"
    )


def _is_rotating(record: ClusterRecord) -> bool:
    """True if the running change advances the rotation. The follow-up of a recovery does that too."""
    stages = record.change.stages if record.change and record.change.is_active else []
    return any(stage.kind is StageKind.UPDATE_CREDENTIALS for stage in stages)
