"""A problem makes a cluster Unhealthy in kubectl, `wdrip status`, the metrics and the notifications."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from activities.metrics.series import OBSERVATIONS
from activities.reconcile.reconcile import reconcile
from activities.reconcile.tasks import PassTask
from starters.client.health import Facts, build_status
from starters.client.last_seen import read_memory
from starters.client.status_models import ClusterHealth
from tests.wdrip.planning.change.clusters import NOW, V36, V37, apply, carry_out, cluster, upgrade
from tests.wdrip.planning.change.upgrades import BEFORE, NEW_MASTER, OLD_MASTER, OLD_WORKER, member, run_until
from tests.world.access import SimulatedAccess
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.world import World
from wdrip import names
from wdrip.models.api.conditions import ConditionType, Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.backup.index import BackupIndex
from wdrip.models.base.event_kind import EventKind
from wdrip.models.change_state.change import StageKind
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.change.rollback import plan_rollback
from wdrip.planning.change.stopped import advise_on_stopped, is_half_done
from wdrip.planning.masters.status import masters_status
from wdrip.planning.pools.status import pool_status
from wdrip.planning.reconcile.verdict import list_problems

GOOD = BackupHealth(ok=True, reason=Reason.BACKUP_RECENT, message="")


class Views:
    """A simulated cluster with four worker nodes, and what its users see after a real pass."""

    def __init__(self, monkeypatch):
        self.world, self.metrics = World(), {}
        add_running_cluster(self.world, example_config("k8s"), workers=4)
        monkeypatch.setattr(OBSERVATIONS, "enabled", True)
        monkeypatch.setattr(OBSERVATIONS, "put", self._put_metrics)

    def _put_metrics(self, _name, _uid, samples):
        self.metrics = {sample.metric: sample.value for sample in samples}

    def facts(self):
        stored = self.world.memories["k8s"]
        return Facts(self.world.index["k8s"], observed_at=stored.at, memory=stored.memory)

    def look(self, backups=GOOD, **task):
        """Return the reason on which all views agree, and the text of `wdrip status`."""
        key = self.world.index["k8s"].key
        result = reconcile(SimulatedAccess(self.world), PassTask(cluster=key, backups=backups, **task))
        facts, written = self.facts(), self.world.statuses[-1]
        status = build_status(facts, None, "test", facts.observed_at)
        conditions = masters_status(written.plane, written.plan.masters).conditions
        (healthy,) = (one for one in conditions if one.type == ConditionType.HEALTHY)
        notified = [problem.reason for problem in result.problems if problem.is_unhealthy]
        is_healthy = status.health is ClusterHealth.HEALTHY
        assert (
            is_healthy == (healthy.status == "True") == self.metrics[names.METRIC_HEALTHY] == (not notified)
        )
        assert is_healthy or (status.health, healthy.reason) == (ClusterHealth.UNHEALTHY, notified[0])
        return healthy.reason, "; ".join(status.reasons)


@pytest.fixture
def views(monkeypatch):
    views = Views(monkeypatch)
    assert views.look() == (Reason.NO_PROBLEM, "")
    return views


@pytest.mark.parametrize(
    "reason",
    [
        Reason.BACKUPS_PUBLIC,
        Reason.BACKUPS_UNKNOWN,
        Reason.BACKUPS_PAUSED,
        Reason.BACKUP_FAILED,
        Reason.BACKUP_NOT_COPIED,
        Reason.RECORDING_GAP,
        Reason.RECORDING_BEHIND,
        Reason.RECORDING_BAD,
    ],
)
def test_a_problem_of_the_backups_lasts_until_a_check_finds_none(views, reason):
    failing = BackupHealth(ok=False, reason=reason, message="the cause")
    assert views.look(failing) == views.look(None) == (reason, f"{reason}: the cause")
    assert views.look() == (Reason.NO_PROBLEM, "")


def test_dns_that_does_not_work_after_a_recovery_is_unhealthy(views):
    addons = AddonHealth(ok=False, reason=Reason.ADDONS_NOT_READY, message="Deployment coredns crashes")
    assert views.look(addons=addons) == (Reason.ADDONS_NOT_READY, "Deployment coredns crashes")
    assert views.look()[0] == Reason.NO_PROBLEM


def test_an_upgrade_that_has_stopped_halfway_is_unhealthy_and_names_both_ways_out(views):
    stopped = carry_out(BEFORE, apply(BEFORE, {"kubernetes.version": "1.37.3"}), StageKind.UPDATE_ADDONS)
    fields = {name: getattr(stopped, name) for name in ("change", "worker_software", "way_back")}
    views.world.index["k8s"] = views.world.index["k8s"].model_copy(update=fields)
    reason, text = views.look()
    assert reason == Reason.CHANGE_STOPPED
    assert "`wdrip upgrade k8s --kubernetes 1.37.3`" in text
    assert "`wdrip upgrade k8s --back`" in text


@pytest.mark.parametrize(
    ("edits", "stop_at", "is_half"),
    [
        ({"kubernetes.version": "1.37.3"}, StageKind.REHEARSE, False),
        ({"kubernetes.version": "1.37.3"}, StageKind.FINISH_CONTROL_PLANE, True),
        ({"kubernetes.version": "1.37.3"}, None, False),
        ({"iaas.image": "another.vhd"}, StageKind.BACK_UP, False),
        ({"iaas.image": "another.vhd"}, StageKind.ROLL_POOLS, True),
    ],
)
def test_a_stopped_change_is_half_done_only_if_a_part_of_it_is_in_effect(edits, stop_at, is_half):
    record = carry_out(cluster(), apply(cluster(), edits), stop_at)
    assert is_half_done(record, has_outdated_masters=False) is is_half
    if is_half:
        assert ("wdrip upgrade" in advise_on_stopped(record)) == ("kubernetes.version" in edits)
        completed = carry_out(record, apply(record, edits))
        assert not is_half_done(completed, has_outdated_masters=False)


def test_a_later_setting_does_not_make_a_stopped_change_half_done():
    stopped = carry_out(cluster(), apply(cluster(), {"iaas.image": "another.vhd"}), StageKind.BACK_UP)
    policy = stopped.config.backup.model_copy(update={"keep_daily": 3})
    record = stopped.model_copy(update={"config": stopped.config.model_copy(update={"backup": policy})})
    assert not is_half_done(record, has_outdated_masters=False)


def test_both_ways_out_of_a_half_done_upgrade_end_that_state():
    stopped = carry_out(BEFORE, apply(BEFORE, {"kubernetes.version": "1.37.3"}), StageKind.UPDATE_ADDONS)
    completed = carry_out(stopped, upgrade(stopped, "1.37.3"))
    machines, members = [OLD_MASTER, NEW_MASTER, OLD_WORKER], [member(OLD_MASTER), member(NEW_MASTER)]
    rolled_back = run_until(stopped, plan_rollback(stopped, machines, members, BackupIndex(), NOW))
    records = stopped, completed, rolled_back
    assert [is_half_done(one, has_outdated_masters=False) for one in records] == [True, False, False]
    assert [(one.software, one.worker_software) for one in records[1:]] == [(V37, None), (V36, None)]


def test_nodes_without_the_users_network_are_not_ready_and_are_not_healed(views, monkeypatch):
    cluster, observe = views.world.cluster, SimulatedAccess.observe
    names_, since = {host.node_name for host in cluster.workers("blue")[:3]}, cluster.now()

    def without_network(*arguments):
        observed, lack = observe(*arguments), {"lacks_network": True, "ready_changed": since}
        nodes = (
            one.model_copy(update=lack) if one.name in names_ else one for one in observed.observation.nodes
        )
        observation = observed.observation.model_copy(update={"nodes": tuple(nodes)})
        return observed.model_copy(update={"observation": observation})

    monkeypatch.setattr(SimulatedAccess, "observe", without_network)
    assert views.look()[0] == Reason.NO_PROBLEM
    cluster.advance(timedelta(minutes=6))
    reason, text = views.look()
    assert (reason, "repair your network plugin" in text) == (Reason.NO_POD_NETWORK, True)

    written = views.world.statuses[-1]
    (pool,) = (pool for pool in written.observed.observation.node_pools if pool.name == "blue")
    status = pool_status(written.plane, pool, written.plan.for_pool("blue"), PoolObservation())
    assert (status.ready_replicas, status.conditions[0].status) == (1, "False")
    assert (views.metrics[names.METRIC_POOL_READY], written.plan.chosen.kind) == (1, "settled")


def test_what_the_command_cannot_read_is_not_healthy(views):
    facts = replace(views.facts(), unreadable=["backups cannot be read: damaged"])
    status = build_status(facts, None, "test", facts.observed_at)
    assert (status.health, status.reasons) == (ClusterHealth.UNHEALTHY, facts.unreadable)


def test_the_outage_that_a_recovery_has_ended_is_not_shown(views):
    views.look(addons=AddonHealth(ok=False, reason=Reason.ADDONS_NOT_READY, message="it crashes"))
    facts = views.facts()
    machines = [
        one.model_copy(update={"instance_id": f"{one.instance_id}2"}) for one in facts.record.machines
    ]
    recovered = replace(facts, record=facts.record.model_copy(update={"machines": machines}))
    assert "it crashes" in build_status(facts, None, "test", facts.observed_at).reasons
    assert "it crashes" not in build_status(recovered, None, "test", facts.observed_at).reasons


@pytest.mark.parametrize(
    ("kind", "reason", "lasts"),
    [
        (EventKind.UNHEALTHY, Reason.JOIN_FAILED, True),
        (EventKind.UNHEALTHY, Reason.MASTER_OVERLOADED, False),
        (EventKind.UNHEALTHY, Reason.POD_NETWORK_BLOCKED, False),
        (EventKind.UNHEALTHY, Reason.NODE_PAUSED, False),
        (EventKind.CIRCUIT_BREAKER, Reason.CIRCUIT_BREAKER, False),
    ],
)
def test_a_wait_whose_end_is_observed_ends_during_a_long_step(views, kind, reason, lasts):
    written, wait = views.world.statuses[-1], Problem(kind=kind, reason=reason, message="the cause")
    memory = written.plane.memory.model_copy(update={"problems": (wait,)})
    problems = list_problems(replace(written.plane, memory=memory), written.plan, GOOD, during_step=True)
    assert (wait in problems) is lasts


def test_a_memory_without_a_verdict_shows_a_nearly_full_etcd(views):
    record, stored = views.world.index["k8s"], views.world.memories["k8s"].model_dump(mode="json")
    del stored["format"], stored["memory"]["problems"]
    stored["memory"]["last_members"][0] |= {"db_size": 2**31, "db_in_use": 2**31, "db_limit": 2**31}
    memory = read_memory({names.memory_key("k8s"): json.dumps(stored).encode()}, record).memory
    assert [problem.reason for problem in memory.problems] == [Reason.NEARLY_FULL]
