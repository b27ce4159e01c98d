"""A webhook refuses a pool's requests: it is named, no machine is wasted, and the pool recovers."""

from datetime import timedelta

import pytest

from tests.activities.pools.reconciling import DENIED
from wdrip.clients.errors import ForbiddenError
from wdrip.errors import TemporaryError
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind

DOWN = 'InternalError failed calling webhook "guard.example.com": connection refused'


@pytest.fixture(params=[ForbiddenError(DENIED), TemporaryError(DOWN)], ids=["denies", "is down"])
def refuse(request, loop):
    """Makes a method of the API fail, for the calls that `only` accepts; returns what ends that."""

    def refuse(method, only=lambda *_: True):
        allowed = getattr(loop.cloud.api, method)

        def refused(*arguments):
            if only(*arguments):
                raise request.param
            return allowed(*arguments)

        setattr(loop.cloud.api, method, refused)
        return lambda: delattr(loop.cloud.api, method)

    return refuse


def assert_named(wait):
    assert wait.reason_code == "RequestRefused"
    assert 'webhook "guard.example.com"' in wait.reason
    assert "`kubectl get validatingwebhookconfigurations" in wait.reason


def test_refused_joins_are_retried_without_launching_other_machines(loop):
    loop.apply(12)
    loop.join_failure = DENIED
    loop.run(40)
    assert_named(loop.run(1))
    assert len(loop.joined) == len(loop.machines()) == 10
    assert loop.count(StepKind.GROW_POOLS) <= 5

    loop.join_failure = ""
    assert loop.run(18) == Settled()
    assert len(loop.joined) == len(loop.workers()) == 12


def test_join_that_fails_as_a_side_effect_of_a_refusal_launches_no_machine(loop):
    loop.apply(1)
    loop.join_failure = DENIED
    loop.run(1)
    loop.join_failure = "the node has no podCIDR"
    assert_named(loop.run(12))
    assert len(loop.joined) == 1

    loop.now += timedelta(hours=6)
    loop.join_failure = ""
    loop.run(2)
    assert (loop.machines(), len(loop.workers())) == ({"i-2"}, 1)


def test_join_is_completed_for_a_kubelet_that_has_registered_by_itself(loop):
    loop.apply(1)
    loop.join_failure = DENIED
    loop.run(1)
    loop.join_failure = ""
    without_network = {"status": "False", "lastTransitionTime": loop.now.isoformat()}
    loop.register("i-1")["status"]["conditions"][0] |= without_network
    assert loop.run(4) == Settled()
    assert loop.joined == {"i-1"}


def test_autoscaler_adds_no_machine_while_joins_are_refused(loop):
    loop.apply(0, autoscaling={"min": 0, "max": 10})
    loop.join_failure = DENIED
    loop.add_pods("a")
    loop.run(3)
    loop.add_pods("b")
    loop.run(20)
    assert (len(loop.joined), loop.number()) == (1, 1)
    assert "guard.example.com" in loop.conditions()["PodsUnplaced"]

    # The kubelet registers by itself.
    loop.join_failure = ""
    loop.register(*loop.joined)
    loop.run(2)
    assert (len(loop.joined), loop.pending()) == (2, [])


def test_refused_size_write_launches_nothing_and_delays_no_other_pool(loop, refuse):
    allow = refuse("set_desired_capacity")
    loop.apply(0, autoscaling={"min": 1, "max": 10})
    loop.apply(2, "q")
    assert_named(loop.run(20))
    assert (len(loop.machines("p")), len(loop.machines("q"))) == (0, 2)
    assert loop.count(StepKind.SET_DESIRED) <= 5

    allow()
    assert loop.run(12) == Settled()
    assert len(loop.machines("p")) == 1


def test_refused_size_write_stops_a_scale_down_before_any_drain(loop, refuse):
    loop.apply(2, autoscaling={"min": 0, "max": 10})
    allow = refuse("set_desired_capacity")
    assert_named(loop.run(20))
    assert len(loop.machines()) == 2
    assert not [change for change in loop.cloud.api.changes if change[0] == "unschedulable"]

    allow()
    loop.run(12)
    assert loop.machines() == set()


def test_refused_cordon_is_retried_within_minutes(loop, refuse):
    loop.apply(3)
    loop.run(1)
    allow = refuse("set_unschedulable")
    loop.apply(2)
    assert_named(loop.run(30))
    assert len(loop.machines()) == 3
    assert loop.count(StepKind.SHRINK_POOL) <= 6

    allow()
    assert loop.run(12) == Settled()
    assert len(loop.machines()) == 2


def test_refused_uncordon_does_not_block_growth(loop, refuse):
    loop.apply(1)
    loop.run(1)
    loop.cloud.api.set_unschedulable(loop.workers()[0]["metadata"]["name"], True)
    refuse("set_unschedulable")
    loop.apply(2)
    loop.run(2)
    assert (loop.count(StepKind.UNCORDON), len(loop.machines())) == (1, 2)


def test_machine_counts_as_removed_when_only_the_deletion_of_its_node_is_refused(loop, refuse):
    loop.apply(1)
    loop.run(1)
    refuse("delete_node")
    loop.apply(0)
    loop.run(1)
    assert loop.machines() == set()
    assert (loop.memory.attempts[-1].step, loop.memory.attempts[-1].outcome) == (
        StepKind.SHRINK_POOL,
        Outcome.DONE,
    )


def test_finalizer_that_cannot_be_removed_delays_no_other_pool(loop, refuse):
    loop.apply(0)
    loop.cloud.api.pools["p"]["metadata"]["finalizers"] = [POOL_FINALIZER]
    loop.cloud.api.delete_node_pool("p")
    allow = refuse("set_finalizers")
    loop.apply(1, "q")
    assert_named(loop.run(5))
    assert len(loop.machines("q")) == 1

    allow()
    loop.run(6)
    assert list(loop.cloud.api.pools) == ["q"]


@pytest.mark.parametrize("unreadable", ["list_pods", "list_budgets"])
def test_pools_grow_but_do_not_shrink_while_the_workload_is_unreadable(loop, unreadable):
    def fails(*_arguments, **_options):
        raise TemporaryError("InternalError: cannot decode the object")

    loop.apply(2, autoscaling={"min": 0, "max": 10})
    loop.apply(2, "q")
    loop.run(1)
    setattr(loop.cloud.api, unreadable, fails)
    loop.apply(1, "q")
    loop.apply(1, "r")
    loop.run(15)
    assert [len(loop.machines(name)) for name in "pqr"] == [2, 2, 1]
    assert "cannot decode the object" in loop.status("q").message

    delattr(loop.cloud.api, unreadable)
    loop.run(13)
    assert [len(loop.machines(name)) for name in "pqr"] == [0, 1, 1]


def test_autoscaler_needs_no_budgets_to_grow(loop):
    def fails():
        raise TemporaryError("InternalError: cannot decode the object")

    loop.cloud.api.list_budgets = fails
    loop.apply(0, autoscaling={"min": 0, "max": 10})
    loop.add_pods("web")
    loop.run(3)
    assert (len(loop.machines()), loop.pending()) == (1, [])
