"""How a change moves through its stages. Each function returns a new record."""

from datetime import datetime

from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.proxy_switch import ProxySwitch
from wdrip.models.change_state.rotation import with_trust
from wdrip.models.change_state.template import Template
from wdrip.models.change_state.way_back import ROLLBACK_WINDOW, Release, WayBack
from wdrip.models.cluster.digests import untagged_specs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind


def begin_change(record: ClusterRecord, change: Change, template: Template | None = None) -> ClusterRecord:
    """Return the record with `change` started, replacing the last change. `template` is applied first."""
    change = change.model_copy(update={"origin": record.template})
    # `first_zones` and `untagged` derive from the original configuration: store them before it changes.
    first_zones = record.first_zones or list(record.config.iaas.all_zones)
    record = record.model_copy(
        update={"change": change, "first_zones": first_zones, "untagged": untagged_specs(record)}
    )
    kinds = {stage.kind for stage in change.stages}
    if StageKind.SETTLE_PROXY_MODE in kinds and StageKind.SWITCH_PROXY_MODE not in kinds:
        # The Nodes may have several modes already, e.g. after a recovery.
        record = _update_proxy_switch(record, change=change.id, settled=False)
    return _begin_stage(_apply_for_rollout(record, template))


def finish_stage(record: ClusterRecord, now: datetime) -> ClusterRecord:
    """End the running stage, and begin the next."""
    change = record.change
    if change is None or (stage := change.stage) is None:
        return record
    if stage.kind is StageKind.SETTLE_PROXY_MODE:
        record = _update_proxy_switch(record, settled=True)
    if change.phase is ChangePhase.STOPPING:
        return _update_change(record, phase=ChangePhase.STOPPED, ended=now)
    record = _record_stage_effect(record, stage, now)
    stages = [*change.stages]
    stages[change.index] = stage.model_copy(update={"finished": now})
    record = _update_change(record, index=change.index + 1, stages=stages)
    if change.index + 1 < len(stages):
        return _begin_stage(record)
    # Drop the templates and packages to keep the record small. Only the titles are still needed.
    stages = [done.model_copy(update={"template": None, "package": None}) for done in stages]
    record = _update_change(record, stages=stages, origin=Template(), previous=None)
    return start_rollback_window(_update_change(record, phase=ChangePhase.DONE, ended=now, message=""), now)


def _record_stage_effect(record: ClusterRecord, stage: ChangeStage, now: datetime) -> ClusterRecord:
    """Return the record with the package, configuration and trust that are in effect after the stage."""
    if record.rotation and stage.kind is StageKind.UPDATE_CREDENTIALS:
        return record.model_copy(update={"rotation": record.rotation.after_update(now)})
    if record.rotation and stage.kind is StageKind.PUBLISH_CREDENTIALS:
        return record.model_copy(update={"rotation": record.rotation.after_publishing(now)})
    if stage.kind.replaces_machines:
        # `previous` is the template of the outdated machines, to which a stop rolls back. They are gone.
        return _update_change(record, previous=None)
    if stage.kind is StageKind.WRITE_CONFIG:
        return _apply_for_rollout(record, stage.template)
    record = _apply_template(record, stage.template)
    if stage.kind is StageKind.SWITCH_PROXY_MODE:
        return _update_proxy_switch(record, mode=record.config.network.mode)
    return record


def stop_change(
    record: ClusterRecord, why: str, now: datetime, template: Template | None = None
) -> ClusterRecord:
    """Stop the change, and roll the record back to `template` if one is given."""
    # The ConfigMaps are rewritten in the phase Stopping. A failed WriteConfig may have changed some of them.
    must_rewrite_config = template is not None or record.stage_kind is StageKind.WRITE_CONFIG
    reverts_proxy = template is None and record.stage_kind is StageKind.SWITCH_PROXY_MODE
    phase = ChangePhase.STOPPING if must_rewrite_config or reverts_proxy else ChangePhase.STOPPED
    record = _update_change(_apply_template(record, template), reverts_proxy=reverts_proxy)
    return _update_change(record, phase=phase, message=why, previous=None, ended=now)


def apply_step(record: ClusterRecord, step: Act, now: datetime) -> ClusterRecord:
    """Return the record after a step of a change has succeeded; unchanged if the step is stale."""
    # `target.stage` is the change's position when the step was planned; empty if it belongs to no stage.
    if record.change is None or step.target.stage not in ("", record.change.position):
        return record
    if step.step is StepKind.STOP_CHANGE:
        return stop_change(record, step.reason, now, step.template)
    return finish_stage(record, now) if step.target.stage else record


def record_for_action(record: ClusterRecord) -> ClusterRecord:
    """Return the record with the running stage's template applied, as the stage's action needs it."""
    stage = record.change.stage if record.change else None
    return record.with_template(stage.template if stage else None)


def record_after_rollout(record: ClusterRecord) -> ClusterRecord:
    """Return the record as it will be during the change's next rollout of the masters."""
    for stage in record.change.remaining if record.change else ():
        record = record.with_template(stage.template)
        if stage.kind is StageKind.ROLL_MASTERS:
            break
    return record


def list_former_records(record: ClusterRecord) -> list[ClusterRecord]:
    """Return each state of the record from before the change up to and including the current stage.

    Callers use them to distinguish the values that wdrip wrote from users' edits.
    """
    if record.change is None:
        return []
    records = [record.with_template(record.change.origin)]
    for stage in record.change.stages[: record.change.index + 1]:
        if stage.template is not None:
            records.append(records[-1].with_template(stage.template))
    return records


def _begin_stage(record: ClusterRecord) -> ClusterRecord:
    """Apply the stage's trust, and its template if it replaces machines. Other templates apply at the end."""
    stage = record.change.stage if record.change else None
    if record.change and stage and stage.trust:
        rotation = with_trust(record.rotation, stage.trust, record.change.stage_started)
        record = record.model_copy(update={"rotation": rotation})
    if record.change and record.stage_kind is StageKind.SWITCH_PROXY_MODE:
        record = _update_proxy_switch(record, change=record.change.id, settled=False)
    return _apply_for_rollout(record, stage.template) if stage and stage.kind.replaces_machines else record


def _apply_for_rollout(record: ClusterRecord, template: Template | None) -> ClusterRecord:
    """Apply the template, and remember the existing machines' template for a stop to roll back to."""
    if template is None or record.change is None:
        return record
    return _apply_template(
        _update_change(record, previous=record.change.previous or record.template), template
    )


def _apply_template(record: ClusterRecord, template: Template | None) -> ClusterRecord:
    """Apply the template to the record, and update the rollback target if the package changes."""
    return track_rollback(record, record.with_template(template))


def _update_change(record: ClusterRecord, **fields: object) -> ClusterRecord:
    return record.model_copy(update={"change": record.change and record.change.model_copy(update=fields)})


def _update_proxy_switch(record: ClusterRecord, **fields: object) -> ClusterRecord:
    switch = record.proxy_switch or ProxySwitch(change="")
    return record.model_copy(update={"proxy_switch": switch.model_copy(update=fields)})


def track_rollback(before: ClusterRecord, after: ClusterRecord) -> ClusterRecord:
    """Return `after`, with `before` as its rollback target (`way_back`) if the masters get other versions."""
    old, new, rollback = before.software, after.software, before.way_back
    if rollback is not None:
        workers_roll_back = before.worker_software is None and after.worker_software == rollback.old.software
        if workers_roll_back and old == new:
            # Rolling back the worker nodes can take days, so the rollback window must not end meanwhile.
            return after.model_copy(update={"way_back": rollback.model_copy(update={"until": None})})
        if new == rollback.old.software:
            # The masters roll back. Keep the target: machines and backups of both releases still exist.
            return after
    if old is None or new is None or old.versions == new.versions:
        return after
    rollback = WayBack(
        old=Release(software=old, config=before.config), new=Release(software=new, config=after.config)
    )
    return after.model_copy(update={"way_back": rollback})


def start_rollback_window(record: ClusterRecord, now: datetime) -> ClusterRecord:
    """Start the rollback window when a change is done. A window that has already started is not reset."""
    rollback = record.way_back
    if rollback is None or rollback.until is not None:
        return record
    return record.model_copy(
        update={"way_back": rollback.model_copy(update={"until": now + ROLLBACK_WINDOW})}
    )
