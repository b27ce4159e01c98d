"""The commands that set up the first master contain no secrets, and leave none in the bucket."""

from datetime import UTC, datetime, timedelta

import pytest

from activities.backup.backups import Backups
from activities.create.first_master import Bootstrap
from activities.create.secrets import Secrets
from activities.delete.teardown import BucketObjects
from activities.store.index import Index
from activities.store.transit import new_archive_key
from activities.support import clock
from activities.tasks import HandoverTask, NodeTask, SecretsTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud, answer
from tests.world.stocked import PACKAGE, sign
from wdrip import names
from wdrip.errors import PermanentError, TemporaryError, UnreachableError
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.package import AddonEntry, PackageIndex
from wdrip.nodes.launcher import ExitCode


@pytest.fixture
def bootstrap(cloud: MemoryCloud) -> Bootstrap:
    return Bootstrap(cloud.clients())


@pytest.fixture
def task(record: ClusterRecord, machine: MachineRecord) -> NodeTask:
    return NodeTask(record=record, machine=machine)


@pytest.fixture
def handover(cloud: MemoryCloud, run: Run, task: NodeTask) -> HandoverTask:
    """The cluster has its secrets, and the machine has shown its certificate."""
    run(Secrets(cloud.clients()).issue_secrets, SecretsTask(record=task.record, token_reference=None))
    return HandoverTask(record=task.record, machine=task.machine, certificate=cloud.machines.certificate)


def transit(cloud: MemoryCloud) -> list[str]:
    return [key for key in cloud.oss.objects if key.startswith(names.TRANSIT_PREFIX)]


def test_the_machines_certificate_is_read_out_of_its_log(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, task: NodeTask
) -> None:
    cloud.machines.answers = [answer(0, f"made a key\n{cloud.machines.certificate}done")]
    assert run(bootstrap.prepare_identity, task) == cloud.machines.certificate


def test_a_machine_that_shows_no_certificate_is_reported_with_its_log(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, task: NodeTask
) -> None:
    cloud.machines.answers = [answer(0, "openssl: not found")]
    with pytest.raises(PermanentError, match=r"i-1 .*openssl: not found"):
        run(bootstrap.prepare_identity, task)


def test_uploaded_secrets_are_deleted_after_delivery(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, handover: HandoverTask
) -> None:
    run(bootstrap.hand_over_secrets, handover)
    assert any(key.startswith(names.TRANSIT_PREFIX) for key in cloud.oss.deleted)
    assert transit(cloud) == []


@pytest.mark.parametrize(
    ("code", "error"), [(ExitCode.SECRETS_CORRUPTED, PermanentError), (None, TemporaryError)]
)
def test_uploaded_secrets_are_deleted_after_a_failed_delivery(
    code: int | None,
    error: type[Exception],
    cloud: MemoryCloud,
    run: Run,
    bootstrap: Bootstrap,
    handover: HandoverTask,
) -> None:
    cloud.machines.answers = [answer(code, "no", status="Failed")]
    with pytest.raises(error):
        run(bootstrap.hand_over_secrets, handover)
    assert transit(cloud) == []


@pytest.fixture
def abandoned(cloud, run, bootstrap, handover, monkeypatch) -> str:
    """The key of the archive that a worker leaves behind if it is killed during the delivery."""
    run(Index(cloud.clients()).claim_name, handover.record)
    with monkeypatch.context() as patch:
        patch.setattr(cloud.oss, "delete", lambda _key: None)
        run(bootstrap.hand_over_secrets, handover)
    (key,) = transit(cloud)
    return key


def test_abandoned_secrets_are_deleted_with_their_cluster_only(cloud, run, record, abandoned) -> None:
    of_other_cluster = new_archive_key("another")
    cloud.oss.put(of_other_cluster, b"in use")
    run(BucketObjects(cloud.clients()).remove_secrets, record)
    assert transit(cloud) == [of_other_cluster]


@pytest.mark.parametrize("request_name", ["list", "delete"])
def test_the_deletion_of_a_cluster_is_retried_if_its_abandoned_secrets_stay(
    cloud, run, record, abandoned, monkeypatch, request_name
) -> None:
    send = getattr(cloud.oss, request_name)

    def time_out(key):
        if key.startswith(names.TRANSIT_PREFIX):
            raise UnreachableError("OSS timed out")
        return send(key)

    monkeypatch.setattr(cloud.oss, request_name, time_out)
    with pytest.raises(UnreachableError):
        run(BucketObjects(cloud.clients()).remove_secrets, record)
    run(Backups(cloud.clients()).retain_backups, record.key)


def test_retention_deletes_abandoned_secrets_after_a_day(cloud, run, record, abandoned, monkeypatch) -> None:
    upload, protected = f"{names.TRANSIT_PREFIX}token.sealed", f"{names.TRANSIT_PREFIX}!.cms"
    cloud.oss.objects = {protected: b"", **cloud.oss.objects, upload: b"a create may still wait for a worker"}
    cloud.oss.immutable.add(protected)
    run(Backups(cloud.clients()).retain_backups, record.key)
    assert abandoned in transit(cloud)
    monkeypatch.setattr(clock, "now", lambda: datetime.now(UTC) + timedelta(hours=25))
    run(Backups(cloud.clients()).retain_backups, record.key)
    assert transit(cloud) == [protected, upload]


def test_nothing_secret_is_in_the_command(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, handover: HandoverTask
) -> None:
    run(bootstrap.hand_over_secrets, handover)
    ((_, _, content),) = cloud.machines.commands
    assert "PRIVATE KEY" not in content
    assert "100.118.0.1" in content, "the machine fetches over the internal address"


def test_a_machine_gets_the_images_of_the_clusters_add_ons_after_its_software(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, task: NodeTask
) -> None:
    addon = AddonEntry(
        name="a-v1-linux-amd64",
        key="wdrip/packages/a.tar.gz",
        size=1,
        sha256="cd" * 32,
        architecture="amd64",
        version="1",
        image="wdrip.local/a:v1",
    )
    index = PackageIndex(packages=[PACKAGE], addons=[addon])
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = index.model_dump_json().encode()
    cloud.oss.objects[addon.key] = b"archive"
    sign(cloud.provider(""), cloud.oss, PACKAGE, addon)
    record = task.record.model_copy(update={"addon_packages": [addon.name]})
    run(bootstrap.install_package, task.model_copy(update={"record": record}))
    software, image = [content for _, _, content in cloud.machines.commands]
    assert PACKAGE.sha256 in software
    assert addon.sha256 in image
    assert addon.image in image


def test_machine_gets_its_clusters_package_even_after_a_newer_upload(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, task: NodeTask
) -> None:
    """CoreDNS' Deployment names the image that the first package had; a later one may lack it."""
    own = PACKAGE.model_copy(update={"key": "wdrip/packages/first.tar.gz", "sha256": "ef" * 32})
    cloud.oss.objects[own.key] = b"first"
    record = task.record.model_copy(update={"software": own})
    for there, expected in ((True, own), (False, PACKAGE)):
        if not there:
            del cloud.oss.objects[own.key]
        run(bootstrap.install_package, task.model_copy(update={"record": record}))
        assert expected.sha256 in cloud.machines.commands[-1][2]


def test_failed_diagnostics_return_their_error_instead_of_raising(
    cloud: MemoryCloud, run: Run, bootstrap: Bootstrap, task: NodeTask
) -> None:
    cloud.machines.answers = [answer(1, "journalctl: broken")]
    assert "journalctl: broken" in run(bootstrap.collect_diagnostics, task)
