"""No write replaces a newer record, and the fence stops the activities of a workflow that is behind."""

import asyncio
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from temporalio.testing import ActivityEnvironment
from temporalio.worker import ExecuteActivityInput

from activities.delete.teardown import BucketObjects
from activities.events.publish import Events
from activities.objects.apply import Restores
from activities.objects.plan import RestorePlans
from activities.runtime.fence import BucketEntries, Fence
from activities.store.index import Index, Owners
from activities.store.records import read_record
from activities.tasks import OwnershipTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.errors import BehindError, PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord, NewerRecord, Phase
from wdrip.models.cluster.revision import MAX_UNCONFIRMED, Revision
from wdrip.models.events.stream import PublishTask
from wdrip.store.ended import MARK_LIFETIME, has_ended, mark_ended

NOW = datetime(2027, 1, 1, tzinfo=UTC)


@pytest.fixture
def managed(cloud: MemoryCloud, run: Run, record: ClusterRecord) -> ClusterRecord:
    record = record.model_copy(update={"phase": Phase.RUNNING})
    run(Index(cloud.clients()).claim_name, record)
    return record


def revised(record: ClusterRecord, note: str, second: int) -> ClusterRecord:
    """Return the workflow's copy after a change that it begins to write in that second."""
    revision = record.revision.next(NOW + timedelta(seconds=second))
    return record.model_copy(update={"notes": [note], "revision": revision})


def save(cloud: MemoryCloud, record: ClusterRecord) -> Revision:
    return Index(cloud.clients()).save_record(record)


def notes_in(cloud: MemoryCloud, record: ClusterRecord) -> list[str]:
    return ClusterRecord.model_validate_json(cloud.oss.objects[names.cluster_key(record.name)]).notes


# --- writes ---------------------------------------------------------------------------------------------


def test_write_can_be_repeated_and_followed_although_its_reply_was_lost(cloud, managed) -> None:
    first = revised(managed, "first", 1)
    assert save(cloud, first) == save(cloud, first) == first.revision.as_stored
    second = revised(first, "second", 2)
    assert second.revision.confirm(save(cloud, second)) == Revision(number=2, at=second.revision.at)
    assert notes_in(cloud, managed) == ["second"]


def test_late_write_does_not_replace_the_next_one(cloud, managed) -> None:
    first = revised(managed, "first", 1)
    second = revised(first, "second", 1)
    save(cloud, second)
    assert second.revision.includes(save(cloud, first))
    assert notes_in(cloud, managed) == ["second"]


@pytest.mark.parametrize("writes", [1, 3])
def test_restored_workflow_replaces_nothing_even_with_a_later_time_and_a_higher_number(
    cloud, managed, writes: int
) -> None:
    save(cloud, revised(managed, "since", 1))
    restored = managed.model_copy(update={"updated": managed.updated + timedelta(days=1)})
    for number in range(writes):
        restored = revised(restored, "restored", 100 + number)
    assert not restored.revision.includes(save(cloud, restored))
    assert notes_in(cloud, managed) == ["since"]


def test_clock_that_goes_back_does_not_prevent_a_write(cloud, managed) -> None:
    first = revised(managed, "first", 100)
    first = first.model_copy(update={"revision": first.revision.confirm(save(cloud, first))})
    save(cloud, revised(first, "second", 1))
    assert notes_in(cloud, managed) == ["second"]


def test_unconfirmed_writes_are_bounded() -> None:
    revision = Revision()
    for second in range(2 * MAX_UNCONFIRMED):
        revision = revision.next(NOW + timedelta(seconds=second))
    assert len(revision.unconfirmed) == MAX_UNCONFIRMED


def test_record_that_lacks_a_confirmed_write_is_reported_so_that_it_is_written_again(cloud, managed) -> None:
    ahead = managed.model_copy(update={"revision": Revision(number=1, at=NOW)})
    with pytest.raises(RecordGoneError):
        read_record(cloud.clients(), ahead.key)


# --- the fence ------------------------------------------------------------------------------------------


@dataclass
class Workflow:
    """Stands for Temporal's client, and for the cluster's workflow with this copy of the record."""

    record: ClusterRecord
    queries: int = 0
    signals: list[NewerRecord] = field(default_factory=list)

    def get_workflow_handle(self, _id: str) -> "Workflow":
        return self

    async def query(self, _name: str, newer: NewerRecord, **_options) -> bool:
        self.queries += 1
        return self.record.includes(newer.stored)

    async def signal(self, _name: str, newer: NewerRecord, **_options) -> None:
        self.signals.append(newer)


async def run_fenced(
    cloud: MemoryCloud, workflow: Workflow, method, argument, workflow_type: str = "Recover"
):
    environment = ActivityEnvironment()
    environment.info = replace(environment.info, workflow_type=workflow_type, activity_type=method.__name__)
    last = SimpleNamespace(execute_activity=lambda given: asyncio.to_thread(given.fn, *given.args))
    inbound = Fence(workflow, BucketEntries(cloud.clients())).intercept_activity(last)
    return await environment.run(inbound.execute_activity, ExecuteActivityInput(method, [argument], None, {}))


def reader(cloud: MemoryCloud):
    return lambda cluster: read_record(cloud.clients(), cluster)


def forbidden(_argument) -> None:
    raise AssertionError("the activity has run")


def break_bucket(cloud: MemoryCloud, monkeypatch) -> None:
    def fail(*_arguments):
        raise TemporaryError("the bucket does not answer")

    monkeypatch.setattr(cloud.oss, "read", fail)


async def test_fence_costs_an_activity_that_reads_the_record_no_request(cloud, managed, monkeypatch) -> None:
    reads, read, workflow = [], cloud.oss.read, Workflow(managed)
    monkeypatch.setattr("activities.store.records._READ_AHEAD_SECONDS", 60)
    monkeypatch.setattr(cloud.oss, "read", lambda *given: reads.append(given) or read(*given))
    assert await run_fenced(cloud, workflow, reader(cloud), managed.key) == managed
    assert (len(reads), workflow.queries) == (1, 0)


async def test_later_read_of_an_activity_sees_the_bucket_as_it_is_then(cloud, managed, monkeypatch) -> None:
    monkeypatch.setattr("activities.store.records._READ_AHEAD_SECONDS", -1)

    def read_later(cluster):
        save(cloud, revised(managed, "meanwhile", 1))
        return read_record(cloud.clients(), cluster)

    assert (await run_fenced(cloud, Workflow(managed), read_later, managed.key)).notes == ["meanwhile"]


async def test_activity_runs_after_a_write_of_its_own_workflow(cloud, managed) -> None:
    workflow = Workflow(revised(managed, "paused", 1))
    save(cloud, workflow.record)
    assert (await run_fenced(cloud, workflow, reader(cloud), managed.key)).notes == ["paused"]
    assert not workflow.signals


async def test_activity_of_a_workflow_that_is_behind_does_not_run(cloud, managed) -> None:
    workflow = Workflow(managed)
    save(cloud, revised(managed, "since", 1))
    with pytest.raises(BehindError):
        await run_fenced(cloud, workflow, forbidden, managed)
    assert [signal.stored.notes for signal in workflow.signals] == [["since"]]
    await run_fenced(cloud, workflow, reader(cloud), managed.key, workflow_type="Backup")


@pytest.mark.parametrize("is_here", [True, False])
async def test_only_an_owner_of_the_same_installation_makes_the_workflow_catch_up(
    cloud, managed, monkeypatch, is_here: bool
) -> None:
    workflow, clients = Workflow(managed), cloud.clients()
    with monkeypatch.context() as patched:
        if not is_here:
            patched.setattr(type(clients), "installation", lambda _: "default at other.test:7233")
        Owners(clients).take_cluster(OwnershipTask(cluster=managed.key, run="run-2", take_over=True))
    with pytest.raises(TakenOverError):
        await run_fenced(cloud, workflow, forbidden, managed)
    assert len(workflow.signals) == is_here


async def test_healing_goes_on_with_the_cached_record(cloud, managed, monkeypatch) -> None:
    read_record(cloud.clients(), managed.key)
    paused = revised(managed, "paused", 1)
    paused = paused.model_copy(update={"revision": paused.revision.confirm(save(cloud, paused))})
    break_bucket(cloud, monkeypatch)
    assert await run_fenced(cloud, Workflow(paused), reader(cloud), paused.key) == managed


async def test_worker_that_has_never_read_the_record_waits_for_the_bucket(cloud, record, monkeypatch) -> None:
    unknown = record.model_copy(update={"name": "never-read"})
    break_bucket(cloud, monkeypatch)
    with pytest.raises(TemporaryError):
        await run_fenced(cloud, Workflow(unknown), forbidden, unknown)


async def test_lost_entry_is_written_again_but_a_deleted_one_is_not(cloud, managed) -> None:
    workflow, key, clients = Workflow(managed), names.cluster_key(managed.name), cloud.clients()
    del cloud.oss.objects[key]
    await run_fenced(cloud, workflow, Index(clients).save_record, managed)
    assert key in cloud.oss.objects

    for _attempt in range(2):
        await run_fenced(cloud, workflow, BucketObjects(clients).remove_record, managed)
    for method in (Index(clients).save_record, Index(clients).claim_name):
        with pytest.raises(BehindError):
            await run_fenced(cloud, workflow, method, managed)
    assert key not in cloud.oss.objects
    assert [signal.stored for signal in workflow.signals] == [None, None]


# --- what has ended -------------------------------------------------------------------------------------


def test_marks_expire(cloud) -> None:
    now = datetime.now(UTC)
    mark_ended(cloud.oss, "first", now)
    mark_ended(cloud.oss, "second", now)
    assert has_ended(cloud.oss, "first")
    mark_ended(cloud.oss, "third", now + 2 * MARK_LIFETIME)
    assert [has_ended(cloud.oss, uid) for uid in ("first", "second", "third")] == [False, False, True]


def test_restore_of_objects_that_has_ended_is_neither_planned_nor_applied_again(cloud, run, managed) -> None:
    request = SimpleNamespace(provider=managed.provider, cluster=managed.name)
    task, plans = (
        SimpleNamespace(request=request, found=SimpleNamespace(dump=None)),
        RestorePlans(cloud.clients()),
    )
    run(plans.discard_plan, request)
    for method in (plans.plan_restore, Restores(cloud.clients()).restore_objects):
        with pytest.raises(PermanentError, match="already ended"):
            run(method, task)


async def test_repeated_delete_spares_the_history_once_the_name_is_used_again(cloud, managed) -> None:
    history = f"{names.history_folder(managed.name, managed.uid)}events.jsonl"
    cloud.oss.put(history, b"{}")
    task = PublishTask(cluster=managed.key.model_copy(update={"uid": "deleted"}), erase=True)
    await Events(cloud.clients()).publish_events(task)
    assert history in cloud.oss.objects
    del cloud.oss.objects[names.cluster_key(managed.name)]
    await Events(cloud.clients()).publish_events(task)
    assert history not in cloud.oss.objects
