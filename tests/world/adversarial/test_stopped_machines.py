"""What wdrip concludes from the start of a stopped machine."""

from tests.world.adversarial.changes import Applies, ChangeWorld
from tests.world.adversarial.history import POOL, NoStock, Stage, Stops, Worker
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.reports import run
from wdrip.models.reconcile.step_kind import StepKind


def test_a_start_that_worked_despite_its_error_does_not_hasten_the_verdict_of_a_lost_quorum():
    Stage(1, 0).play((Stops(0, 0), Worker(0, Mishap.BREAKS), Stops(60, 0), NoStock(0, 2500)))


def test_a_worker_that_a_user_has_started_is_started_when_it_stops_again():
    stage = Stage(1, 3)
    stage.loop.turn()
    host = stage.cluster.workers(POOL)[0]
    stage.cluster.in_stock = False
    Stops(0, 1).happen(stage)
    while sum("StartMachine" in line for line in stage.loop.judge.log) < 3:
        stage.loop.turn()
    stage.cluster.in_stock, host.status = True, "Running"
    run(stage, 5)
    Stops(0, 1).happen(stage)
    run(stage, 10)
    assert (host.id in stage.cluster.hosts, host.status) == (True, "Running")


def test_a_new_master_that_is_started_before_its_join_must_still_pass_that_join():
    ChangeWorld(1, 0).play([Applies(0, 0, StepKind.JOIN_CONTROL_PLANE), Stops(400, 1)])
