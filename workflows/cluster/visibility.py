"""What the Web UI shows of a cluster: current details, search attributes and the memo."""

from temporalio import workflow
from temporalio.common import SearchAttributeKey

with workflow.unsafe.imports_passed_through():
    from wdrip import names
    from wdrip.models.api.conditions import NEEDS_USER, Reason
    from wdrip.models.change.change import ChangePhase
    from wdrip.models.cluster.progress import ChangeProgress
    from wdrip.models.cluster.record import Phase
from workflows.cluster.state import ClusterState, RunState
from workflows.common.details import render_details
from workflows.common.progress import ProgressTracker

_KEYS = {name: SearchAttributeKey.for_keyword(name) for name in names.SEARCH_ATTRIBUTES}


def read_search_attributes() -> dict[str, str]:
    """Return the values that this run inherited from the previous one."""
    return {name: workflow.info().typed_search_attributes.get(key) or "" for name, key in _KEYS.items()}


def explain_cancellation(cluster: str) -> str:
    """Return the advice for a user whose request to cancel the workflow was rejected."""
    return f"running work continues; `wdrip delete -n {cluster}` deletes the cluster"


def show_cluster(state: ClusterState, run: RunState, tracker: ProgressTracker) -> None:
    """Set the current details, and the search attributes that have changed."""
    progress, backups = state.progress, state.reconcile.backups
    warnings = [
        f"{health.reason}: {health.message}"
        for health in (backups, state.reconcile.addons)
        if health is not None and not health.ok
    ]
    pause = state.record.pause if state.record else None
    if pause is not None:
        warnings.insert(0, f"no step begins, because the cluster is {pause.describe()}")
    if progress.phase is Phase.RUNNING:
        warnings += _describe_actions_needed(state, run)
    warnings += state.events.errors
    if run.cancellation_rejected:
        warnings.append(f"cancelling this workflow is rejected: {explain_cancellation(state.cluster)}")
    status = f"Cluster {state.cluster}: {progress.phase}{', paused' if pause else ''}"
    last = state.record.change if state.record else None
    change = ChangeProgress.recent(last, workflow.now())
    if change is None and last is not None and last.phase is ChangePhase.STOPPED:
        warnings.append(f"the last change did not complete: {last.describe()}")
    workflow.set_current_details(render_details(tracker, status, warnings, change))
    if state.record is not None and not run.memo_written:
        # With the uid in the memo, a client that lists workflows need not query each of them.
        run.memo_written = True
        workflow.upsert_memo({names.MEMO_CLUSTER_UID: state.record.uid})
    label = run.reconcile_label or (Reason.PAUSED.value if pause else "")
    desired = {
        names.SEARCH_CLUSTER: state.cluster,
        names.SEARCH_REGION: state.record.region if state.record else "",
        names.SEARCH_PHASE: str(progress.phase),
        names.SEARCH_OPERATION: label if progress.phase is Phase.RUNNING else progress.operation,
        names.SEARCH_BACKUP: backups.reason if backups else "",
    }
    if changed := {name: value for name, value in desired.items() if run.search_attributes[name] != value}:
        run.search_attributes |= changed
        keys = [(_KEYS[name], value) for name, value in changed.items()]
        workflow.upsert_search_attributes(
            [key.value_set(value) if value else key.value_unset() for key, value in keys]
        )


def _describe_actions_needed(state: ClusterState, run: RunState) -> list[str]:
    progress, reasons = state.progress, {action.message: action.reason for action in run.actions_needed}
    # The wait for an approval is the workflow's own, so no pass reports it.
    if (
        progress.condition in NEEDS_USER
        and progress.condition not in reasons.values()
        and progress.waiting_for
    ):
        reasons[progress.waiting_for] = progress.condition
    return [f"your action is needed ({reason}): {message}" for message, reason in reasons.items()]
