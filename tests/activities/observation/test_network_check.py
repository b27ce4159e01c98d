"""The first worker node checks the pod network across Nodes."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from tests.activities.observation.observed_cluster import cloud, observe_once, record
from tests.activities.scripted import node_item
from tests.activities.step_helpers import tags
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.reconcile.memory import Memory
from wdrip.nodes.launcher import render_standalone
from wdrip.nodes.network_probe import PROBE_POD_NETWORK
from wdrip.planning.facts.known_machines import retain_workers
from wdrip.planning.facts.network_check import VXLAN_PORT, is_probing, report_blocked_network
from wdrip.planning.facts.symptoms import refresh_memory

__all__ = ["cloud", "record"]


class Cluster:
    """Two masters and the new worker nodes i-w1 and i-w2."""

    def __init__(self, cloud, run, record):
        self.cloud, self.run, self.record = cloud, run, record
        self.now, self.memory, self.nodes = datetime.now(UTC), Memory(), {}
        for name in ("i-w1", "i-w2"):
            machine = cloud.machines.add(name, tags(record), names.ROLE_WORKER, "p")
            cloud.machines.machines[name] = replace(machine, created=self.now)
            node = names.node_name(machine.private_ip, name)
            self.nodes[name] = cloud.api.node_items[node] = node_item(node)

    def observe(self, *verdicts, minutes=3):
        """Observe once for each verdict on the second master. Return whether each led to a report."""
        reported = []
        for verdict in verdicts:
            output = f"wdrip-peer 192.168.0.1 reached\nwdrip-peer 192.168.0.2 {verdict}\n"
            self.cloud.machines.outputs[PROBE_POD_NETWORK] = output
            self.now += timedelta(minutes=minutes)
            seen = observe_once(self.cloud, self.run, self.record, self.memory).observation
            # Only what is stored reaches the next pass, which another process may run.
            self.memory = Memory.model_validate_json(refresh_memory(self.memory, seen).model_dump_json())
            reported.append(bool(report_blocked_network(self.memory.network_check)))
        return reported

    def block(self):
        assert self.observe("", "blocked", "blocked", minutes=0.2) == [False, False, True]

    @property
    def probes(self):
        return [machine for machine, name, _ in self.cloud.machines.commands if name == PROBE_POD_NETWORK]


@pytest.fixture
def cluster(cloud, run, record, monkeypatch):
    cluster = Cluster(cloud, run, record)
    monkeypatch.setattr("activities.support.clock.now", lambda: cluster.now)
    return cluster


def test_a_working_network_costs_one_command(cluster):
    assert not any(cluster.observe("", "reached", "blocked", "blocked"))
    assert cluster.probes == ["i-w1"]
    assert not is_probing(cluster.memory.network_check)


def test_a_report_lasts_until_a_probe_succeeds(cluster):
    cluster.block()
    assert all(cluster.observe("blocked", "blocked", minutes=0.5))
    assert len(cluster.probes) == 2
    assert cluster.observe("", "unknown", "blocked", "reached", minutes=600) == [True, True, True, False]


def test_single_failures_are_not_reported(cluster):
    assert not any(cluster.observe("", "blocked", "unknown", "blocked", "reached"))


def test_a_report_survives_an_outage_and_a_recovery_in_place(cluster, cloud):
    cluster.block()
    cloud.api.down = 99
    assert cluster.observe("") == [True]
    assert report_blocked_network(retain_workers(cluster.memory).network_check)


def test_another_worker_node_takes_over_and_the_report_ends_with_the_last(cluster, cloud):
    cluster.block()
    del cloud.machines.machines["i-w1"]
    assert cluster.observe("", minutes=600) == [True]
    assert cluster.probes[-1] == "i-w2"
    cluster.observe("blocked", minutes=0.5)
    del cloud.machines.machines["i-w2"]
    for node in cluster.nodes.values():
        del cloud.api.node_items[node["metadata"]["name"]]
    assert cluster.observe("", minutes=600) == [False]


@pytest.mark.parametrize("fault", ["hung", "failing", "refused"])
def test_probes_without_a_result_report_nothing_and_stop(cluster, cloud, monkeypatch, fault):
    if fault == "refused":
        monkeypatch.setattr(cloud.machines, "run_command", Mock(side_effect=PermanentError("forbidden")))
    else:
        monkeypatch.setattr(cloud.machines, fault, {"i-w1", PROBE_POD_NETWORK})
    began = cluster.now
    assert not any(cluster.observe(*["blocked"] * 5, minutes=19))
    assert cluster.memory.network_check.requested - began == timedelta(minutes=57)
    assert not is_probing(cluster.memory.network_check)


def test_old_worker_nodes_are_left_alone(cluster):
    cluster.observe("", minutes=61)
    assert not cluster.probes
    assert cluster.memory.network_check is None


def test_paused_and_unready_nodes_do_not_probe(cluster):
    cluster.nodes["i-w1"]["metadata"]["annotations"] = {names.ANNOTATION_PAUSED: "true"}
    cluster.nodes["i-w2"]["status"]["conditions"][0]["status"] = "False"
    cluster.observe("")
    assert not cluster.probes


def test_the_users_own_network_is_not_checked(cluster, record):
    network = record.config.network.model_copy(update={"plugin": "none"})
    config = record.config.model_copy(update={"network": network})
    cluster.record = record.model_copy(update={"config": config})
    cluster.observe("")
    assert not cluster.probes


def test_the_reported_port_is_that_of_the_service():
    assert f"\nPORT={VXLAN_PORT} " in render_standalone("pod-network")
