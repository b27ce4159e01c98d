"""Ownership in the bucket: of all workflows that would keep a cluster, one may."""

import pytest

from activities.backup.backups import Backups
from activities.delete.bucket import BucketObjects
from activities.delete.resources import CloudResources
from activities.store.index import Index
from activities.store.owners import Owners
from activities.store.records import read_record
from activities.tasks import OwnershipTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.clients.oss import ObjectContent
from wdrip.clients.owners import find_owner
from wdrip.errors import InvalidInput, PermanentError, TakenOverError, TemporaryError
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase


@pytest.fixture
def kept(cloud: MemoryCloud, run: Run, record: ClusterRecord) -> ClusterRecord:
    """The entry of a cluster that its create's workflow keeps."""
    record = record.model_copy(update={"phase": Phase.RUNNING})
    run(Index(cloud.clients()).claim_name, record)
    return record


def take(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, by: str, take_over: bool = False
) -> ClusterRecord:
    task = OwnershipTask(cluster=record.key, run=by, take_over=take_over)
    found: ClusterRecord = run(Owners(cloud.clients()).take_cluster, task)
    return found


def test_the_workflow_that_takes_a_cluster_gets_no_workers(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, machine: MachineRecord
) -> None:
    worker = machine.model_copy(update={"instance_id": "i-w", "role": names.ROLE_WORKER})
    full = kept.model_copy(update={"machines": [machine, worker]})
    cloud.oss.objects[names.cluster_key(kept.name)] = full.model_dump_json(by_alias=True).encode()
    taken = take(cloud, run, full, "run-2")
    assert taken.machines == [machine]
    assert read_record(cloud.clients(), taken.key).machines == full.machines


def test_whoever_takes_a_cluster_keeps_it_and_the_former_owner_changes_nothing(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord
) -> None:
    taken = take(cloud, run, kept, "run-2")
    assert (kept.epoch, taken.epoch) == (1, 2)
    assert take(cloud, run, kept, "run-2") == taken, "a repeated attempt takes nothing"

    clients = cloud.clients()
    assert read_record(clients, taken.key) == taken
    with pytest.raises(TakenOverError, match=r"another workflow keeps c1 now \(epoch 2, not 1\)"):
        read_record(clients, kept.key)
    with pytest.raises(TakenOverError):
        run(Index(clients).save_record, kept)
    run(BucketObjects(clients).remove_record, kept)
    assert read_record(clients, taken.key) == taken


def test_a_deleted_cluster_is_not_listed_again_by_a_former_owner(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord
) -> None:
    taken = take(cloud, run, kept, "run-2")
    run(BucketObjects(cloud.clients()).remove_record, taken)
    with pytest.raises(TakenOverError):
        run(Index(cloud.clients()).save_record, kept)


def test_without_a_takeover_nothing_of_a_deleted_cluster_s_owner_stays(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord
) -> None:
    assert list(cloud.oss.list(names.owners_prefix(kept.uid)))
    run(BucketObjects(cloud.clients()).remove_record, kept)
    assert not list(cloud.oss.list(names.owners_prefix(kept.uid)))


def test_another_installation_has_to_say_that_it_takes_over(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with pytest.raises(InvalidInput, match=r"since .* UTC: default at temporal\.test:7233"):
        take(cloud, run, kept, "run-2")
    assert read_record(cloud.clients(), kept.key) == kept
    assert take(cloud, run, kept, "run-2", take_over=True).epoch == 2


@pytest.mark.parametrize("again", ["run-2", "run-3"], ids=["retried", "asked-again"])
def test_a_takeover_that_fails_halfway_leaves_the_former_owner_and_is_completed_by_a_repetition(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch, again: str
) -> None:
    """The owner's document is written, the index is not."""

    def silent(key: str, _content: bytes) -> str:
        raise TemporaryError(f"no answer for {key}")

    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with monkeypatch.context() as broken:
        broken.setattr(cloud.oss, "put", silent)
        with pytest.raises(TemporaryError):
            take(cloud, run, kept, "run-2", take_over=True)
    assert read_record(cloud.clients(), kept.key) == kept, "whoever kept it still does"

    taken = take(cloud, run, kept, again)
    assert read_record(cloud.clients(), taken.key) == taken
    with pytest.raises(TakenOverError):
        read_record(cloud.clients(), kept.key)


def test_a_cluster_is_not_taken_by_an_old_copy_of_its_entry(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What was set since would be lost, e.g. its protection from deletion."""
    read_record(cloud.clients(), kept.key)
    config = kept.config.model_copy(update={"deletion_protection": True})
    run(Index(cloud.clients()).save_record, kept.model_copy(update={"config": config}))

    def silent(key: str, _known: str = "") -> ObjectContent:
        raise TemporaryError(f"no answer for {key}")

    with monkeypatch.context() as broken:
        broken.setattr(cloud.oss, "read", silent)
        with pytest.raises(TemporaryError):
            take(cloud, run, kept, "run-2")
    assert take(cloud, run, kept, "run-2").config.deletion_protection


def test_a_cluster_of_an_earlier_version_gets_an_owner_and_is_not_taken_unasked(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    for each in list(cloud.oss.list(names.owners_prefix(kept.uid))):
        cloud.oss.delete(each.key)
    for by in ("run-1", "run-2"):
        run(Owners(cloud.clients()).record_owner, OwnershipTask(cluster=kept.key, run=by))
    owner = find_owner(cloud.clients().bucket(kept.provider), kept.uid)
    assert owner is not None and (owner.epoch, owner.run) == (kept.epoch, "run-1")
    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    with pytest.raises(InvalidInput, match="another installation"):
        take(cloud, run, kept, "run-3")


def test_backups_are_taken_and_removed_only_from_where_the_cluster_is_kept(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two schedules would remove each other's backups earlier than the policy says."""
    backups, former = Backups(cloud.clients()), cloud.installation()

    def asked(record: ClusterRecord | None) -> BackupRequest:
        """As a schedule asks that was written for this record; None: by 0.3.0."""
        epoch = record.epoch if record else 0
        return BackupRequest(cluster="c1", reason="on schedule", epoch=epoch, **dict(kept.ref()))

    began = asked(kept).model_copy(update={"epoch": run(backups.find_cluster, asked(None)).epoch})
    again = take(cloud, run, kept, "run-2")
    for schedule in (None, kept, again):
        assert run(backups.find_cluster, asked(schedule)).epoch == again.epoch, "kept from the same place"
    with pytest.raises(TakenOverError):
        run(backups.retain_backups, began.key)

    monkeypatch.setattr(cloud, "installation", lambda: "default at other.test:7233")
    taken = take(cloud, run, kept, "run-3", take_over=True)
    assert run(backups.find_cluster, asked(taken)).epoch == taken.epoch
    monkeypatch.setattr(cloud, "installation", lambda: former)
    for schedule in (None, kept, again):
        with pytest.raises(InvalidInput, match=r"another installation .* default at other\.test:7233"):
            run(backups.find_cluster, asked(schedule))


def test_of_two_that_take_it_at_the_same_time_one_does(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = cloud.oss.create

    def too_late(key: str, content: bytes) -> bool:
        create(key, content.replace(b"run-2", b"run-3"))
        return create(key, content)

    monkeypatch.setattr(cloud.oss, "create", too_late)
    with pytest.raises(TemporaryError, match="right now"):
        take(cloud, run, kept, "run-2")


@pytest.mark.parametrize("what", ["machines", "stack", "secrets", "backups"])
def test_a_former_owner_does_not_continue_its_delete(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord, what: str
) -> None:
    clients = cloud.clients()
    removal = {
        "machines": CloudResources(clients).delete_machines,
        "stack": CloudResources(clients).delete_stack,
        "secrets": BucketObjects(clients).remove_secrets,
        "backups": Backups(clients).remove_backups,
    }[what]
    taken = take(cloud, run, kept, "run-2")
    with pytest.raises(TakenOverError):
        run(removal, kept)
    run(removal, taken)


def test_a_delete_that_continues_late_takes_nothing_from_a_new_cluster_of_the_name(
    cloud: MemoryCloud, run: Run, kept: ClusterRecord
) -> None:
    clients = cloud.clients()
    run(BucketObjects(clients).remove_record, take(cloud, run, kept, "run-2"))
    run(Index(clients).claim_name, kept.model_copy(update={"uid": "uid-2"}))
    for key in (names.secrets_key(kept.name), names.backup_index_key(kept.name)):
        cloud.oss.put(key, b"of the new cluster")
    before = dict(cloud.oss.objects)
    for removal in (BucketObjects(clients).remove_secrets, Backups(clients).remove_backups):
        with pytest.raises(PermanentError, match="belongs to another cluster"):
            run(removal, kept)
    assert cloud.oss.objects == before
