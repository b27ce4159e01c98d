"""A paused cluster or Node is left alone, and the end of the pause harms nothing."""

import pytest

from tests.world.adversarial.history import (
    POOL,
    Breaks,
    Masters,
    NodeDeleted,
    Part,
    Paused,
    PausesNode,
    Released,
    Resumed,
    Stage,
    Stops,
    Untagged,
    Workers,
)
from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import QuorumLost
from wdrip.models.reconcile.step_kind import StepKind


def steps(stage):
    return [line.split()[1] for line in stage.loop.judge.log if not line.startswith(" ")]


def run_for(stage, seconds):
    stage.later(seconds, lambda: None)
    stage.happen(())


def run_until(stage, step):
    for _ in range(60):
        stage.loop.turn()
        if step in steps(stage):
            return
    pytest.fail(f"no {step} among {steps(stage)}")


def pause(stage, seconds):
    Paused(0, seconds).happen(stage)


def annotate(stage, host, paused=True):
    stage.cluster.nodes[host.node_name].paused = paused


@pytest.mark.parametrize(
    "event",
    [
        Stops(10, 3),
        Stops(10, 0),
        Breaks(10, 1, StepKind.REBOOT),
        Released(10, 2),
        NodeDeleted(10, 4),
        Masters(10, 1),
        Workers(10, 4),
        Workers(10, 1),
    ],
    ids=repr,
)
def test_no_step_begins_during_a_pause_and_the_work_is_done_after_it(event):
    stage = Stage(3, 2)
    during = []
    pause(stage, 900)
    stage.later(890, lambda: during.append((steps(stage), stage.loop.decision.reason_code)))
    stage.play((event,))
    assert during == [([], Reason.PAUSED)]
    assert steps(stage)


def test_resume_ends_the_pause_early():
    stage = Stage(1, 1)
    started = []
    stage.later(900, lambda: started.extend(steps(stage)))
    stage.play((Paused(0, 1000), Stops(10, 1), Resumed(400)))
    assert started == [StepKind.START_MACHINE]


def test_learner_is_promoted_after_a_pause_that_outlasts_its_deadline():
    stage = Stage(1, 0)
    stage.cluster.scale(3)
    run_until(stage, StepKind.JOIN_ETCD)
    pause(stage, 2400)
    stage.play(())
    assert not {StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE} & set(steps(stage))


def test_machine_that_a_user_repairs_gets_time_and_the_mildest_remediation_after_the_pause():
    stage = Stage(1, 3)
    Breaks(0, 1, StepKind.DELETE_MACHINE).happen(stage)
    run_until(stage, StepKind.REBOOT)
    stage.loop.judge.log.clear()
    pause(stage, 600)
    soon_after = []
    stage.later(670, lambda: soon_after.extend(steps(stage)))
    run_for(stage, 800)
    assert soon_after == []
    assert steps(stage)[0] == StepKind.RESTART_SERVICES


def test_only_master_gets_time_and_the_mildest_remediation_after_the_pause():
    stage = Stage(1, 0)
    Breaks(0, 0, StepKind.REBOOT).happen(stage)
    run_until(stage, StepKind.RESTART_SERVICES)
    stage.loop.judge.log.clear()
    pause(stage, 600)
    soon_after = []
    stage.later(670, lambda: soon_after.extend(steps(stage)))
    stage.play(())
    assert soon_after == []
    assert steps(stage)[:2] == [StepKind.RESTART_SERVICES, StepKind.REBOOT]


def test_circuit_breaker_does_not_run_out_during_a_pause():
    stage = Stage(1, 4)
    soon_after = []
    pause(stage, 1200)
    stage.later(1500, lambda: soon_after.append((steps(stage), stage.loop.decision.reason_code)))
    stage.play((Released(10, 1), Released(0, 1), Released(0, 1)))
    assert soon_after == [([], Reason.CIRCUIT_BREAKER)]


def test_held_step_does_not_hide_a_lost_quorum():
    stage = Stage(3, 1)
    during = []
    stage.later(1100, lambda: during.append(stage.loop.decision))
    stage.happen((Paused(0, 1200), Untagged(10, 1, 1200), Released(500, 0), Released(0, 0)))
    assert isinstance(during[0], QuorumLost)


def test_paused_worker_is_left_alone_while_another_is_healed():
    stage = Stage(1, 3)
    paused, other, _ = stage.cluster.workers(POOL)
    annotate(stage, paused)
    paused.status = other.status = "Stopped"
    run_for(stage, 600)
    assert (paused.status, other.status) == ("Stopped", "Running")
    assert stage.loop.decision.reason_code == Reason.NODE_PAUSED
    annotate(stage, paused, False)
    stage.play(())


def test_paused_master_does_not_delay_the_start_of_another():
    stage = Stage(3, 0)
    paused, other, _ = stage.cluster.masters()
    annotate(stage, paused)
    stage.loop.turn()
    paused.status = other.status = "Stopped"
    run_for(stage, 600)
    assert (paused.status, other.status) == ("Stopped", "Running")
    assert stage.loop.decision.reason_code == Reason.NODE_PAUSED


def test_paused_master_that_only_lacks_its_peers_does_not_hide_them():
    stage = Stage(3, 0)
    paused, *others = stage.cluster.masters()
    annotate(stage, paused)
    stage.loop.turn()
    for host in others:
        host.hung = True
    run_for(stage, 600)
    assert stage.loop.decision.reason_code == Reason.CONTROL_PLANE_SILENT
    assert all(host.id in stage.loop.decision.message for host in others)


def test_annotation_of_the_only_master_holds_while_its_api_server_is_down():
    stage = Stage(1, 0)
    annotate(stage, stage.cluster.masters()[0])
    stage.loop.turn()
    Breaks(0, 0, StepKind.RESTART_SERVICES).happen(stage)
    run_for(stage, 900)
    assert steps(stage) == []
    assert stage.loop.decision.reason_code == Reason.NODE_PAUSED


@pytest.mark.parametrize("is_omitted_first", [False, True])
def test_annotation_holds_if_ecs_omits_the_machine_while_the_api_server_is_down(is_omitted_first):
    stage = Stage(3, 0)
    paused, other, _ = stage.cluster.masters()
    annotate(stage, paused)
    stage.loop.turn()
    stage.cluster.unseen.add(paused.id)
    if is_omitted_first:
        stage.loop.turn()
    paused.status, other.hung = "Stopped", True
    stage.loop.turn()
    stage.cluster.unseen.clear()
    run_for(stage, 600)
    assert paused.status == "Stopped"
    assert stage.loop.read_facts().memory.select(lambda known: known.is_paused) == {paused.id}


@pytest.mark.parametrize("which", range(3))
def test_scaling_down_removes_other_machines_than_paused_ones(which):
    stage = Stage(3, 3)
    paused = [stage.cluster.masters()[which], stage.cluster.workers(POOL)[which]]
    for host in paused:
        annotate(stage, host)
    stage.play((Masters(0, 1), Workers(0, 1)))
    assert list(stage.cluster.hosts.values()) == paused


def test_deleted_pool_keeps_only_its_paused_machine():
    stage = Stage(1, 3)
    paused = stage.cluster.workers(POOL)[1]
    annotate(stage, paused)
    stage.cluster.apply_pool(POOL, 3, deleting=True)
    run_for(stage, 600)
    assert stage.cluster.workers(POOL) == [paused]


def test_released_machine_of_a_paused_node_is_replaced():
    stage = Stage(3, 1)
    annotate(stage, stage.cluster.masters()[0])
    stage.play((Released(400, 0),))
    assert StepKind.REMOVE_MEMBER in steps(stage)


def test_a_step_that_a_paused_node_holds_causes_no_series_of_backups():
    stage = Stage(3, 1)
    stage.happen([Breaks(0, 1, StepKind.REPLACE_SYSTEM_DISK, Part.ETCD)])
    run_until(stage, "ReplaceSystemDisk")
    before = steps(stage).count("BackUp")
    stage.happen([PausesNode(0, 1, 7200)])
    assert steps(stage).count("BackUp") - before <= 3
