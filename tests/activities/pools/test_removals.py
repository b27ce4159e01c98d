"""A machine that cannot be removed is uncordoned, and no other is removed instead."""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from activities.machine.lookup import to_machine_record
from activities.pools.steps import PoolSteps
from tests.activities.conftest import Run
from tests.activities.pools.conftest import AddWorker
from tests.activities.scripted import ScriptedCloud, budget_item, pod_item, pool_item
from tests.activities.step_helpers import indexed, task
from wdrip import names
from wdrip.clients.errors import ForbiddenError
from wdrip.errors import PermanentError, TakenOverError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind

Shrink = Callable[..., Attempt]

DENIED = 'cannot evict default/web: Forbidden admission webhook "guard.example.com" denied the request: no'


@pytest.fixture
def node(cloud: ScriptedCloud, add_worker: AddWorker) -> str:
    """The Node of i-w, the only machine of a pool that wants none."""
    cloud.api.pools["p"] = pool_item(desired=0)
    return add_worker("i-w")


@pytest.fixture
def shrink(run: Run, pools: PoolSteps, record: ClusterRecord) -> Shrink:
    """Removes i-w; returns the attempt."""

    def shrink(desired: int | None = None) -> Attempt:
        step = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",), desired=desired)
        (attempt,) = run(pools.shrink_pool, step).attempts
        assert isinstance(attempt, Attempt)
        return attempt

    return shrink


def protect(cloud: ScriptedCloud) -> None:
    """Turn on the machine's deletion protection."""
    cloud.machines.machines["i-w"] = replace(cloud.machines.machines["i-w"], protected=True)


@pytest.mark.usefixtures("node")
def test_machine_with_deletion_protection_is_not_even_drained(cloud: ScriptedCloud, shrink: Shrink) -> None:
    protect(cloud)
    attempt = shrink()
    assert (attempt.outcome, attempt.not_deletable) == (Outcome.FAILED, True)
    assert "deletion protection is on" in attempt.detail
    assert cloud.api.changes == []


@pytest.mark.usefixtures("node")
def test_machine_on_a_subscription_is_not_drained(cloud: ScriptedCloud, shrink: Shrink) -> None:
    cloud.machines.machines["i-w"] = replace(cloud.machines.machines["i-w"], charge_type="PrePaid")
    attempt = shrink()
    assert (attempt.not_deletable, cloud.api.changes) == (True, [])
    assert "subscription" in attempt.detail


def test_machine_that_ecs_shows_without_its_address_is_drained_before_it_is_deleted(
    cloud: ScriptedCloud, record: ClusterRecord, node: str, shrink: Shrink
) -> None:
    machine = cloud.machines.machines["i-w"]
    indexed(cloud, record.model_copy(update={"machines": [to_machine_record(machine, names.ROLE_WORKER)]}))
    cloud.machines.machines["i-w"] = replace(machine, private_ip="")
    cloud.api.pods = [pod_item("web", node)]
    assert shrink().outcome is Outcome.DONE
    assert cloud.api.changes == [
        ("unschedulable", node, True),
        ("evict", "default/web"),
        ("delete node", node),
    ]


@pytest.mark.parametrize("taken_over", [True, False])
def test_machine_is_not_deleted_unless_ownership_is_confirmed_after_the_drain(
    cloud: ScriptedCloud,
    record: ClusterRecord,
    node: str,
    shrink: Shrink,
    monkeypatch: pytest.MonkeyPatch,
    taken_over: bool,
) -> None:
    """During the drain the cluster is taken over, or an unreachable bucket may hide a takeover."""
    cloud.api.pods = [pod_item("web", node)]
    evict = cloud.api.evict

    def evicts_at_last(namespace, pod):
        if taken_over:
            indexed(cloud, record.model_copy(update={"epoch": record.epoch + 1}))
        else:
            monkeypatch.setattr(cloud.oss, "read", unreachable)
        return evict(namespace, pod)

    def unreachable(key: str, known: str = "") -> None:
        raise TemporaryError("the bucket does not answer")

    monkeypatch.setattr(cloud.api, "evict", evicts_at_last)
    with pytest.raises(TakenOverError if taken_over else TemporaryError):
        shrink()
    assert "i-w" in cloud.machines.machines
    assert node in cloud.api.node_items


def test_machine_that_cannot_be_deleted_is_uncordoned(
    cloud: ScriptedCloud, node: str, shrink: Shrink, monkeypatch: pytest.MonkeyPatch
) -> None:
    def rejects(instance_id: str) -> None:
        raise ForbiddenError(f"cannot delete machine {instance_id}: Forbidden.RAM")

    monkeypatch.setattr(cloud.machines, "delete_instance", rejects)
    attempt = shrink()
    assert (attempt.outcome, attempt.not_deletable) == (Outcome.FAILED, True)
    assert "Forbidden.RAM" in attempt.detail
    assert cloud.api.changes == [("unschedulable", node, True), ("unschedulable", node, False)]


@pytest.mark.usefixtures("node")
def test_desired_capacity_is_restored_for_a_machine_that_stays(cloud: ScriptedCloud, shrink: Shrink) -> None:
    """Else the pool would remove a machine that is in use in its place."""
    protect(cloud)
    cloud.api.pools["p"] = pool_item(desired=3)
    shrink(desired=2)
    assert cloud.api.changes == [("desired", "p", 2), ("desired", "p", 3)]


def test_bare_pod_scheduled_after_the_autoscalers_decision_is_not_evicted(
    cloud: ScriptedCloud, node: str, shrink: Shrink
) -> None:
    """Its list of pods is the API server's cache, which may be old."""
    cloud.api.pools["p"] = pool_item(desired=1)
    cloud.api.pods = [pod_item("job", node)]
    del cloud.api.pods[0]["metadata"]["ownerReferences"]
    attempt = shrink(desired=0)
    assert attempt.outcome is Outcome.FAILED
    assert "default/job has no controller" in attempt.detail
    assert cloud.api.changes == [
        ("desired", "p", 0),
        ("unschedulable", node, True),
        ("unschedulable", node, False),
        ("desired", "p", 1),
    ]
    # A user who asks for fewer machines accepts the loss of the pod.
    cloud.api.pools["p"] = pool_item(desired=0)
    assert shrink().outcome is Outcome.DONE


def test_users_cordon_is_not_removed(cloud: ScriptedCloud, node: str, shrink: Shrink) -> None:
    cloud.api.pools["p"] = pool_item(desired=2)
    cloud.api.node_items[node]["spec"]["unschedulable"] = True
    attempt = shrink()
    assert attempt.outcome is Outcome.DONE
    assert "i-w" in cloud.machines.machines
    assert cloud.api.node_items[node]["spec"]["unschedulable"] is True


def test_denied_eviction_is_retried(
    cloud: ScriptedCloud, node: str, shrink: Shrink, monkeypatch: pytest.MonkeyPatch
) -> None:
    cloud.api.pods = [pod_item("web", node)]
    answers = iter([PermanentError(DENIED), PermanentError(DENIED), None])
    evict = cloud.api.evict

    def denies_twice(namespace: str, pod: str) -> PermanentError | None:
        return next(answers) or evict(namespace, pod)

    monkeypatch.setattr(cloud.api, "evict", denies_twice)
    assert shrink().outcome is Outcome.DONE
    (event,) = [change for change in cloud.api.changes if change[0] == "event"]
    assert 'default/web: admission webhook "guard.example.com"' in event[3]
    assert cloud.api.involved[-1]["name"] == node


def attach(cloud, node):
    volumes = [{"name": "kubernetes.io/csi/disk^d-1", "devicePath": ""}]
    cloud.api.node_items[node]["status"]["volumesAttached"] = volumes
    return volumes


def test_machine_is_deleted_only_when_its_volumes_are_detached(cloud, node, shrink, monkeypatch):
    volumes, existed = attach(cloud, node), []

    def detaches_in_the_third_round(_seconds):
        existed.append("i-w" in cloud.machines.machines)
        if len(existed) == 3:
            volumes.clear()

    monkeypatch.setattr("activities.machine.drain.pause", detaches_in_the_third_round)
    attempt = shrink()
    assert (attempt.outcome, attempt.detail, existed) == (Outcome.DONE, "", [True] * 3)
    assert "i-w" not in cloud.machines.machines


def test_volume_that_stays_attached_is_reported_and_the_machine_is_deleted(cloud, node, shrink, monkeypatch):
    attach(cloud, node)
    monkeypatch.setattr("activities.machine.drain.DETACH_DEADLINE", timedelta())
    assert "still attached: kubernetes.io/csi/disk^d-1" in shrink().detail
    assert "i-w" not in cloud.machines.machines


@pytest.mark.parametrize("why", ["a DaemonSet uses it", "the kubelet does not respond"])
def test_volume_that_cannot_be_detached_is_not_awaited(cloud, node, shrink, monkeypatch, why):
    attach(cloud, node)
    if why == "the kubelet does not respond":
        cloud.api.node_items[node]["status"]["conditions"][0]["status"] = "Unknown"
    else:
        cloud.api.pods = [agent := pod_item("agent", node)]
        agent["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet"
        agent["spec"]["volumes"] = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
    monkeypatch.setattr("activities.machine.drain.pause", lambda _seconds: pytest.fail("it waits"))
    assert shrink().outcome is Outcome.DONE


def test_blocked_drain_does_not_delay_finished_removals(
    cloud, node, add_worker, run, pools, record, monkeypatch
):
    add_worker("i-empty")
    cloud.api.pools["p"] = pool_item(desired=0, drain={"timeoutSeconds": 30})
    cloud.api.pods = [pod_item("db", node, app="db")]
    cloud.api.budgets = [budget_item("db", 0, app="db")]
    monkeypatch.setattr("activities.pools.steps.SHARED_DRAIN_TIMEOUT", timedelta())
    step = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w", "i-empty"))
    attempts = run(pools.shrink_pool, step).attempts
    assert [(attempt.subject, attempt.outcome) for attempt in attempts] == [("i-empty", Outcome.DONE)]
    assert cloud.api.node_items[node]["spec"]["unschedulable"] is True


@pytest.mark.parametrize("during_the_drain", [False, True])
@pytest.mark.parametrize("desired", [None, 0], ids=["a user's", "the autoscaler's"])
def test_machine_whose_pods_cannot_be_listed_stays_and_the_step_ends(
    cloud, node, shrink, monkeypatch, desired, during_the_drain
):
    def fails(*_arguments, **_options):
        if during_the_drain and not cloud.api.node_items[node]["spec"].get("unschedulable"):
            return []
        raise TemporaryError("cannot list the pods: InternalError")

    monkeypatch.setattr(cloud.api, "list_pods", fails)
    monkeypatch.setattr("activities.machine.drain.ROUND_SECONDS", 0)
    attempt = shrink(desired)
    assert attempt.outcome is Outcome.FAILED
    assert "pods: InternalError" in attempt.detail
    assert "i-w" in cloud.machines.machines
    # A Node whose local data is unknown is not even cordoned.
    assert cloud.api.node_items[node]["spec"].get("unschedulable") is (False if during_the_drain else None)
