"""Which machine gets the current credentials next, and for which a rotation waits."""

from datetime import timedelta

import pytest

from tests.world.planned import NOW, RECORD, PlannedCluster
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Target
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import record_pauses
from wdrip.planning.rotation.machines import CredentialUpdates, plan_credentials, update_before_harm

ISSUE, RETIRE = Trust(serial=2, issuer=2, other=1), Trust(serial=3, issuer=2)
UPDATE = StepKind.UPDATE_CREDENTIALS


def observe(cluster, trust=ISSUE, settled=None):
    rotation = Rotation(phase=RotationPhase.STARTING, since=NOW, old=1, new=2, trust=trust, settled=settled)
    seen = cluster.look()
    cluster.memory = record_pauses(refresh_memory(cluster.memory, seen), seen, None)
    return ControlPlane(seen, cluster.memory, RECORD.config, RECORD.model_copy(update={"rotation": rotation}))


def plan(cluster, trust=ISSUE, settled=None):
    return plan_credentials(observe(cluster, trust, settled))


def annotate(cluster, hosts, value="2"):
    for host in hosts:
        cluster.nodes[host.node_name].credentials = value


def with_updated_masters(workers=1):
    cluster = PlannedCluster.of(3)
    annotate(cluster, cluster.masters())
    hosts = cluster.start_workers("a", workers)
    observe(cluster)
    return cluster, *hosts


def attempt(cluster, host, times=1, step=UPDATE, outcome=Outcome.FAILED):
    for _ in range(times):
        now = cluster.now()
        tried = Attempt(subject=host.id, step=step, started=now, finished=now, outcome=outcome)
        cluster.memory = cluster.memory.record(tried)
        cluster.advance(timedelta(seconds=1))


def test_cluster_that_was_never_rotated_needs_nothing():
    cluster = PlannedCluster.of(3)
    plane = ControlPlane(cluster.look(), cluster.memory, RECORD.config, RECORD)
    assert plan_credentials(plane) == CredentialUpdates()


@pytest.mark.parametrize(("workers", "batch"), [(2, 1), (27, 3), (220, 20)])
def test_a_tenth_of_the_nodes_is_updated_at_once(workers, batch):
    assert len(plan(with_updated_masters(workers)[0]).rollout.target.instance_ids) == batch


@pytest.mark.parametrize("fault", ["hang", "break_machine", "lose"])
def test_unreachable_master_holds_the_rotation_even_if_the_others_are_updated(fault):
    cluster = PlannedCluster.of(3)
    away, *others = cluster.masters()
    annotate(cluster, others)
    getattr(cluster, fault)(away.id)
    assert plan(cluster).rollout.reason_code == Reason.MASTER_UNHEALTHY


def test_interrupted_update_of_a_master_is_repeated_for_as_long_as_it_responds():
    cluster = PlannedCluster.of(1)
    (master,) = cluster.masters()
    cluster.break_machine(master.id)
    attempt(cluster, master, times=5)
    cluster.advance(timedelta(minutes=10))
    assert plan(cluster).broken_master.target.instance_ids == (master.id,)
    cluster.hang(master.id)
    assert plan(cluster).broken_master == Settled()


def test_neither_of_two_members_restarts():
    assert plan(PlannedCluster.of(2, 3)).rollout.reason_code == Reason.QUORUM_AT_RISK


def test_last_backend_does_not_restart():
    cluster = PlannedCluster.of(3)
    cluster.set_backends(cluster.backends[:1])
    assert plan(cluster).rollout.reason_code == Reason.LAST_BACKEND


def test_paused_worker_holds_the_rotation_until_it_is_switched_off():
    cluster, worker = with_updated_masters()
    cluster.nodes[worker.node_name].paused = True
    assert plan(cluster).rollout.reason_code == Reason.NODE_PAUSED
    worker.status = "Stopped"
    assert plan(cluster) == CredentialUpdates()


@pytest.mark.parametrize("status", ["Running", "Stopped"])
def test_ready_worker_without_tags_gets_no_keys_and_is_not_left_behind(status):
    cluster, worker = with_updated_masters()
    cluster.untag([worker.id])
    plane = observe(cluster)
    listed = tuple(
        machine.model_copy(update={"status": status}) if machine.instance_id == worker.id else machine
        for machine in plane.observation.machines
    )
    seen = plane.observation.model_copy(update={"machines": listed})
    rollout = plan_credentials(ControlPlane(seen, plane.memory, plane.config, plane.record)).rollout
    assert rollout.reason_code == Reason.TAGS_MISSING


def test_unready_worker_gets_one_attempt_and_another_after_its_reboot():
    cluster, worker = with_updated_masters()
    cluster.hang(worker.id)
    assert plan(cluster).rollout.target.instance_ids == (worker.id,)
    attempt(cluster, worker)
    assert plan(cluster) == CredentialUpdates()
    attempt(cluster, worker, step=StepKind.REBOOT, outcome=Outcome.DONE)
    assert plan(cluster).cut_off.target.instance_ids == (worker.id,)


def test_update_that_breaks_a_worker_reaches_no_other():
    cluster, broken, _ = with_updated_masters(2)
    annotate(cluster, [broken], names.CREDENTIALS_UPDATING)
    cluster.break_machine(broken.id)
    attempt(cluster, broken, times=5)
    assert plan(cluster).rollout.reason_code == Reason.STEP_FAILED


def test_ready_worker_that_takes_no_update_is_skipped_unless_it_would_be_cut_off():
    cluster, worker = with_updated_masters()
    attempt(cluster, worker, times=3)
    assert plan(cluster).rollout == Settled()
    assert plan(cluster, RETIRE).rollout.reason_code == Reason.STEP_FAILED
    assert isinstance(plan(cluster, Trust(serial=4, issuer=1)).rollout, Act)
    annotate(cluster, [worker])
    assert plan(cluster, RETIRE).rollout.target.instance_ids == (cluster.masters()[0].id,)


@pytest.mark.parametrize(("minutes", "is_updated"), [(1, True), (3, False)])
def test_machine_that_certainly_joined_after_the_rotation_is_not_restarted(minutes, is_updated):
    cluster, worker = with_updated_masters()
    settled = worker.created - timedelta(minutes=minutes)
    assert isinstance(plan(cluster, settled=settled).rollout, Act) == is_updated


@pytest.mark.parametrize("which", [0, 3], ids=["master", "worker"])
def test_outdated_machine_is_rebooted_only_right_after_three_failed_updates(which):
    cluster, _ = with_updated_masters()
    host = list(cluster.hosts.values())[which]
    cluster.break_machine(host.id)
    reboot = Act(step=StepKind.REBOOT, target=Target(instance_id=host.id), reason="it is not Ready")
    attempt(cluster, host, times=2)
    assert update_before_harm(observe(cluster, RETIRE), reboot).step is UPDATE
    attempt(cluster, host)
    assert update_before_harm(observe(cluster, RETIRE), reboot) == reboot
    cluster.advance(timedelta(minutes=3))
    assert update_before_harm(observe(cluster, RETIRE), reboot).step is UPDATE
