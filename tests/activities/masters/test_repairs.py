"""The repair steps on an in-memory cloud: which scripts they run where, and what they report."""

from datetime import UTC, timedelta
from types import SimpleNamespace

import pytest

from activities.healing.steps import MachineSteps
from activities.machine import drain
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud, node_item, pod_item
from tests.activities.step_helpers import cloud, masters, outcomes, record, task
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.base.refusal import find_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]

BOTH = ("i-m1", "i-m2")


def scripts(cloud: ScriptedCloud, name: str) -> dict[str, str]:
    return {where: script for where, sent, script in cloud.machines.commands if sent == name}


def test_controllers_are_restarted_on_every_master(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    result = run(steps.restart_controllers, task(record, StepKind.RESTART_CONTROLLERS, instance_ids=BOTH))
    assert outcomes(result) == [(master, Outcome.DONE) for master in BOTH]
    for master, script in scripts(cloud, "restart-controllers").items():
        assert "WDRIP_PROGRAMS='kube-controller-manager kube-scheduler'" in script
        assert f"cn-hangzhou.{master}" in script


@pytest.mark.parametrize("fails", [False, True])
def test_component_without_leader_election_is_reported_and_not_restarted(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, *, fails: bool
) -> None:
    steps = masters(cloud, record)
    cloud.machines.outputs["find-unelected"] = "wdrip-unelected kube-controller-manager"
    cloud.machines.failing = {"restart-controllers"} if fails else set()
    result = run(steps.restart_controllers, task(record, StepKind.RESTART_CONTROLLERS, instance_ids=BOTH))
    sent = scripts(cloud, "restart-controllers")
    assert ["WDRIP_PROGRAMS=kube-scheduler\n" in script for script in sent.values()] == [True, True]
    assert all("kube-controller-manager" in attempt.cause.unelected for attempt in result.attempts)


@pytest.mark.parametrize(("missing", "damaged"), [("kubeadm-config", "kubeadm-config"), ("permission", "''")])
def test_only_a_config_map_that_is_still_damaged_is_rewritten(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, missing: str, damaged: str
) -> None:
    steps, step = masters(cloud, record), task(record, StepKind.REPAIR_JOINS, instance_ids=("i-m2",))
    assert outcomes(run(steps.repair_joins, step)) == [("i-m2", Outcome.DONE)]
    assert not cloud.machines.commands
    if not cloud.api.system["configmaps"].pop(missing, None):
        cloud.api.denied.append({"resource": "nodes"})
    assert outcomes(run(steps.repair_joins, step)) == [("i-m2", Outcome.DONE)]
    assert f"WDRIP_DAMAGED={damaged}\n" in scripts(cloud, "repair-joins")["i-m2"]


def test_refused_cordon_fails_the_drain_and_names_the_webhook(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object) -> bool:
        raise TemporaryError('cannot cordon: failed calling webhook "guard.example.com": connection refused')

    masters(cloud, record)
    name = "192.168.0.1.i-m1"
    cloud.api.node_items[name] = node_item(name)
    monkeypatch.setattr(cloud.api, "set_unschedulable", refuse)
    step = task(record, StepKind.DRAIN, instance_id="i-m1", node_name=name)
    (attempt,) = run(MachineSteps(cloud.clients()).drain, step).attempts
    assert (attempt.outcome, find_refusal(attempt.detail).name) == (Outcome.FAILED, "guard.example.com")


def test_refused_eviction_names_the_webhook_and_what_to_do(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object) -> PermanentError:
        # The drain's time ends during this round.
        later = drain.datetime.now(UTC) + timedelta(hours=1)
        monkeypatch.setattr(drain, "datetime", SimpleNamespace(now=lambda _zone: later))
        return PermanentError('admission webhook "guard.example.com" denied the request: no')

    masters(cloud, record)
    name = "192.168.0.1.i-m1"
    cloud.api.node_items[name] = node_item(name)
    cloud.api.pods.append(pod_item("web", name))
    monkeypatch.setattr(cloud.api, "evict", refuse)
    monkeypatch.setattr(drain, "ROUND_SECONDS", 0)
    step = task(record, StepKind.DRAIN, instance_id="i-m1", node_name=name)
    (attempt,) = run(MachineSteps(cloud.clients()).drain, step).attempts
    assert 'webhook "guard.example.com"' in attempt.detail
    assert "kubectl get validatingwebhookconfigurations" in attempt.detail
