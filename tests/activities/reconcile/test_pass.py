"""A pass: what it decides, reports and remembers, on the simulated world."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

from activities.reconcile.reconcile import reconcile, watch
from activities.reconcile.tasks import Forget, LastStep, Pass, PassTask, StepWatchTask
from activities.store.memory import LoadedMemory
from tests.activities.test_metrics import reported
from tests.world.access import SimulatedAccess
from tests.world.world import World
from wdrip import names
from wdrip.errors import PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.api.resources import NODE_POOL_CRD
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import Act, Settled, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind


class Access(SimulatedAccess):
    """A world of which single doors can be shut."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.shut: set[str] = set()

    def __getattribute__(self, name: str) -> object:
        if not name.startswith("_") and name != "shut" and name in self.shut:
            raise TemporaryError(f"{name} does not answer")
        return super().__getattribute__(name)


@pytest.fixture
def world(record: ClusterRecord) -> World:
    """A running cluster of one master and one worker."""
    world = World()
    world.index[record.name] = record
    cluster = world.cluster
    for name, role, pool in (("m", names.ROLE_MASTER, ""), ("w", names.ROLE_WORKER, "p")):
        host = cluster.add_host(name, "cn-hangzhou-k", role, pool)
        if role == names.ROLE_MASTER:
            cluster.found(host.id)
            cluster.set_backends((host.id,))
        cluster.add_node(host.id, ready=True)
    cluster.scale(1)
    cluster.apply_pool("p", 1)
    return world


@pytest.fixture
def access(world: World) -> Access:
    return Access(world)


def one(access: Access, record: ClusterRecord, **given: object) -> Pass:
    return reconcile(access, PassTask.model_validate({"cluster": record.key, **given}))


def settled(access: Access, record: ClusterRecord) -> Pass:
    """Passes until nothing is to be done."""
    for _ in range(5):
        found = one(access, record, memory_version=1)
        if isinstance(found.decision, Settled):
            return found
    raise AssertionError(found)


def attempt(step: StepKind = StepKind.REBOOT, subject: str = "i-1") -> Attempt:
    now = datetime.now(UTC)
    return Attempt(subject=subject, step=step, started=now, finished=now, outcome=Outcome.FAILED, detail="no")


def test_a_pass_reports_etcds_database_as_metrics(
    access: Access, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    observed = access.observe(record, Memory())
    (member,) = observed.observation.members or ()
    full = member.model_copy(update={"db_size": 900, "db_in_use": 200, "db_limit": 800, "full": True})
    seen = observed.observation.model_copy(update={"members": (full,), "different_members": (full.id,)})
    monkeypatch.setattr(access, "observe", lambda *_: observed.model_copy(update={"observation": seen}))
    assert {name: value for name, value, _ in reported(lambda: one(access, record))} == {
        "wdrip_etcd_size_bytes": 900,
        "wdrip_etcd_in_use_bytes": 200,
        "wdrip_etcd_limit_bytes": 800,
        "wdrip_etcd_full": 1,
        "wdrip_etcd_corrupt": 0,
        "wdrip_etcd_different_members": 1,
        "wdrip_etcd_observed_timestamp_seconds": int(seen.at.timestamp()),
    }


def test_a_pass_looks_decides_and_says_so(access: Access, world: World, record: ClusterRecord) -> None:
    found = settled(access, record)
    assert found.looked.api is Health.HEALTHY
    assert found.looked.quorum
    assert (found.looked.replicas, found.masters_settled, found.reported) == (1, True, True)
    assert world.statuses[-1].masters == Settled()
    world.cluster.scale(3)
    found = one(access, record)
    assert isinstance(found.decision, Act)
    assert not found.masters_settled


def test_a_pass_that_finds_nothing_new_writes_nothing(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    before = list(world.looks)
    again = one(access, record)
    assert set(world.looks[len(before) :]).isdisjoint(
        {"write_status", "write_memory", "write_record", "save_objects"}
    )
    assert again.reported, "the objects say it already"
    assert again.memory_version == world.memories[record.name].version


def test_machines_that_come_and_go_are_written_into_the_record_and_the_masters_handed_back(
    access: Access, world: World, record: ClusterRecord
) -> None:
    found = one(access, record)
    assert found.record is not None
    assert len(world.index[record.name].machines) == 2
    known = found.record.of(record)
    assert [each.role for each in known.machines] == [names.ROLE_MASTER]
    assert known == world.index[record.name].without_workers
    worker = next(each for each in world.cluster.hosts.values() if each.node_pool)
    world.cluster.delete_host(worker.id)
    world.cluster.delete_node(worker.node_name)
    gone = one(access, record)
    assert gone.record is not None
    assert gone.record.of(known) == world.index[record.name]


def test_a_change_of_the_record_whose_reply_was_lost_is_handed_back_by_the_next_try(
    access: Access, world: World, record: ClusterRecord
) -> None:
    one(access, record)
    again = one(access, record).record
    assert again is not None
    stale = record.model_copy(update={"machines": [*record.machines, *world.index[record.name].machines[:1]]})
    assert again.of(stale) == world.index[record.name].without_workers
    assert one(access, again.of(stale)).record is None


def test_a_record_that_is_gone_is_said_to_be_gone(
    access: Access, world: World, record: ClusterRecord
) -> None:
    del world.index[record.name]
    with pytest.raises(RecordGoneError):
        one(access, record)
    world.index[record.name] = record.model_copy(update={"uid": "another"})
    with pytest.raises(PermanentError, match="another cluster"):
        one(access, record)


# --- memory ---------------------------------------------------------------------------------------


def test_attempts_enter_the_memory_once(access: Access, world: World, record: ClusterRecord) -> None:
    tried = attempt()
    for _ in range(2):
        found = one(access, record, attempts=(tried,))
        assert found.memory_version == world.memories[record.name].version
    assert world.memories[record.name].memory.attempts == (tried,)


def test_attempts_that_a_late_writer_has_overwritten_come_back(
    access: Access, world: World, record: ClusterRecord
) -> None:
    one(access, record)
    before = world.memories[record.name]
    tried = attempt()
    one(access, record, attempts=(tried,))
    world.memories[record.name] = before
    one(access, record, attempts=(tried,))
    assert world.memories[record.name].memory.attempts == (tried,)


def test_a_memory_that_cannot_be_written_is_not_said_to_be(
    access: Access, world: World, record: ClusterRecord
) -> None:
    access.shut = {"save_memory"}
    found = one(access, record, attempts=(attempt(),))
    assert found.memory_version is None
    assert any("could not be written" in each for each in found.notes)
    assert record.name not in world.memories


def remember(world: World, record: ClusterRecord, access: Access) -> datetime:
    """A worker's Node has been NotReady for an hour, as the memory in the bucket says."""
    worker = next(each for each in world.cluster.hosts.values() if each.node_pool)
    settled(access, record)
    world.cluster.break_machine(worker.id)
    one(access, record)
    kept = world.memories[record.name]
    long_ago = datetime.now(UTC) - timedelta(hours=1)
    (key,) = (each for each in kept.memory.first_seen if each.startswith("unready/"))
    memory = kept.memory.model_copy(update={"first_seen": {key: long_ago}})
    world.memories[record.name] = kept.model_copy(update={"memory": memory})
    return long_ago


def test_patience_goes_on_from_pass_to_pass(access: Access, world: World, record: ClusterRecord) -> None:
    long_ago = remember(world, record, access)
    one(access, record, memory_version=world.memories[record.name].version)
    assert list(world.memories[record.name].memory.first_seen.values()) == [long_ago]


def test_patience_begins_again_with_an_old_copy_of_the_memory(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """What it says is wrong may have ended in between."""
    remember(world, record, access)
    before = datetime.now(UTC)
    version = world.memories[record.name].version + 1
    found = one(access, record, memory_version=version)
    assert min(world.memories[record.name].memory.first_seen.values()) >= before
    assert world.memories[record.name].version > version
    assert any("stale copy" in each for each in found.notes)


def test_an_old_copy_of_a_silent_bucket_s_memory_is_not_acted_on(
    access: Access, world: World, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    settled(access, record)
    old = LoadedMemory(world.memories[record.name], fresh=False)
    monkeypatch.setattr(access, "memory", lambda _: old)
    with pytest.raises(TemporaryError, match="cached copy is stale"):
        one(access, record, memory_version=world.memories[record.name].version + 1)


def test_a_memory_that_is_gone_is_named_and_begins_again(
    access: Access, world: World, record: ClusterRecord
) -> None:
    remember(world, record, access)
    before = datetime.now(UTC)
    version = world.memories.pop(record.name).version
    found = one(access, record, memory_version=version)
    assert any("gone from the bucket" in each for each in found.notes)
    assert min(world.memories[record.name].memory.first_seen.values()) >= before


def test_a_recovery_forgets_what_was_of_the_former_masters(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    one(access, record, attempts=(attempt(),), forget=Forget.MASTERS)
    memory = world.memories[record.name].memory
    assert [each.step for each in memory.attempts] == [StepKind.REBOOT], "tried since"
    one(access, record, forget=Forget.ALL)
    assert world.memories[record.name].memory.attempts == ()


def test_what_an_earlier_version_remembered_counts_until_the_bucket_has_a_memory(
    access: Access, world: World, record: ClusterRecord
) -> None:
    seed = Memory(attempts=(attempt(),))
    one(access, record, seed=seed)
    assert world.memories[record.name].memory.attempts == seed.attempts
    one(access, record, seed=Memory(attempts=(attempt(subject="i-2"),)))
    assert world.memories[record.name].memory.attempts == seed.attempts


# --- what may keep a decision waiting -------------------------------------------------------------


def test_a_step_is_not_repeated_before_its_effect_can_be_seen(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    world.cluster.scale(3)
    first = one(access, record).decision
    assert isinstance(first, Act)
    for quiet, waits in ((0, True), (1, True), (2, False)):
        found = one(access, record, last_step=LastStep(key=first.key, repeated=2, quiet=quiet)).decision
        assert isinstance(found, Wait if waits else Act)
        if isinstance(found, Wait):
            assert found.reason_code == "NotSeenYet"


def test_sizes_that_are_not_written_yet_let_only_healing_act(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    world.cluster.scale(3)
    found = one(access, record, unwritten="the sizes are not written").decision
    assert isinstance(found, Wait)
    assert (found.reason, found.reason_code) == ("the sizes are not written", "SizesNotWritten")
    assert isinstance(one(access, record).decision, Act)


def test_sizes_that_are_not_written_yet_are_not_taken_for_what_people_ask(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    kept = world.kept_objects[record.name]
    world.cluster.restore_objects(1, {})
    one(access, record, unwritten="the sizes are not written")
    assert world.kept_objects[record.name] == kept
    one(access, record)
    assert world.kept_objects[record.name] != kept


def test_pools_of_before_a_recovery_with_the_backup_s_sizes_do_not_come_back(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """Another cluster's definitions came with its backup: the pools that are gone did not end with theirs."""
    settled(access, record)
    world.cluster.lose_crds()
    world.cluster.recreate_crds()
    world.cluster.restore_objects(1, {"theirs": 0})
    found = one(access, record, forget=Forget.ALL).decision
    assert not isinstance(found, Act), found
    assert set(world.kept_objects[record.name].desired) == {"theirs"}


def test_a_decision_that_breaks_is_reported_and_stops_nothing_else(
    access: Access, world: World, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_: object, **__: object) -> None:
        raise ZeroDivisionError("a fault")

    monkeypatch.setattr("activities.reconcile.reconcile.decide", broken)
    found = one(access, record)
    assert isinstance(found.decision, Wait)
    assert "wdrip cannot decide: ZeroDivisionError: a fault" in found.decision.reason
    assert world.statuses


def test_objects_that_could_not_be_copied_are_not_restored_from_an_older_copy(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """The pools that end with their definition are newer than the copy that the bucket has."""
    settled(access, record)
    world.cluster.apply_pool("q", 1)
    world.cluster.delete_crds(NODE_POOL_CRD)
    access.shut = {"save_objects"}
    found = one(access, record)
    assert isinstance(found.decision, Wait)
    assert "could not be copied" in found.decision.reason
    access.shut = set()
    again = one(access, record).decision
    assert isinstance(again, Act)
    assert again.step is StepKind.RESTORE_DEFINITIONS
    assert world.kept_objects[record.name].pool("q") is not None


@pytest.mark.parametrize("door", ["objects", "save_record", "save_memory", "save_objects", "write_status"])
def test_a_door_that_is_shut_holds_nothing_else_up(
    access: Access, world: World, record: ClusterRecord, door: str
) -> None:
    world.cluster.scale(3)
    access.shut = {door}
    found = one(access, record)
    assert isinstance(found.decision, Act)
    assert any("does not answer" in each for each in found.notes)


# --- during a step --------------------------------------------------------------------------------


class EnoughError(Exception):
    """Nobody watches any more."""


def looks(count: int) -> Callable[[float], None]:
    left = count

    def wait(_: float) -> None:
        nonlocal left
        if left == 0:
            raise EnoughError
        left -= 1

    return wait


def join(record: ClusterRecord) -> StepWatchTask:
    step = Act(step=StepKind.JOIN_WORKER, target=Target(instance_id="i-new"), reason="a test")
    return StepWatchTask(cluster=record.key, step=step)


def test_a_watch_ends_a_step_for_what_cannot_wait(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    world.cluster.hurry(600)
    master = next(iter(world.cluster.masters()))
    master.status = "Stopped"
    found = watch(access, join(record), looks(1000))
    assert master.id in found.reason


def test_a_watch_goes_on_while_nothing_is_urgent_and_looks_fail(
    access: Access, record: ClusterRecord
) -> None:
    settled(access, record)
    access.shut = {"observe"}
    with pytest.raises(EnoughError):
        watch(access, join(record), looks(5))


def test_a_watch_ends_the_step_of_a_cluster_that_another_workflow_keeps_by_now(
    access: Access, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    settled(access, record)

    def taken_over(_: object) -> ClusterRecord:
        raise TakenOverError("another workflow manages it now")

    monkeypatch.setattr(access, "record", taken_over)
    with pytest.raises(TakenOverError):
        watch(access, join(record), looks(5))


def test_what_a_watch_sees_first_is_known_to_the_pass_after_it(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    worker = next(each for each in world.cluster.hosts.values() if each.node_pool)
    world.cluster.break_machine(worker.id)
    with pytest.raises(EnoughError):
        watch(access, join(record), looks(1))
    first = dict(world.memories[record.name].memory.first_seen)
    assert first
    one(access, record, memory_version=1)
    assert world.memories[record.name].memory.first_seen == first


def test_a_watch_takes_no_restored_sizes_for_what_people_ask(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settled(access, record)
    kept = world.kept_objects[record.name]
    world.cluster.restore_objects(1, {})
    task = join(record).model_copy(update={"unwritten": "the sizes are not written"})
    with pytest.raises(EnoughError):
        watch(access, task, looks(2))
    assert world.kept_objects[record.name] == kept


def test_a_watch_reports_how_a_drain_goes(access: Access, world: World, record: ClusterRecord) -> None:
    settled(access, record)
    world.statuses.clear()
    step = Act(step=StepKind.SHRINK_POOL, target=Target(node_pool="p", instance_ids=("i-w",)), reason="less")
    with pytest.raises(EnoughError):
        watch(access, StepWatchTask(cluster=record.key, step=step, report=True), looks(2))
    assert [each.draining for each in world.statuses] == [("i-w",), ("i-w",)]
