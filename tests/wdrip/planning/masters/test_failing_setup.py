"""A failing set-up stops a scale-up, but neither a recovery nor the replacement of a broken master."""

from dataclasses import replace
from datetime import timedelta

import pytest

from tests.wdrip.planning.healing_helpers import assert_converges
from tests.world import planned
from tests.world.planes import plane
from wdrip.models.api.conditions import Reason
from wdrip.models.config.node_setup import NodeSetup, Setup
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.steps import make_failed_attempts


@pytest.fixture(params=[StepKind.JOIN_ETCD, StepKind.JOIN_CONTROL_PLANE])
def start(request, monkeypatch):
    """Return a function that starts a cluster whose set-up fails in one step, unless it is optional."""

    def with_setup(*inputs):
        found, setup = plane(*inputs), NodeSetup(all=Setup(revision="r1"))
        return replace(found, config=found.config.model_copy(update={"node_setup": setup}))

    class Cluster(planned.PlannedCluster):
        def _effect(self, act, started):
            if act.step is not request.param:
                return super()._effect(act, started)
            optional = act.target.optional_setup
            joined = act.model_copy(
                update={"target": act.target.model_copy(update={"instance_ids": optional})}
            )
            failed = make_failed_attempts(act, started, self.now(), "a command failed")
            failed = [one.model_copy(update={"cause": Cause(setup=True)}) for one in failed]
            done = super()._effect(joined, started) if optional else ()
            return (*done, *(one for one in failed if one.subject not in optional))

    monkeypatch.setattr(planned, "plane", with_setup)
    return Cluster.of


def test_scale_up_stops_and_does_not_delay_the_replacement_of_a_lost_master(start):
    cluster = start(3)
    assert_converges(cluster)
    cluster.scale(5)
    for _ in range(200):
        if getattr(cluster.decide(), "reason_code", "") == Reason.JOIN_FAILED:
            break
        cluster.turn()
    assert cluster.decide().reason_code == Reason.JOIN_FAILED
    assert len(cluster.masters()) == len(cluster.backends) == 3

    old, until = set(cluster.backends), cluster.now() + timedelta(minutes=15)
    cluster.lose(cluster.masters()[0].id)
    while cluster.now() < until:
        cluster.turn()
    assert len(set(cluster.backends) - old) == 1


def test_masters_return_after_a_recovery_has_reset_the_memory(start):
    assert_converges(start(1, 3))


@pytest.mark.parametrize("remedy", [StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE])
def test_broken_master_is_healed(start, remedy):
    cluster = start(3)
    cluster.masters()[2].fault = remedy
    cluster.advance(timedelta(minutes=1))
    assert_converges(cluster)
    assert remedy in cluster.steps()
