"""The digests that say which machines are outdated."""

from datetime import UTC, datetime

import pytest

from tests.world import planes
from tests.world.stocked import minor_package
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template, Transition
from wdrip.models.cluster import digests
from wdrip.models.cluster.digests import DesiredSpecs, master_digest, worker_digest, worker_tag
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig

NOW = datetime(2026, 3, 1, tzinfo=UTC)
RECORD = planes.record(NOW).with_template(Template(software=minor_package(35)))


def changed(path: str, value: object) -> ClusterRecord:
    document = section = RECORD.config.model_dump(mode="json", by_alias=True)
    *parents, key = path.split(".")
    for parent in parents:
        section = section[parent]
    section[key] = value
    return RECORD.with_template(Template(config=ClusterConfig.model_validate(document)))


def pool(**infra: object) -> NodePoolSpec:
    return NodePoolSpec.read({"infra": {"desiredCapacity": 1, **infra}})


def after_change(template: Template) -> ClusterRecord:
    stage = ChangeStage(kind=StageKind.ROLL_MASTERS, title="", template=template)
    return begin_change(RECORD, Change(id="1", summary="", started=NOW, stages=[stage]))


def test_digests_never_change() -> None:
    """Machines carry them: another value here would outdate every machine when wdrip is upgraded."""
    record = changed("kubernetes.oidc", {"issuerUrl": "https://login.example", "clientId": "a"})
    assert master_digest(record) == "cdb97b244c099a5fb3f1-a02eb6570a-db48290df1-55567f4c5f"
    assert (
        worker_tag(record, pool(cpu=4, memory=8))
        == "12d92ae2cc44136fa355-a02eb6570a-db48290df1-113ebad50e.1699ba3e80"
    )


@pytest.mark.parametrize(
    ("path", "value", "masters", "workers"),
    [
        ("sans", ["api.example.com"], True, False),
        ("iaas.instance", "ecs.c7.xlarge", True, False),
        ("kubernetes.scheduler.extraArgs", {"v": "3"}, True, False),
        ("kubernetes.encryptSecrets", True, True, False),
        ("kubernetes.kubelet", {"containerLogMaxSize": "50Mi"}, True, True),
        ("kubernetes.reserveResources", True, True, True),
        ("kubernetes.reserveResources", False, False, False),
        ("iaas.image", "m-another", True, True),
        ("iaas.disk.size", "80G", True, True),
        ("iaas.disk.size", "40", False, False),
        ("sans", ["192.168.0.1", "192.168.0.1"], False, False),
        ("kubernetes.version", "1.35.0", False, False),
        ("iaas.zones", [], False, False),
        ("runtime.registries", [{"host": "docker.io", "mirrors": ["https://m.example"]}], False, False),
    ],
)
def test_field_outdates_the_machines_that_are_made_from_it(
    path: str, value: object, masters: bool, workers: bool
) -> None:
    specs = DesiredSpecs.of(changed(path, value))
    assert specs.is_master_outdated(master_digest(RECORD)) is masters
    assert specs.is_behind_cluster(worker_tag(RECORD, pool()), pool()) is workers
    assert not specs.is_behind_version(worker_tag(RECORD, pool()))


def test_tag_shows_whether_its_machine_reserves_resources() -> None:
    record = after_change(Template(config=changed("kubernetes.reserveResources", True).config))
    old = ["", master_digest(RECORD), worker_tag(RECORD, pool())]
    new = [master_digest(record), worker_tag(record, pool())]
    new += [digests.tag_with_new_disk(record, tag, master=False) for tag in old]
    assert not any(digests.reserves_resources(record, tag) for tag in old)
    assert all(digests.reserves_resources(RECORD, tag) for tag in new)
    assert not digests.made_from(record, master_digest(RECORD)).config.kubernetes.reserve_resources


def test_transition_outdates_only_masters() -> None:
    record = RECORD.with_template(Template(transition=Transition(reads_encrypted=True)))
    assert master_digest(record) != master_digest(RECORD)
    assert worker_digest(record) == worker_digest(RECORD)


def test_pool_with_its_own_image_does_not_follow_the_clusters() -> None:
    own = pool(imageId="m-own")
    assert not DesiredSpecs.of(changed("iaas.image", "m-another")).is_behind_cluster(
        worker_tag(RECORD, own), own
    )


def test_record_that_names_no_package_has_the_digests_of_its_versions() -> None:
    assert DesiredSpecs.of(RECORD.model_copy(update={"software": None})) == DesiredSpecs.of(RECORD)


def test_machines_without_a_tag_are_outdated_only_by_a_change() -> None:
    before = DesiredSpecs.of(RECORD)
    assert (before.is_master_outdated(""), before.is_behind_version("")) == (False, False)
    during = DesiredSpecs.of(
        after_change(Template(software=minor_package(36), worker_software=minor_package(35)))
    )
    assert (during.is_master_outdated(""), during.is_behind_version("")) == (True, False)


def test_new_disk_brings_new_software_but_not_a_new_instance_type() -> None:
    assert digests.tag_with_new_disk(RECORD, "", master=True) == ""
    upgraded = after_change(Template(software=minor_package(36)))
    assert digests.tag_with_new_disk(upgraded, "", master=True) == master_digest(upgraded)
    old = worker_tag(RECORD, pool(cpu=4))
    assert digests.tag_with_new_disk(upgraded, old, master=False) == worker_tag(upgraded, pool(cpu=4))
    larger = after_change(Template(config=changed("iaas.instance", "ecs.c7.xlarge").config))
    assert DesiredSpecs.of(larger).is_master_outdated(digests.tag_with_new_disk(larger, "", master=True))


def test_tag_names_the_package_that_a_master_has() -> None:
    record = after_change(Template(software=minor_package(36)))
    for tag, minor in (("", 35), (master_digest(record), 36)):
        assert digests.made_from(record, tag).software == minor_package(minor)
        runs = [digests.runs_package(record, tag, "master", minor_package(other)) for other in (35, 36)]
        assert runs == [minor == 35, minor == 36]
