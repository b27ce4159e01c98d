"""A new version of the pod network service reaches a machine when it is replaced, and is no reason to."""

from datetime import UTC, datetime

from tests.world import planes
from tests.world.stocked import minor_package
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import DesiredSpecs, master_digest, worker_tag
from wdrip.nodes import launcher
from wdrip.nodes.operations import configure_pod_network


def test_another_version_of_the_service_makes_no_machine_outdated(monkeypatch):
    record = planes.record(datetime(2026, 3, 1, tzinfo=UTC))
    record = record.with_template(Template(software=minor_package(35)))
    pool = NodePoolSpec.read({"infra": {"desiredCapacity": 1}})
    master, worker = master_digest(record), worker_tag(record, pool)
    installed = configure_pod_network("node", "172.16.0.0/16")
    read = launcher._read_resource
    monkeypatch.setattr(launcher, "_read_resource", lambda folder, name: f"{read(folder, name)}true\n")
    assert configure_pod_network("node", "172.16.0.0/16").digest != installed.digest
    assert not DesiredSpecs.of(record).is_master_outdated(master)
    assert not DesiredSpecs.of(record).is_behind_cluster(worker, pool)
    assert worker_tag(record, pool) == worker
