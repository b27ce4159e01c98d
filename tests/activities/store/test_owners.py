"""Ownership in the bucket: only one workflow may manage a cluster."""

import pytest

from activities.backup.backups import Backups
from activities.delete.teardown import BucketObjects, CloudResources
from activities.store.index import Index, Owners
from activities.store.records import read_record
from activities.tasks import OwnershipTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.clients.oss import ObjectContent
from wdrip.errors import InvalidInput, PermanentError, TakenOverError, TemporaryError
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase
from wdrip.store.owners import find_owner


@pytest.fixture
def managed(cloud: MemoryCloud, run: Run, record: ClusterRecord) -> ClusterRecord:
    """The record of a cluster that is managed by the workflow that created it."""
    record = record.model_copy(update={"phase": Phase.RUNNING})
    run(Index(cloud.clients()).claim_name, record)
    return record


def take(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, by: str, take_over: bool = False
) -> ClusterRecord:
    task = OwnershipTask(cluster=record.key, run=by, take_over=take_over)
    found: ClusterRecord = run(Owners(cloud.clients()).take_cluster, task)
    return found


def test_new_owner_gets_the_record_without_worker_nodes(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, machine: MachineRecord
) -> None:
    worker = machine.model_copy(update={"instance_id": "i-w", "role": names.ROLE_WORKER})
    full = managed.model_copy(update={"machines": [machine, worker]})
    cloud.oss.objects[names.cluster_key(managed.name)] = full.model_dump_json(by_alias=True).encode()
    taken = take(cloud, run, full, "run-2")
    assert taken.machines == [machine]
    assert read_record(cloud.clients(), taken.key).machines == full.machines


def test_previous_owner_can_change_nothing_after_a_takeover(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord
) -> None:
    taken = take(cloud, run, managed, "run-2")
    assert (managed.epoch, taken.epoch) == (1, 2)
    assert take(cloud, run, managed, "run-2") == taken, "a repeated attempt takes nothing"

    clients = cloud.clients()
    assert read_record(clients, taken.key) == taken
    with pytest.raises(TakenOverError, match="epoch 2, not 1"):
        read_record(clients, managed.key)
    with pytest.raises(TakenOverError):
        run(Index(clients).save_record, managed)
    run(BucketObjects(clients).remove_record, managed)
    assert read_record(clients, taken.key) == taken


def test_previous_owner_cannot_rewrite_the_entry_of_a_deleted_cluster(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord
) -> None:
    taken = take(cloud, run, managed, "run-2")
    run(BucketObjects(cloud.clients()).remove_record, taken)
    with pytest.raises(TakenOverError):
        run(Index(cloud.clients()).save_record, managed)


def test_delete_removes_the_owner_document_if_there_was_no_takeover(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord
) -> None:
    assert list(cloud.oss.list(names.owners_prefix(managed.uid)))
    run(BucketObjects(cloud.clients()).remove_record, managed)
    assert not list(cloud.oss.list(names.owners_prefix(managed.uid)))


def test_another_installation_needs_take_over(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with pytest.raises(InvalidInput, match=r"UTC: default at temporal\.test:7233"):
        take(cloud, run, managed, "run-2")
    assert read_record(cloud.clients(), managed.key) == managed
    assert take(cloud, run, managed, "run-2", take_over=True).epoch == 2


@pytest.mark.parametrize("again", ["run-2", "run-3"], ids=["retried", "requested-again"])
def test_interrupted_takeover_changes_nothing_and_can_be_repeated(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch, again: str
) -> None:
    """The owner's document is written, the index is not."""

    def unreachable(key: str, _content: bytes) -> str:
        raise TemporaryError(f"no answer for {key}")

    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with monkeypatch.context() as broken:
        broken.setattr(cloud.oss, "put", unreachable)
        with pytest.raises(TemporaryError):
            take(cloud, run, managed, "run-2", take_over=True)
    assert read_record(cloud.clients(), managed.key) == managed, "the owner is unchanged"

    taken = take(cloud, run, managed, again)
    assert read_record(cloud.clients(), taken.key) == taken
    with pytest.raises(TakenOverError):
        read_record(cloud.clients(), managed.key)


def test_takeover_does_not_use_a_cached_entry(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later changes would be lost, e.g. deletion protection."""
    read_record(cloud.clients(), managed.key)
    config = managed.config.model_copy(update={"deletion_protection": True})
    run(Index(cloud.clients()).save_record, managed.model_copy(update={"config": config}))

    def unreachable(key: str, _known: str = "") -> ObjectContent:
        raise TemporaryError(f"no answer for {key}")

    with monkeypatch.context() as broken:
        broken.setattr(cloud.oss, "read", unreachable)
        with pytest.raises(TemporaryError):
            take(cloud, run, managed, "run-2")
    assert take(cloud, run, managed, "run-2").config.deletion_protection


def test_cluster_of_an_older_version_gets_an_owner_that_protects_it(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    for document in list(cloud.oss.list(names.owners_prefix(managed.uid))):
        cloud.oss.delete(document.key)
    for by in ("run-1", "run-2"):
        run(Owners(cloud.clients()).record_owner, OwnershipTask(cluster=managed.key, run=by))
    owner = find_owner(cloud.clients().bucket(managed.provider), managed.uid)
    assert owner is not None and (owner.epoch, owner.run) == (managed.epoch, "run-1")
    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with pytest.raises(InvalidInput, match="another installation"):
        take(cloud, run, managed, "run-3")


def test_only_the_managing_installation_takes_and_removes_backups(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two schedules would remove each other's backups earlier than the policy says."""
    backups, former = Backups(cloud.clients()), cloud.installation()

    def make_request(record: ClusterRecord | None) -> BackupRequest:
        """The request of a schedule written for this record or, for None, by 0.3.0."""
        epoch = record.epoch if record else 0
        return BackupRequest(cluster="c1", reason="on schedule", epoch=epoch, **dict(managed.ref()))

    began = make_request(managed).model_copy(
        update={"epoch": run(backups.find_cluster, make_request(None)).epoch}
    )
    again = take(cloud, run, managed, "run-2")
    for schedule in (None, managed, again):
        assert run(backups.find_cluster, make_request(schedule)).epoch == again.epoch, (
            "managed by the same installation"
        )
    with pytest.raises(TakenOverError):
        run(backups.retain_backups, began.key)

    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    taken = take(cloud, run, managed, "run-3", take_over=True)
    assert run(backups.find_cluster, make_request(taken)).epoch == taken.epoch
    monkeypatch.setattr(cloud, "installation", lambda: former)
    for schedule in (None, managed, again):
        with pytest.raises(InvalidInput, match=r"default at other\.test:7233"):
            run(backups.find_cluster, make_request(schedule))


def test_only_one_of_two_simultaneous_takeovers_succeeds(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = cloud.oss.create

    def too_late(key: str, content: bytes) -> bool:
        create(key, content.replace(b"run-2", b"run-3"))
        return create(key, content)

    monkeypatch.setattr(cloud.oss, "create", too_late)
    with pytest.raises(TemporaryError, match="right now"):
        take(cloud, run, managed, "run-2")


@pytest.mark.parametrize("what", ["machines", "stack", "secrets", "backups"])
def test_previous_owner_cannot_continue_its_delete(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord, what: str
) -> None:
    clients = cloud.clients()
    removal = {
        "machines": CloudResources(clients).delete_machines,
        "stack": CloudResources(clients).delete_stack,
        "secrets": BucketObjects(clients).remove_secrets,
        "backups": Backups(clients).remove_backups,
    }[what]
    taken = take(cloud, run, managed, "run-2")
    with pytest.raises(TakenOverError):
        run(removal, managed)
    run(removal, taken)


def test_late_delete_spares_a_new_cluster_of_the_same_name(
    cloud: MemoryCloud, run: Run, managed: ClusterRecord
) -> None:
    clients = cloud.clients()
    run(BucketObjects(clients).remove_record, take(cloud, run, managed, "run-2"))
    run(Index(clients).claim_name, managed.model_copy(update={"uid": "uid-2"}))
    for key in (names.secrets_key(managed.name), names.backup_index_key(managed.name)):
        cloud.oss.put(key, b"of the new cluster")
    before = dict(cloud.oss.objects)
    for removal in (BucketObjects(clients).remove_secrets, Backups(clients).remove_backups):
        with pytest.raises(PermanentError, match="belongs to another cluster"):
            run(removal, managed)
    assert cloud.oss.objects == before
