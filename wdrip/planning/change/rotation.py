"""Plans what `wdrip certificates rotate` does to a cluster."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.change import (
    FINISH_CONTROL_PLANE,
    PUBLISH_CREDENTIALS,
    UPDATE_ADDONS,
    ChangePhase,
    ChangeStage,
    StageKind,
)
from wdrip.models.change_state.rotation import (
    FIRST_GENERATION,
    OLDEST_MINOR,
    Rotation,
    RotationAction,
    RotationPhase,
    Trust,
)
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.members import EtcdMember
from wdrip.planning.change.stages import has_pending_rollout
from wdrip.planning.etcd.quorum import has_quorum, healthy, voters

_START, _COMPLETE, _STOP = RotationAction.START, RotationAction.COMPLETE, RotationAction.STOP
_FIELDS = {_START: "name", _COMPLETE: "--complete", _STOP: "--stop"}
_SUMMARIES = {
    _START: "Rotate the certificate authorities and keys",
    _COMPLETE: "Retire the old certificate authorities and keys",
    _STOP: "Return to the old certificate authorities and keys",
}
_GOALS = {_START: RotationPhase.WAITING, _COMPLETE: RotationPhase.COMPLETED, _STOP: RotationPhase.STOPPED}

_BACK_UP = ChangeStage(kind=StageKind.BACK_UP, title="Take a backup")
_CATCH_UP = ChangeStage(
    kind=StageKind.BACK_UP, title="Update the worker nodes that still need the old CA, and take a backup"
)
_REWRITE = ChangeStage(kind=StageKind.REWRITE_SECRETS, title="Encrypt every Secret with the current key")


def plan_rotation(
    record: ClusterRecord, action: RotationAction, members: Sequence[EtcdMember] | None, now: datetime
) -> ChangePlan:
    """Plan the request, or what an interruption has left of it. Raises InvalidInput if it is not possible.

    members: etcd's members; None if they could not be read.
    """
    stages = _list_stages(record, action)
    _require_no_other_change(record, action, now)
    if members is None or not has_quorum(members):
        state = "cannot be read" if members is None else "has no quorum"
        raise InvalidInput(
            _FIELDS[action],
            f"etcd of {record.name} {state}, so no master can be restarted",
            f"see `wdrip status {record.name}`, and repeat the command once the control plane is healthy",
        )
    notes = list(_list_notes(record, action, stages, len(voters(members))))
    if len(healthy(members)) < len(members):
        notes.append("the rotation waits until every master is healthy")
    return ChangePlan(cluster=record.name, summary=_SUMMARIES[action], stages=stages, notes=notes)


def _list_stages(record: ClusterRecord, action: RotationAction) -> list[ChangeStage]:
    rotation, change = record.rotation, record.change
    # The rewrite comes late, so that an admission policy which protects a Secret cannot delay a revocation.
    last = [*([_REWRITE] if record.config.kubernetes.encrypt_secrets else []), _BACK_UP]
    stopped = change.stages if change and change.phase is ChangePhase.STOPPED else []
    if (
        rotation
        and rotation.phase is _GOALS[action]
        and any(stage.trust == rotation.trust for stage in stopped)
    ):
        return [_update(rotation.trust, "Check the credentials of every machine"), PUBLISH_CREDENTIALS, *last]
    if action is _START:
        return [*_start(record), PUBLISH_CREDENTIALS, *last]
    if rotation is None or not rotation.is_open:
        is_starting = change and change.is_rotation and change.index == 0 and change.stage == _BACK_UP
        if action is _STOP and is_starting:
            # No machine has been changed yet. This plan only takes the place of the running one.
            return [_BACK_UP]
        problem = f"no rotation of {record.name} is in progress"
        raise InvalidInput(_FIELDS[action], problem, f"see `wdrip get certificates {record.name}`")
    updates = _complete(record.name, rotation) if action is _COMPLETE else _stop(record.name, rotation)
    return [*updates, PUBLISH_CREDENTIALS, *last]


def _start(record: ClusterRecord) -> list[ChangeStage]:
    rotation = record.rotation
    if rotation is None or not rotation.is_open:
        _require_supported_version(record)
        current = rotation.trust if rotation else Trust(serial=0, issuer=FIRST_GENERATION)
        old, new = current.issuer, max(rotation.new if rotation else 0, current.issuer) + 1
    elif rotation.phase is RotationPhase.STARTING:
        current, old, new = rotation.trust, rotation.old, rotation.new
    else:
        raise _in_progress_error(record.name, _START, rotation)
    stages = [_BACK_UP]
    if current.issuer == old:
        current = _advance(current, old, new)
        # This backup saves the new keys before anything depends on them.
        stages += [_update(current, "Make every machine trust the old and the new credentials"), _BACK_UP]
    return [
        *stages,
        _update(_advance(current, new, old), "Issue certificates and tokens from the new credentials"),
    ]


def _complete(name: str, rotation: Rotation) -> list[ChangeStage]:
    # The start may have stopped at an add-on that cannot roll out, which must not delay a revocation.
    is_issuing = rotation.trust.issuer == rotation.new and rotation.settled is not None
    if not is_issuing and rotation.phase not in (RotationPhase.WAITING, RotationPhase.COMPLETING):
        raise _in_progress_error(name, _COMPLETE, rotation)
    trust = _advance(rotation.trust, rotation.new, None)
    return [_CATCH_UP, _update(trust, "Make every machine reject the old credentials")]


def _stop(name: str, rotation: Rotation) -> Iterator[ChangeStage]:
    """Yield the updates back to the old credentials. No backup comes first: its failure may be the reason."""
    if rotation.phase is RotationPhase.COMPLETING:
        raise _in_progress_error(name, _STOP, rotation)
    current = rotation.trust
    is_returning = rotation.phase is RotationPhase.STOPPING and current.other is not None
    if current.issuer == rotation.new or is_returning:
        current = _advance(current, rotation.old, rotation.new)
        yield _update(current, "Issue certificates and tokens from the old credentials")
    yield _update(_advance(current, rotation.old, None), "Make every machine reject the new credentials")


def _advance(current: Trust, issuer: int, other: int | None) -> Trust:
    """Return the state after `current`, or `current` itself if an interrupted request has reached it."""
    if (current.issuer, current.other) == (issuer, other):
        return current
    return Trust(serial=current.serial + 1, issuer=issuer, other=other)


def _update(trust: Trust, title: str) -> ChangeStage:
    return ChangeStage(kind=StageKind.UPDATE_CREDENTIALS, title=title, trust=trust)


def _require_supported_version(record: ClusterRecord) -> None:
    name = record.name
    if minor(record.kubernetes_version) < OLDEST_MINOR:
        raise InvalidInput(
            "name",
            f"{name} runs Kubernetes {record.kubernetes_version}, but a rotation needs 1.34 or later; "
            "the pods of 1.20 use token Secrets, which are never issued again",
            "create a cluster with a current version, and move your workloads to it",
        )


def _require_no_other_change(record: ClusterRecord, action: RotationAction, now: datetime) -> None:
    """Raise InvalidInput if another change is unfinished, or a new rotation is within a rollback window.

    The record holds only one change. Without the stopped one, its pending stages would be forgotten, and
    pools would resume their rollouts.
    """
    name, rollback = record.name, record.way_back
    is_new = action is _START and not (record.rotation and record.rotation.is_open)
    # After a recovery, one change can both finish an upgrade and update the credentials.
    running = record.change.remaining if record.change and record.change.is_active else []
    is_unfinished = has_pending_rollout(record) or FINISH_CONTROL_PLANE in running or UPDATE_ADDONS in running
    if is_unfinished or (is_new and record.transition):
        raise InvalidInput(
            _FIELDS[action],
            f"an upgrade or another change of {name} is unfinished",
            f"repeat its command, or roll it back; `wdrip status {name}` shows where it has stopped",
        )
    if rollback and (rollback.until is None or (is_new and rollback.is_open(now))):
        state, remedy = "is unfinished or was rolled back", "repeat it"
        if rollback.until:
            state, remedy = f"can be rolled back until {rollback.until:%Y-%m-%d %H:%M} UTC", "wait until then"
        raise InvalidInput(
            _FIELDS[action],
            f"the last upgrade of {name} {state}",
            f"{remedy}, or give up that rollback with `wdrip upgrade {name} --finalize`",
        )


def _in_progress_error(name: str, action: RotationAction, rotation: Rotation) -> InvalidInput:
    problem = {
        RotationPhase.STARTING: f"the rotation of {name} has not put the new credentials into use yet",
        RotationPhase.COMPLETING: f"the old credentials of {name} are already being retired",
        RotationPhase.STOPPING: f"the last rotation of {name} is being stopped",
    }.get(rotation.phase, f"a rotation of {name} is already in progress")
    command = (rotation.unfinished or _COMPLETE).command(name)
    return InvalidInput(_FIELDS[action], problem, f"finish that with `{command}`, which shows its plan first")


def _list_notes(
    record: ClusterRecord, action: RotationAction, stages: Sequence[ChangeStage], masters: int
) -> Iterator[str]:
    reached = record.rotation.trust if record.rotation and record.rotation.settled else None
    restarts = sum(stage.trust not in (None, reached) for stage in stages)
    if not restarts:
        return
    times = "once" if restarts == 1 else "twice"
    if masters == 1:
        yield f"the cluster has only one master, so the API has an outage of up to a minute, {times}"
    else:
        yield f"each master restarts etcd and its API server {times}, one master at a time"
    yield "every kubelet restarts; no machine is replaced, and only wdrip's add-ons get new pods"
    if action is _START:
        yield "the old credentials keep working until you complete the rotation with --complete"
    elif action is _COMPLETE:
        yield (
            "kubeconfigs, client certificates and service account tokens from before the rotation stop "
            "working, as do bootstrap tokens and clients that trust only the old CA; this cannot be undone"
        )
    elif record.rotation and (restarts > 1 or record.rotation.phase is RotationPhase.STOPPING):
        yield "kubeconfigs, certificates and token Secrets that were issued during the rotation stop working"
