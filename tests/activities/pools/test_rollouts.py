"""Outdated machines are replaced, and none is drained before its replacement has proved that it works."""

from dataclasses import replace
from datetime import timedelta

import pytest

from activities.machine.lookup import machines_in_service
from tests.activities.pools.reconciling import DENIED
from tests.activities.step_helpers import indexed
from tests.wdrip.planning.pods_and_nodes import NOW, ago, budget
from tests.wdrip.planning.pods_and_nodes import pod as a_pod
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.change.transitions import begin_change, finish_stage, stop_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.differences import with_value
from wdrip.planning.facts.known_machines import retain_workers
from wdrip.planning.pools.drain import DrainOutcome, DrainRound, plan_drain
from wdrip.planning.pools.outdated import count_outdated

NEW = {"kubeletArguments": {"max-pods": "64"}}
ON_DELETE = {"type": "OnDelete"}
BOUNDS = {"min": 1, "max": 3}
OFFERS = {(f"ecs.{kind}.xlarge", f"cn-hangzhou-{zone}") for kind in ("c6", "c7") for zone in "hk"}


class Fleet:
    """Pool `p`, and what happens to its machines."""

    def __init__(self, loop, monkeypatch):
        self.loop, self.events, self.sizes = loop, [], []
        self.old, self.broken, self.blocked = set(), False, set()
        self.timed_out = DrainRound(DrainOutcome.GAVE_UP, message="PodDisruptionBudget db allows no eviction")
        monkeypatch.setattr("activities.pools.steps.check_services", self._check)
        monkeypatch.setattr("activities.pools.removal.drain", self._drain)
        loop.neighbour = lambda: self.sizes.append(len(loop.machines()))

    def start(self, size, **spec):
        self.loop.apply(size, **spec)
        self.loop.run(2)
        self.old = self.loop.machines()
        self.sizes.clear()
        self.loop.steps.clear()
        return self.loop

    def upgrade(self, kind=StageKind.ROLL_POOLS, phase=ChangePhase.RUNNING, *, sets_version=True):
        template = Template(worker_software=self.loop.record.software) if sets_version else None
        loop, stages = self.loop, [ChangeStage(kind=kind, title="t", template=template)]
        change = Change(id="c", summary="s", started=loop.now, stages=stages, phase=phase)
        record = begin_change(loop.record, change)
        actual = record.actual.model_copy(update={"kubernetes": "v1.21.0"})
        loop.record = indexed(loop.cloud, record.model_copy(update={"actual": actual}))

    def untag(self):
        machines = self.loop.cloud.machines.machines
        for key in self.old:
            tags = {name: value for name, value in machines[key].tags.items() if name != names.TAG_SPEC}
            machines[key] = replace(machines[key], tags=tags)
        self.loop.memory = self.loop.memory.model_copy(update={"machines": {}})

    def _check(self, _ecs, _record, _instance_id):
        self.events.append("check")
        if self.broken:
            raise PermanentError("the cluster's DNS does not answer")

    def _drain(self, api, node, *_):
        instance_id = node.rpartition(".")[2]
        self.events.append("drain" if instance_id in self.old else "drain new")
        api.set_unschedulable(node, True)
        if instance_id in self.blocked:
            return self.timed_out
        for pod in api.pods:
            if pod["spec"]["nodeName"] == node:
                self.loop.make_pending(pod)
        return DrainRound(DrainOutcome.EMPTY)


@pytest.fixture
def fleet(loop, monkeypatch):
    return Fleet(loop, monkeypatch)


@pytest.mark.parametrize(
    ("strategy", "events", "fewest", "most"),
    [
        ({}, "check drain check drain check drain", 3, 4),
        ({"maxSurge": "50%"}, "check check drain drain check drain", 3, 5),
        ({"maxSurge": 0, "maxUnavailable": 1}, "drain check drain check drain check", 2, 3),
        ({"maxSurge": 1, "maxUnavailable": 1}, "check drain drain check check drain", 2, 4),
    ],
)
def test_rollout_stays_within_its_limits_and_checks_before_it_drains(fleet, strategy, events, fewest, most):
    loop = fleet.start(3)
    loop.apply(3, strategy=strategy, **NEW)
    status = loop.status()
    assert (status.phase, status.up_to_date_replicas) == ("Replacing", 0)
    assert loop.run(3) == Settled()
    assert (" ".join(fleet.events), min(fleet.sizes), max(fleet.sizes)) == (events, fewest, most)
    assert (len(loop.machines() - fleet.old), loop.status().up_to_date_replicas) == (3, 3)


def test_replacements_start_in_the_zones_of_the_machines_that_go(fleet):
    loop = fleet.start(3)

    def zones():
        return sorted(loop.cloud.machines.machines[key].zone_id for key in loop.machines())

    loop.cloud.machines.machines |= {
        key: replace(loop.cloud.machines.machines[key], zone_id=zones()[-1]) for key in fleet.old
    }
    before = zones()
    loop.apply(3, **NEW)
    loop.run(3)
    assert (zones(), loop.machines() & fleet.old) == (before, set())


def test_pool_that_opts_out_only_reports_its_outdated_machines(fleet):
    loop = fleet.start(2)
    loop.apply(2, strategy=ON_DELETE, **NEW)
    assert (loop.run(2), loop.steps) == (Settled(), [])
    assert (loop.status().phase, loop.status().up_to_date_replicas) == ("Ready", 0)
    message = "pool p keeps 2 outdated machines; its strategy is OnDelete, so drain and delete each Node"
    assert loop.status().message == loop.conditions()["MachinesOutdated"] == message

    machines = [machine.record for machine in machines_in_service(loop.cloud.machines, loop.record)]
    record, stored = (
        loop.record.model_copy(update={"machines": machines}),
        StoredObject.of(loop.cloud.api.pools["p"]),
    )
    assert count_outdated(record, loop.memory, stored) == 2


def find_outdated_pool(fleet, size=2, **spec):
    """Return the loop of a pool that was edited before wdrip first saw it."""
    loop = fleet.start(size, **spec)
    loop.apply(size, **spec | NEW)
    loop.memory = Memory()
    assert (loop.run(2), loop.steps) == (Settled(), [])
    return loop


@pytest.mark.parametrize(
    "edit",
    [
        {"id": "renamed"},
        {"labels": {"tier": "web"}},
        {"autoscaling": {"min": 2, "max": 5}},
        {"drain": {"timeoutSeconds": 60}},
    ],
    ids=str,
)
def test_edit_that_outdates_no_machine_starts_no_rollout_of_those_that_were_outdated(fleet, edit):
    loop = find_outdated_pool(fleet)
    loop.apply(2, **NEW, **edit)
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)
    assert "keeps 2 outdated machines" in loop.conditions()["MachinesOutdated"]


def test_refused_edit_that_is_reverted_starts_no_rollout(fleet):
    loop = find_outdated_pool(fleet)
    loop.apply(2, kubeletArguments={"no-such-flag": "1"})
    assert loop.run(2).reason_code == Reason.REFUSED
    loop.apply(2, **NEW)
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)


def test_removed_zone_replaces_only_its_own_machines_in_a_pool_that_was_outdated(fleet):
    loop = find_outdated_pool(fleet)
    config = with_value(loop.record.config, "iaas.zones", ["cn-hangzhou-k", "cn-hangzhou-h"])
    loop.record = indexed(loop.cloud, loop.record.with_template(Template(config=config)))
    machines, (staying, leaving) = loop.cloud.machines.machines, fleet.old
    machines[leaving] = replace(machines[leaving], zone_id="cn-hangzhou-h")
    loop.cloud.api.pools["p"]["spec"]["infra"]["zones"] = ["cn-hangzhou-k"]
    assert (loop.run(3), loop.machines() & fleet.old) == (Settled(), {staying})
    assert "keeps 1 outdated machine;" in loop.status().message


def test_reverted_edit_replaces_the_machines_that_were_made_from_it(fleet):
    loop = find_outdated_pool(fleet, 1)
    loop.apply(1, kubeletArguments={"max-pods": "32"})
    loop.run(2)
    edited = loop.machines()
    loop.apply(1, **NEW)
    assert (loop.run(2), loop.machines() & (edited | fleet.old)) == (Settled(), set())


@pytest.mark.parametrize("spec", [{}, {"strategy": {}}], ids=["default", "strategy"])
def test_rollout_continues_after_a_recovery_whose_backup_had_the_former_spec(fleet, spec):
    loop = fleet.start(2, **spec)
    loop.apply(2, **NEW, **spec)
    loop.run(0)
    loop.memory, loop.is_recovering = retain_workers(loop.memory), True
    loop.apply(2, **spec)
    loop.status()
    loop.is_recovering = False
    loop.apply(2, **NEW, **spec)
    assert (loop.run(3), loop.machines() & fleet.old) == (Settled(), set())


def test_last_spec_that_a_recovery_writes_late_is_no_edit(fleet):
    loop = find_outdated_pool(fleet)
    loop.memory, loop.is_recovering = Memory(), True
    loop.apply(2)
    loop.status()
    loop.is_recovering = False
    loop.apply(2, **NEW)
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)


def test_pool_with_a_strategy_rolls_to_a_recovered_spec_once_its_id_changes(fleet):
    loop = fleet.start(1, strategy={}, **NEW)
    loop.memory = retain_workers(loop.memory)
    loop.apply(1, strategy={})
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)
    assert loop.status().message.endswith("to start a rollout, change its spec.id")
    loop.apply(1, strategy={}, id="again")
    assert (loop.run(2), loop.machines() & fleet.old, loop.status().message) == (Settled(), set(), "")


def begin_apply(loop, **kubelet):
    """Begin a change of the cluster's kubelet settings, or of nothing that worker nodes have."""
    config = with_value(loop.record.config, "kubernetes.kubelet", kubelet) if kubelet else loop.record.config
    stages = [
        ChangeStage(kind=StageKind.WRITE_CONFIG, title="t", template=Template(config=config)),
        ChangeStage(kind=StageKind.ROLL_MASTERS, title="t"),
        ChangeStage(kind=StageKind.ROLL_POOLS, title="t"),
    ]
    change = Change(id="c", summary="s", started=loop.now, stages=stages)
    loop.record = indexed(loop.cloud, begin_change(loop.record, change))


def finish_stages(loop, number):
    for _ in range(number):
        loop.run(0)
        loop.record = indexed(loop.cloud, finish_stage(loop.record, loop.now))


@pytest.mark.parametrize(("spec", "remaining"), [({}, 0), ({"strategy": ON_DELETE}, 2)], ids=str)
def test_apply_replaces_the_worker_nodes_after_the_masters_unless_the_pool_opts_out(fleet, spec, remaining):
    loop = fleet.start(2, **spec)
    begin_apply(loop, maxPods=50)
    finish_stages(loop, 2)
    assert loop.steps == []
    loop.run(3)
    assert (len(loop.machines() & fleet.old), loop.stage().done) == (remaining, True)


def test_apply_that_changes_nothing_for_a_pool_leaves_its_outdated_machines(fleet):
    loop = find_outdated_pool(fleet)
    begin_apply(loop)
    finish_stages(loop, 2)
    assert (loop.run(2), loop.machines(), loop.stage().done) == (Settled(), fleet.old, True)


def test_apply_that_an_earlier_wdrip_has_planned_leaves_a_pool_without_strategy(fleet):
    loop = fleet.start(2)
    begin_apply(loop, maxPods=50)
    loop.memory = Memory()
    finish_stages(loop, 3)
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)


def test_apply_that_is_stopped_at_the_masters_starts_no_rollout(fleet):
    loop = fleet.start(2)
    begin_apply(loop, maxPods=50)
    loop.memory = Memory()
    finish_stages(loop, 3)
    begin_apply(loop, maxPods=60)
    finish_stages(loop, 1)
    loop.run(0)
    loop.record = stop_change(loop.record, "it failed", loop.now, loop.record.change.previous)
    finish_stages(loop, 1)
    assert "the last change has stopped" in loop.status().message
    begin_apply(loop)
    finish_stages(loop, 3)
    assert (loop.run(2), loop.machines()) == (Settled(), fleet.old)


def test_machines_of_an_earlier_wdrip_are_outdated_only_by_a_later_edit(fleet):
    loop = fleet.start(1)
    fleet.untag()
    assert (loop.run(2), loop.steps, loop.status().up_to_date_replicas) == (Settled(), [], 1)
    loop.apply(1, **NEW)
    assert loop.run(2) == Settled()
    assert fleet.events == ["check", "drain"]


def test_machines_of_an_earlier_wdrip_are_still_outdated_after_a_recovery(fleet):
    loop = fleet.start(2)
    fleet.untag()
    loop.apply(2, **NEW)
    loop.run(0)
    loop.memory = retain_workers(loop.memory)
    assert (loop.run(3), loop.machines() & fleet.old) == (Settled(), set())


@pytest.mark.parametrize("strategy", [{}, {"maxSurge": 0, "maxUnavailable": 1}], ids=["surge", "unavailable"])
def test_stopped_rollout_drains_no_further_machine_after_a_recovery(fleet, strategy):
    loop = fleet.start(3)
    fleet.broken = True
    loop.apply(3, strategy=strategy, **NEW)
    assert loop.run(10).reason_code == Reason.ROLLOUT_STOPPED
    left, loop.memory = loop.machines() & fleet.old, retain_workers(loop.memory)
    assert (loop.run(10).reason_code, loop.machines() & fleet.old) == (Reason.ROLLOUT_STOPPED, left)


def test_rollout_whose_machines_reach_no_service_removes_them_stops_and_says_why(fleet):
    loop = fleet.start(2)
    fleet.broken = True
    loop.apply(2, strategy={"maxSurge": 2}, **NEW)
    wait = loop.run(10)
    assert (wait.reason_code, loop.machines(), len(loop.joined)) == (Reason.ROLLOUT_STOPPED, fleet.old, 6)
    assert "DNS does not answer" in loop.status().message
    assert "drain" not in fleet.events

    fleet.broken = False
    loop.apply(2, id="again", strategy={"maxSurge": 2}, **NEW)
    assert (loop.run(2), loop.machines() & fleet.old) == (Settled(), set())


def test_stopped_rollout_without_surge_drains_no_second_machine_and_restores_the_size(fleet):
    loop = fleet.start(3)
    fleet.broken = True
    strategy = {"maxSurge": 0, "maxUnavailable": 1}
    loop.apply(3, strategy=strategy, **NEW)
    assert loop.run(10).reason_code == Reason.ROLLOUT_STOPPED
    assert (fleet.events.count("drain"), len(loop.machines())) == (1, 3)

    # The machine that restored the size was never checked.
    loop.apply(3, id="again", strategy=strategy, **NEW)
    assert loop.run(10).reason_code == Reason.ROLLOUT_STOPPED
    assert fleet.events.count("drain") == 1


def test_rollout_stops_when_nothing_is_in_stock(fleet):
    loop = fleet.start(1)
    loop.cloud.machines.sold_out = OFFERS
    loop.apply(1, **NEW)
    assert loop.run(5).reason_code == Reason.LAUNCH_FAILED
    assert (loop.run(20).reason_code, loop.machines()) == (Reason.ROLLOUT_STOPPED, fleet.old)


def test_machine_whose_launch_was_interrupted_is_checked_before_a_drain(fleet):
    loop = fleet.start(1)
    loop.apply(1, **NEW)
    attempts = loop.memory.attempts
    loop.run(0)
    loop.memory = loop.memory.model_copy(update={"attempts": attempts})
    loop.join_failure = "it must not join again"
    assert loop.run(1) == Settled()
    assert fleet.events == ["check", "check", "drain"]


def test_blocked_drain_ends_with_the_node_uncordoned_and_the_surge_removed(fleet):
    loop = fleet.start(2)
    fleet.blocked = {min(fleet.old)}
    loop.apply(2, **NEW)
    assert loop.run(3).reason_code == Reason.DRAIN_BLOCKED
    wait = loop.run(65)
    assert (wait.reason_code, "PodDisruptionBudget db" in wait.message) == (Reason.ROLLOUT_STOPPED, True)
    assert (loop.machines() & fleet.old, len(loop.machines())) == (fleet.blocked, 2)
    assert not any(node["spec"].get("unschedulable") for node in loop.workers())


def test_rollout_drains_nothing_while_a_webhook_for_the_pods_is_down(fleet):
    fleet.loop.add_pods("a", "b")
    loop, error = fleet.start(2), 'failed calling webhook "guard.example.com": no endpoints available'

    def admit(_path, _manifest):
        raise PermanentError(error)

    loop.cloud.api.admit = admit
    loop.apply(2, **NEW)
    wait = loop.run(10)
    assert (wait.reason_code, fleet.events) == (Reason.REQUEST_REFUSED, ["check"])
    assert "guard.example.com" in wait.message
    # A rule that works may well deny the dry run's pod.
    error = DENIED
    assert (loop.run(12), loop.machines() & fleet.old) == (Settled(), set())


def test_rollout_waits_for_a_new_machine_that_is_not_ready_and_skips_a_paused_one(fleet):
    loop = fleet.start(2)
    loop.workers()[0]["metadata"]["annotations"] = {names.ANNOTATION_PAUSED: "true"}
    loop.apply(2, **NEW)
    loop.run(0)
    condition = loop.workers()[-1]["status"]["conditions"][0]
    condition["status"] = "False"
    assert (loop.run(1).reason_code, fleet.events) == (Reason.NOT_READY, ["check"])
    condition["status"] = "True"
    assert (loop.run(1).reason_code, fleet.events) == (Reason.NODE_PAUSED, ["check", "drain"])


def test_lower_size_during_a_rollout_removes_outdated_machines(fleet):
    loop = fleet.start(3)
    loop.apply(3, **NEW)
    loop.run(0)
    loop.apply(1, **NEW)
    assert loop.run(1) == Settled()
    assert fleet.events == ["check", "drain", "drain", "drain"]


def test_pool_with_no_room_for_the_tag_is_not_replaced_for_ever(fleet):
    loop = fleet.start(0)
    for spec in ({}, NEW):
        loop.apply(1, **spec)
        loop.cloud.api.pools["p"]["spec"]["infra"]["tags"] = dict.fromkeys("abcdefghijklmnop", "x")
        decision = loop.run(1)
    (machine,) = loop.joined
    assert (len(loop.cloud.machines.machines[machine].tags), "remove 1" in decision.message) == (20, True)


@pytest.mark.parametrize(("count", "has_spec"), [(15, True), (16, False)])
def test_machine_gets_the_spec_tag_if_ecs_has_room_for_it(fleet, count, has_spec):
    loop = fleet.start(0)
    loop.apply(1)
    loop.cloud.api.pools["p"]["spec"]["infra"]["tags"] = {f"tag-{number}": "x" for number in range(count)}
    loop.run(1)
    (tags,) = (loop.cloud.machines.machines[machine].tags for machine in loop.joined)
    assert (len(tags), names.TAG_SPEC in tags) == (20, has_spec)


@pytest.mark.parametrize("number", [3, 1, None])
@pytest.mark.parametrize("strategy", [{}, {"maxSurge": 0, "maxUnavailable": 1}], ids=["surge", "unavailable"])
def test_autoscaled_pool_has_its_size_after_a_rollout_whose_surge_passes_max(fleet, number, strategy):
    fleet.loop.add_pods("a", "b", "c")
    loop = fleet.start(1, autoscaling=BOUNDS)
    loop.apply(number, autoscaling=BOUNDS, strategy=strategy, **NEW)
    loop.run(0)
    sizes = (2, 3) if strategy else (3, 4)
    while loop.machines() & fleet.old:
        assert len(loop.machines()) in sizes
        assert len(loop.steps) < 7
        loop.run(0)
    assert (fleet.events.count("check"), "drain new" in fleet.events) == (sizes[0], False)


def test_autoscaled_pool_loses_no_second_machine_until_a_new_one_works(fleet):
    """The autoscaler gives up the size that it cannot reach, so the pool seems to lack no machine."""
    bounds, strategy = {"min": 1, "max": 10}, {"maxSurge": 0, "maxUnavailable": 1}
    fleet.loop.add_pods("a", "b", "c")
    loop = fleet.start(1, autoscaling=bounds)
    loop.cloud.machines.sold_out = OFFERS
    loop.apply(3, autoscaling=bounds, strategy=strategy, **NEW)
    loop.run(12)
    assert (fleet.events, len(loop.machines() & fleet.old)) == (["drain"], 2)
    loop.cloud.machines.sold_out = set()
    loop.run(20)
    assert (len(loop.machines() - fleet.old), loop.machines() & fleet.old, loop.pending()) == (3, set(), [])


def test_surge_does_not_become_the_size_of_an_autoscaled_pool(fleet):
    bounds = {"min": 1, "max": 10}
    fleet.loop.add_pods("a", "b")
    loop = fleet.start(1, autoscaling=bounds)
    loop.apply(2, autoscaling=bounds, **NEW)
    assert loop.run(2) == Settled()
    assert (max(fleet.sizes), len(loop.machines() - fleet.old), loop.number()) == (3, 2, 2)


def test_autoscaler_removes_no_new_empty_machine_during_a_rollout(fleet):
    loop = fleet.start(1, autoscaling=BOUNDS)
    loop.add_pods("a")
    loop.apply(2, autoscaling=BOUNDS, strategy=ON_DELETE, **NEW)
    loop.run(2)
    loop.now += timedelta(minutes=15)
    assert loop.status().autoscaling_reason.endswith("was empty for 10 minutes")
    loop.apply(2, autoscaling=BOUNDS, strategy={"type": "RollingUpdate"}, **NEW)
    assert loop.status().autoscaling_reason.endswith("outdated machines go first")


@pytest.mark.parametrize(("tagged", "spec"), [(True, {}), (False, {}), (True, {"strategy": ON_DELETE})])
def test_upgrade_replaces_every_pool_but_only_in_its_stage(fleet, tagged, spec):
    loop = fleet.start(2, **spec)
    if not tagged:
        fleet.untag()
    fleet.upgrade(StageKind.ROLL_MASTERS)
    assert (loop.run(1), loop.steps, loop.status().up_to_date_replicas) == (Settled(), [], 0)
    fleet.upgrade()
    assert (set(loop.stage().outdated), loop.stage().total, loop.stage().done) == (fleet.old, 2, False)
    loop.run(2)
    assert (fleet.events, loop.stage().done) == (["check", "drain"] * 2, True)


def test_change_that_is_no_upgrade_leaves_older_machines_in_a_pool_without_strategy(fleet):
    loop = fleet.start(2)
    fleet.upgrade(sets_version=False)
    assert (loop.run(2), loop.machines(), loop.stage().done) == (Settled(), fleet.old, True)


@pytest.mark.parametrize("state", [{"kind": StageKind.ROLL_MASTERS}, {"phase": ChangePhase.STOPPED}])
def test_strategy_does_not_act_on_a_change_before_its_stage_or_after_its_stop(fleet, state):
    loop = fleet.start(1, strategy={})
    fleet.upgrade(**state)
    assert (loop.run(1), loop.steps) == (Settled(), [])


@pytest.mark.parametrize("spec", [{}, {"strategy": {"maxSurge": 0, "maxUnavailable": 1}}])
def test_upgrade_fails_once_the_failed_machines_are_removed_even_if_no_old_one_is_left(fleet, spec):
    loop = fleet.start(1, **spec)
    fleet.broken = True
    fleet.upgrade()
    while not (stage := loop.stage()).failure:
        assert (stage.done, len(loop.steps) < 6) == (False, True)
        loop.run(0)
    assert stage.failure == "pool p: 2 launches failed in a row: the cluster's DNS does not answer"
    assert loop.machines() <= fleet.old


def test_labels_and_taints_of_users_are_carried_from_one_replacement_to_the_next(fleet):
    pools = {"key": "pool", "effect": "NoSchedule"}
    loop = fleet.start(1, taints=[pools])
    old, own = loop.workers()[0], {"key": "egress", "effect": "NoSchedule"}
    old["spec"]["taints"] += [own, {"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}]
    old["metadata"]["labels"] |= {"route-reflector": "true", "feature/avx": "true"}
    fields = {"f:metadata": {"f:labels": {"f:route-reflector": {}}}}
    old["metadata"]["managedFields"] = [{"manager": "kubectl-label", "fieldsV1": fields}]
    for pods in ("64", "65"):
        loop.apply(1, kubeletArguments={"max-pods": pods})
        loop.run(1)
    (new,) = loop.workers()
    assert len(loop.joined) == 3
    assert (new["metadata"]["labels"], new["spec"]["taints"]) == ({"route-reflector": "true"}, [own])


def test_taint_of_a_node_whose_drain_is_blocked_does_not_stay_on_the_surge_node(fleet):
    loop = fleet.start(1)
    (old,), fleet.blocked = loop.workers(), fleet.old
    old["spec"]["taints"] = [{"key": "db", "effect": "NoSchedule"}]
    loop.apply(1, **NEW)
    assert loop.run(1).reason_code == Reason.DRAIN_BLOCKED
    assert [len(node["spec"]["taints"]) for node in loop.workers()] == [1, 0]


def test_machine_whose_join_is_resumed_with_other_software_records_that(fleet):
    loop = fleet.start(1)
    del loop.cloud.api.node_items[loop.workers()[0]["metadata"]["name"]]
    loop.memory = Memory()
    fleet.upgrade(StageKind.ROLL_MASTERS)
    assert loop.status().up_to_date_replicas == 0
    loop.run(1)
    assert (loop.machines(), loop.status().up_to_date_replicas) == (fleet.old, 1)


def test_rollout_that_a_budget_stopped_names_the_budget_despite_long_names(fleet):
    pods = [a_pod("checkout-656776fd8f-hqfl5", node="n")]
    timed_out = plan_drain(pods, [budget("checkout-budget", 0)], DrainPolicy(), ago(days=1), NOW)
    loop = fleet.start(1)
    fleet.blocked, fleet.timed_out = fleet.old, timed_out
    loop.apply(1, **NEW)
    assert loop.run(68).reason_code == Reason.ROLLOUT_STOPPED
    assert "PodDisruptionBudget default/checkout-budget" in loop.status().message
    assert "drain.onTimeout" in loop.status().message
