"""What the cluster's workflow adds to a message does not push real names out of the stored text."""

from datetime import timedelta
from types import SimpleNamespace
from uuid import UUID

from tests.wdrip.planning.change.clusters import NOW, cluster, upgrade
from tests.wdrip.planning.pools.observations import attempt
from wdrip.models.base.text import truncate
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change
from wdrip.models.observation.cluster import NodeState, RetiredMachine
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.workloads.consent import describe_deleted, describe_hold
from workflows.cluster.changes import enforce_deadline
from workflows.cluster.step_runner import _describe_step_failure, _make_note

INSTANCE = "i-bp1s7buoioso2uuyamc9"
VOLUMES = [
    LocalVolume(
        name=f"pvc-{UUID(int=number)}",
        claim=f"payments/data-postgres-primary-{number}",
        pods=(f"payments/postgres-primary-{number}",),
    )
    for number in range(5)
]


def test_long_wait_for_a_held_machine_keeps_the_claim_the_pod_and_the_command(monkeypatch):
    monkeypatch.setattr("temporalio.workflow.now", lambda: NOW)
    change = Change(id="a", summary="an upgrade", started=NOW, stages=upgrade(cluster(), "1.37.3").stages)
    stalled = SimpleNamespace(
        record=begin_change(cluster(), change),
        state=SimpleNamespace(reconcile=SimpleNamespace(stalled_seconds=timedelta(hours=12).total_seconds())),
        run=SimpleNamespace(last_pass=None),
    )
    machine = RetiredMachine(
        instance_id=INSTANCE, node_name=f"192.168.100.123.{INSTANCE}", price="12.345 CNY an hour"
    )
    held = describe_hold("a", machine, NodeData(volumes=VOLUMES), NodeState(name=machine.node_name))
    assert held in truncate(enforce_deadline(stalled, Wait(message=held)).message)
    assert "the change stops at" in enforce_deadline(stalled, Wait(message="a short wait")).message


def test_history_names_the_claim_of_each_machine_that_a_step_removed():
    step = Act(step=StepKind.SHRINK_POOL, target=Target(node_pool="default-nodepool"), reason="it is deleted")
    details = [describe_deleted(NodeData(volumes=(volume,))) for volume in VOLUMES]
    attempts = tuple(attempt(INSTANCE, step.step, Outcome.DONE, 1, detail=detail) for detail in details)
    note = truncate(_make_note(step, attempts))
    assert [volume.claim for volume in VOLUMES if volume.claim not in note] == []
    assert _make_note(step, attempts[:2]) == "; ".join(details[:2])


def test_history_names_deleted_volumes_although_another_machine_of_the_step_stays():
    step = Act(step=StepKind.SHRINK_POOL, target=Target(node_pool="default-nodepool"), reason="it is deleted")
    detail = describe_deleted(NodeData(volumes=VOLUMES[:1]))
    removed = attempt(INSTANCE, step.step, Outcome.DONE, 1, detail=detail)
    blocked = attempt("i-2", step.step, Outcome.FAILED, 1, detail="its drain timed out")
    assert _describe_step_failure(step, (removed, blocked)) == f"{detail}; its drain timed out"
    assert _describe_step_failure(step, (removed,)) == ""
