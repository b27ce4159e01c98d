"""A Node that is Ready but rejects pods for 30 minutes is reported, and left alone."""

import pytest

from tests.world.adversarial.history import POOL, Workers
from tests.world.adversarial.neighbours.history import ListFails, SharedStage, TaintStays
from tests.world.adversarial.neighbours.refusals import CILIUM
from tests.world.adversarial.reports import MINUTE, exit_code, notifications


def press(stage, hosts, kind="DiskPressure"):
    """Put only these machines under pressure."""
    names = {host.node_name for host in hosts}
    for name, node in stage.cluster.nodes.items():
        node.pressure = (node.pressure or {kind: stage.cluster.now()}) if name in names else {}


@pytest.mark.parametrize(
    ("kind", "remedy"),
    [
        ("DiskPressure", "free disk space"),
        ("MemoryPressure", "memory requests"),
        ("PIDPressure", "too many processes"),
        ("NetworkUnavailable", "network plugin"),
    ],
)
def test_lasting_pressure_is_reported_until_the_last_node_recovers_and_causes_no_step(kind, remedy):
    with SharedStage(1, 1) as stage:
        press(stage, stage.cluster.hosts.values(), kind)
        stage.run(29 * MINUTE)
        assert (exit_code(stage), notifications(stage)) == (0, [])

        stage.run(MINUTE)
        press(stage, stage.cluster.masters())
        stage.run(MINUTE)
        (text,) = notifications(stage)
        assert (exit_code(stage), kind in text, remedy in text) == (1, True, True)
        assert "does not heal" in text

        press(stage, [])
        stage.run(MINUTE)
        assert (exit_code(stage), len(notifications(stage)), stage.loop.judge.log) == (0, 2, [])


def test_brief_pressure_on_one_node_after_another_is_not_reported():
    with SharedStage(1, 2) as stage:
        for host in stage.cluster.hosts.values():
            press(stage, [host])
            stage.run(15 * MINUTE)
        assert (exit_code(stage), notifications(stage)) == (0, [])


def test_pressure_on_a_paused_node_is_not_reported():
    with SharedStage(1, 1) as stage:
        (host,) = stage.cluster.workers(POOL)
        press(stage, [host])
        stage.cluster.nodes[host.node_name].paused = True
        stage.run(40 * MINUTE)
        assert not notifications(stage)


def test_a_pool_grows_under_pressure_and_neither_that_nor_a_failing_list_ends_the_report():
    with SharedStage(1, 1) as stage:
        press(stage, stage.cluster.workers(POOL))
        stage.run(32 * MINUTE)
        stage.happen([Workers(0, 2), ListFails(600, "nodes")])
        stage.run(MINUTE)
        stage.send_neighbours_away()
        stage.run(MINUTE)
        assert (len(stage.sound(POOL)), exit_code(stage), len(notifications(stage))) == (2, 1, 1)


def test_a_startup_taint_that_stays_on_a_node_of_a_fixed_pool_is_reported():
    with SharedStage(1, 0) as stage:
        stage.happen([TaintStays(0, CILIUM), Workers(0, 1)])
        stage.run(40 * MINUTE)
        (text,) = notifications(stage)
        assert (exit_code(stage), CILIUM.key in text, "repair the controller" in text) == (1, True, True)


@pytest.mark.parametrize(("clock", "condition"), [(10, 10), (0, 20), (0, 35), (0, 480)])
def test_pressure_is_reported_in_time_whatever_the_nodes_clock(clock, condition):
    with SharedStage(1, 1) as stage:
        (host,) = stage.cluster.workers(POOL)
        host.ahead = clock * MINUTE
        since = stage.cluster.now() + condition * MINUTE
        stage.cluster.nodes[host.node_name].pressure = {"DiskPressure": since}
        stage.run(33 * MINUTE)
        assert exit_code(stage) == 1
        stage.run(10 * MINUTE)
        assert exit_code(stage) == 1
