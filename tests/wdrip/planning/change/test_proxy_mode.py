"""The plan of a change of `network.mode`, and the order of the Nodes' turns."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.change.clusters import (
    NOW,
    V36,
    apply,
    carry_out,
    cluster,
    file,
    kinds,
    package,
    upgrade,
)
from tests.world.planes import marked
from tests.world.planned import PlannedCluster
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.change.plan import ChangeRequest
from wdrip.models.change.transitions import apply_step, begin_change, finish_stage, stop_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.cluster.digests import master_digest, worker_digest
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.plan import plan_request
from wdrip.planning.change.proxy_mode import count_turns_left
from wdrip.planning.change.sequencer import plan_stage
from wdrip.planning.create.proxy_modes import describe_deprecation, why_version_lacks
from wdrip.planning.facts.control_plane import ControlPlane

NFTABLES = {"network.mode": "nftables"}


class Switching:
    """A master and two worker nodes, whose change to nftables has begun."""

    def __init__(self):
        self.world = PlannedCluster.of(1)
        self.world.start_workers("p", 2)
        plan = apply(cluster(), NFTABLES)
        change = Change(id="a", summary=plan.summary, started=self.world.now(), stages=plan.stages)
        self.record = begin_change(cluster(), change)
        self.master = self.world.masters()[0].node_name
        self.workers = sorted(self.world.nodes.keys() - {self.master})
        self.turns = []

    def plane(self):
        observation = self.world.observed(self.record, self.world.memory).observation
        return ControlPlane(observation, self.world.memory, self.record.config, self.record)

    def step(self, failure=""):
        """Carry out the next decision, and return it."""
        self.world.advance(timedelta(seconds=1))
        decision, at = plan_stage(self.plane(), {}), self.world.now()
        if not isinstance(decision, Act):
            return decision
        if name := decision.target.node_name:
            self.turns.append(name)
            self.world.nodes[name].proxy_turn = (
                names.PROXY_TURN_BEGUN if failure else self.record.change.position
            )
            outcome = Outcome.FAILED if failure else Outcome.DONE
            attempt = Attempt(
                subject="",
                step=decision.step,
                started=at,
                finished=at,
                outcome=outcome,
                detail=failure,
                cause=Cause.from_error(PermanentError(failure)) if failure else Cause(),
            )
            self.world.memory = self.world.memory.record(attempt)
        self.record = apply_step(self.record, decision, at)
        return decision

    def run(self):
        """Return the first decision that is no step."""
        while isinstance(decision := self.step(), Act):
            assert len(self.turns) < 20
        return decision

    def host(self, name):
        return next(host for host in self.world.hosts.values() if host.node_name == name)

    def stop(self):
        self.record = stop_change(self.record, "asked", self.world.now())


@pytest.mark.parametrize(
    ("mode", "version", "warns"),
    [("ipvs", "v1.34.4", False), ("ipvs", "1.35.0", True), ("iptables", "1.37.3", False)],
)
def test_ipvs_is_deprecated_since_1_35(mode, version, warns):
    assert bool(describe_deprecation(mode, version)) == warns


def test_plan_replaces_no_machine_and_warns_of_resets():
    plan = apply(cluster(), NFTABLES)
    assert kinds(plan) == "SwitchProxyMode SettleProxyMode" and plan.config is None
    assert "may be reset" in plan.notes[0] and "NodePorts" in plan.notes[1]
    done = carry_out(cluster(), plan)
    assert (done.switched_proxy_mode, done.has_unsettled_proxy) == ("nftables", False)
    assert (master_digest(done), worker_digest(done)) == (master_digest(cluster()), worker_digest(cluster()))
    assert apply(done, NFTABLES).is_empty


def test_mode_survives_a_failed_rollout_in_the_same_change():
    plan = apply(cluster(), {**NFTABLES, "iaas.instance": "ecs.g7.xlarge"})
    record = begin_change(cluster(), Change(id="a", summary="", started=NOW, stages=plan.stages))
    while record.stage_kind is not StageKind.ROLL_MASTERS:
        record = finish_stage(record, NOW)
    assert stop_change(record, "failed", NOW, record.change.previous).switched_proxy_mode == "nftables"


def test_mode_that_the_version_lacks_is_rejected():
    old = package("1.32.9", "3.6.17")
    request = ChangeRequest(config=file({**NFTABLES, "kubernetes.version": "1.32.9"}))
    with pytest.raises(InvalidInput, match=r"needs Kubernetes 1\.33, and the cluster runs 1\.32\.9"):
        plan_request(cluster(old), request, [old], "nearest")
    with pytest.raises(InvalidInput, match=r"runs 1\.32\.9"):
        apply(cluster(V36).model_copy(update={"worker_software": old}), NFTABLES)
    assert why_version_lacks("ipvs", "1.40.0") and not why_version_lacks("ipvs", "1.39.0")


def test_mode_cannot_change_together_with_the_version():
    with pytest.raises(InvalidInput, match="separately"):
        apply(cluster(), {**NFTABLES, "kubernetes.version": "1.37.3", "etcd.version": "v3.7.4"})


def test_every_later_change_first_completes_a_switch_that_was_left_unsettled():
    stopped = carry_out(cluster(), apply(cluster(), NFTABLES), stop_at=StageKind.SETTLE_PROXY_MODE)
    assert kinds(apply(stopped, NFTABLES)) == "SettleProxyMode"
    assert kinds(upgrade(stopped, "1.37.3")).startswith("Rehearse SettleProxyMode BackUp")
    assert kinds(apply(stopped)) == "SwitchProxyMode SettleProxyMode"


def test_change_that_stops_before_the_switch_leaves_nothing_to_complete():

    first = ChangeStage(kind=StageKind.UPDATE_STACK, title="Update the stack")
    stages = [first, *apply(cluster(), NFTABLES).stages]
    begun = begin_change(cluster(), Change(id="a", summary="", started=NOW, stages=stages))
    stopped = stop_change(begun, "failed", NOW)
    assert apply(stopped).is_empty
    assert finish_stage(begun, NOW).has_unsettled_proxy


def test_worker_nodes_come_first_in_both_stages_and_each_turn_is_progress():
    switching, left = Switching(), []
    while switching.record.change.is_active:
        left.append(count_turns_left(switching.plane()))
        switching.step()
    assert switching.turns == [*switching.workers, switching.master] * 2
    assert left == [6, 5, 4, 3, 3, 2, 1, 0]


def test_record_gets_the_mode_only_when_every_node_runs_it():
    switching = Switching()
    for _ in range(3):
        switching.step()
        assert switching.record.config.network.mode == "ipvs"
    assert switching.step().step is StepKind.FINISH_STAGE
    assert switching.record.switched_proxy_mode == "nftables"


def test_stage_waits_for_unready_and_paused_nodes_after_the_others():
    switching = Switching()
    unready, paused = switching.host(switching.workers[0]), switching.world.nodes[switching.workers[1]]
    unready.status, paused.paused = "Stopped", True
    assert f"{switching.workers[0]} must become Ready" in switching.run().message
    assert switching.turns == [switching.master]
    unready.status = "Running"
    assert switching.run().reason_code == Reason.NODE_PAUSED
    paused.paused = False
    switching.run()
    assert switching.record.change.phase is ChangePhase.DONE


def test_stage_does_not_wait_for_a_broken_machine_that_is_held():
    switching = Switching()
    held = switching.host(switching.workers[0])
    held.status = "Stopped"
    switching.world.memory = marked(switching.world.memory, held=[held.id])
    switching.run()
    assert switching.record.change.phase is ChangePhase.DONE and switching.workers[0] not in switching.turns


def test_node_that_registers_anew_gets_its_turn_even_in_the_second_stage():
    switching = Switching()
    for _ in range(6):
        switching.step()
    switching.world.nodes[switching.workers[0]].proxy_turn = ""
    switching.run()
    assert switching.turns[5:] == [switching.workers[0], switching.master]


def test_three_failed_turns_roll_back_only_the_nodes_whose_turn_has_begun():
    switching = Switching()
    switching.step()
    for _ in range(3):
        switching.step("it broke")
    assert switching.step().step is StepKind.STOP_CHANGE
    switching.turns.clear()
    switching.run()
    record = switching.record
    assert switching.turns == switching.workers[::-1]
    assert (record.change.phase, record.config.network.mode) == (ChangePhase.STOPPED, "ipvs")
    assert "it broke" in record.change.message and apply(record).is_empty


def test_turn_that_a_webhook_refuses_is_retried():
    switching = Switching()
    for _ in range(5):
        refused = switching.step('admission webhook "policy.example.com" denied the request: no')
    assert refused.step is StepKind.RUN_STAGE
    # The refusals have used up none of the three tries.
    steps = [switching.step("it broke").step for _ in range(4)]
    assert steps == [*[StepKind.RUN_STAGE] * 3, StepKind.STOP_CHANGE]


@pytest.mark.parametrize("obstacle", ["unready", "failing"])
def test_rollback_that_cannot_finish_leaves_the_rest_to_the_next_change(obstacle):
    switching = Switching()
    switching.step()
    switching.stop()
    switching.host(switching.workers[0]).status = "Stopped" if obstacle == "unready" else "Running"
    for _ in range(4):
        assert not isinstance(switching.step("it broke"), Wait)
    assert switching.record.change.phase is ChangePhase.STOPPED
    assert len(switching.turns) == (1 if obstacle == "unready" else 4)
    assert "the next change completes the rollback" in switching.record.change.message
    assert kinds(apply(switching.record)) == "SettleProxyMode"
