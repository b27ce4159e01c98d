"""What a pass decides, reports and stores, on the simulated world."""

from datetime import UTC, datetime, timedelta

import pytest

from activities.reconcile.reconcile import reconcile, watch
from activities.reconcile.tasks import Forget, LastStep, Pass, PassTask, StepWatchTask
from activities.store.memory import LoadedMemory
from tests.activities.collected_metrics import collect_metrics
from tests.activities.reconcile.watches import WatchEndedError, stop_after
from tests.world.access import SimulatedAccess
from tests.world.world import World
from wdrip import names
from wdrip.errors import PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.api.resources import NODE_POOL_CRD
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Target, Wait
from wdrip.models.reconcile.local_data import FORGOTTEN
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind


class Access(SimulatedAccess):
    """Access to the simulated world whose methods can be made to fail one by one."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.failing: set[str] = set()

    def __getattribute__(self, name: str) -> object:
        if not name.startswith("_") and name != "failing" and name in self.failing:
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


def run_pass(access: Access, record: ClusterRecord, **given: object) -> Pass:
    return reconcile(access, PassTask.model_validate({"cluster": record.key, **given}))


def settle(access: Access, record: ClusterRecord) -> Pass:
    """Run passes until nothing is left to do."""
    for _ in range(5):
        found = run_pass(access, record)
        if isinstance(found.decision, Settled):
            return found
    raise AssertionError(found)


def attempt(step: StepKind = StepKind.REBOOT, subject: str = "i-1") -> Attempt:
    now = datetime.now(UTC)
    return Attempt(subject=subject, step=step, started=now, finished=now, outcome=Outcome.FAILED, detail="no")


def test_pass_reports_etcds_database_as_metrics(
    access: Access, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    observed = access.observe(record, Memory())
    (member,) = observed.observation.members or ()
    full = member.model_copy(update={"db_size": 900, "db_in_use": 200, "db_limit": 800, "full": True})
    seen = observed.observation.model_copy(update={"members": (full,), "different_members": (full.id,)})
    monkeypatch.setattr(access, "observe", lambda *_: observed.model_copy(update={"observation": seen}))
    assert {name: value for name, value, _ in collect_metrics(lambda: run_pass(access, record))} == {
        "wdrip_etcd_size_bytes": 900,
        "wdrip_etcd_in_use_bytes": 200,
        "wdrip_etcd_limit_bytes": 800,
        "wdrip_etcd_full": 1,
        "wdrip_etcd_corrupt": 0,
        "wdrip_etcd_different_members": 1,
        "wdrip_etcd_observed_timestamp_seconds": int(seen.at.timestamp()),
    }


def test_pass_observes_decides_and_writes_the_status(
    access: Access, world: World, record: ClusterRecord
) -> None:
    found = settle(access, record)
    assert found.looked.api is Health.HEALTHY
    assert found.looked.quorum
    assert (found.looked.replicas, found.masters_settled, found.reported) == (1, True, True)
    assert world.statuses[-1].plan.masters == Settled()
    world.cluster.scale(3)
    found = run_pass(access, record)
    assert isinstance(found.decision, Act)
    assert not found.masters_settled


def test_pass_that_finds_nothing_new_writes_nothing(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    before = list(world.looks)
    again = run_pass(access, record)
    assert set(world.looks[len(before) :]).isdisjoint(
        {"write_status", "write_memory", "write_record", "save_objects"}
    )
    assert again.reported, "the status is up to date"
    assert again.memory_version == world.memories[record.name].version


def test_pass_updates_the_record_and_returns_the_changed_masters(
    access: Access, world: World, record: ClusterRecord
) -> None:
    found = run_pass(access, record)
    assert found.record is not None
    assert len(world.index[record.name].machines) == 2
    known = found.record.of(record)
    assert [machine.role for machine in known.machines] == [names.ROLE_MASTER]
    assert known == world.index[record.name].without_workers
    worker = next(host for host in world.cluster.hosts.values() if host.node_pool)
    world.cluster.delete_host(worker.id)
    world.cluster.delete_node(worker.node_name)
    gone = run_pass(access, record)
    assert gone.record is not None
    assert gone.record.of(known) == world.index[record.name]


def test_record_change_whose_reply_was_lost_is_returned_by_the_retry(
    access: Access, world: World, record: ClusterRecord
) -> None:
    run_pass(access, record)
    again = run_pass(access, record).record
    assert again is not None
    stale = record.model_copy(update={"machines": [*record.machines, *world.index[record.name].machines[:1]]})
    assert again.of(stale) == world.index[record.name].without_workers
    assert run_pass(access, again.of(stale)).record is None


def test_missing_or_foreign_record_raises_an_error(
    access: Access, world: World, record: ClusterRecord
) -> None:
    del world.index[record.name]
    with pytest.raises(RecordGoneError):
        run_pass(access, record)
    world.index[record.name] = record.model_copy(update={"uid": "another"})
    with pytest.raises(PermanentError, match="another cluster"):
        run_pass(access, record)


# --- memory ---------------------------------------------------------------------------------------


def test_attempts_enter_the_memory_once(access: Access, world: World, record: ClusterRecord) -> None:
    tried = attempt()
    for _ in range(2):
        found = run_pass(access, record, attempts=(tried,))
        assert found.memory_version == world.memories[record.name].version
    assert world.memories[record.name].memory.attempts == (tried,)


def test_attempts_that_a_late_writer_has_overwritten_come_back(
    access: Access, world: World, record: ClusterRecord
) -> None:
    run_pass(access, record)
    before = world.memories[record.name]
    tried = attempt()
    run_pass(access, record, attempts=(tried,))
    world.memories[record.name] = before
    run_pass(access, record, attempts=(tried,))
    assert world.memories[record.name].memory.attempts == (tried,)


def test_failed_memory_write_returns_no_version(access: Access, world: World, record: ClusterRecord) -> None:
    access.failing = {"save_memory"}
    found = run_pass(access, record, attempts=(attempt(),))
    assert found.memory_version is None
    assert any("could not be written" in note for note in found.notes)
    assert record.name not in world.memories


def store_old_symptom(world: World, record: ClusterRecord, access: Access) -> datetime:
    """A worker's Node has been NotReady for an hour, as the memory in the bucket says."""
    worker = next(host for host in world.cluster.hosts.values() if host.node_pool)
    settle(access, record)
    world.cluster.break_machine(worker.id)
    run_pass(access, record)
    stored = world.memories[record.name]
    long_ago = datetime.now(UTC) - timedelta(hours=1)
    (key,) = (item for item in stored.memory.first_seen if item.startswith("unready/"))
    memory = stored.memory.model_copy(update={"first_seen": {key: long_ago}})
    world.memories[record.name] = stored.model_copy(update={"memory": memory})
    return long_ago


def test_symptom_timers_continue_across_passes(access: Access, world: World, record: ClusterRecord) -> None:
    long_ago = store_old_symptom(world, record, access)
    run_pass(access, record, memory_version=world.memories[record.name].version)
    assert list(world.memories[record.name].memory.first_seen.values()) == [long_ago]


def test_symptom_timers_restart_with_a_stale_memory(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """Its symptoms may have ended meanwhile."""
    store_old_symptom(world, record, access)
    before = datetime.now(UTC)
    version = world.memories[record.name].version + 1
    found = run_pass(access, record, memory_version=version)
    assert min(world.memories[record.name].memory.first_seen.values()) >= before
    assert world.memories[record.name].version > version
    assert any("stale copy" in note for note in found.notes)


@pytest.mark.parametrize("is_cached", [True, False])
def test_stale_cached_memory_is_not_used_while_the_bucket_is_unreachable(
    access: Access, world: World, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    settle(access, record)
    old = LoadedMemory(world.memories[record.name] if is_cached else None, fresh=False)
    monkeypatch.setattr(access, "memory", lambda _: old)
    with pytest.raises(TemporaryError, match="cached copy is stale"):
        run_pass(access, record, memory_version=world.memories[record.name].version + 1)


def test_missing_memory_is_reported_and_timers_restart(
    access: Access, world: World, record: ClusterRecord
) -> None:
    store_old_symptom(world, record, access)
    before = datetime.now(UTC)
    version = world.memories.pop(record.name).version
    found = run_pass(access, record, memory_version=version)
    assert any("gone from the bucket" in note for note in found.notes)
    assert min(world.memories[record.name].memory.first_seen.values()) >= before


@pytest.mark.parametrize(
    ("age", "stored", "forget", "marked"),
    [
        (None, True, Forget.NOTHING, 2),
        (None, True, Forget.MASTERS, 1),
        (None, True, Forget.ALL, 0),
        (timedelta(), False, Forget.NOTHING, 2),
        (timedelta(hours=1), True, Forget.NOTHING, 2),
        (timedelta(), True, Forget.NOTHING, 0),
    ],
    ids=["gone", "new master", "new machines", "stale cache", "put back", "late write"],
)
def test_machines_that_are_older_than_a_lost_memory_may_have_data(
    access, world, record, monkeypatch, age, stored, forget, marked
):
    settle(access, record)
    old = world.memories[record.name]
    assert not any(old.memory.local_data.values())
    loaded = LoadedMemory(None if age is None else old.model_copy(update={"at": old.at - age}), stored)
    observed_with, observe = [], access.observe
    with monkeypatch.context() as patch:
        patch.setattr(access, "memory", lambda _: loaded)
        patch.setattr(access, "observe", lambda *given: observed_with.append(given[1]) or observe(*given))
        found = run_pass(access, record, memory_version=old.version + 1, forget=forget)
    assert found.memory_version == world.memories[record.name].version
    world.cluster.add_host("later", "cn-hangzhou-k", names.ROLE_WORKER, "p")
    run_pass(access, record, memory_version=found.memory_version)
    for memory in (observed_with[-1], world.memories[record.name].memory):
        assert list(filter(None, memory.local_data.values())) == [(FORGOTTEN,)] * marked


def test_recovery_discards_the_memory_of_the_previous_masters(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    run_pass(access, record, attempts=(attempt(),), forget=Forget.MASTERS)
    memory = world.memories[record.name].memory
    assert [attempt.step for attempt in memory.attempts] == [StepKind.REBOOT], "tried since"
    run_pass(access, record, forget=Forget.ALL)
    assert world.memories[record.name].memory.attempts == ()


def test_seed_memory_is_used_until_the_bucket_has_one(
    access: Access, world: World, record: ClusterRecord
) -> None:
    seed = Memory(attempts=(attempt(),))
    run_pass(access, record, seed=seed)
    assert world.memories[record.name].memory.attempts == seed.attempts
    run_pass(access, record, seed=Memory(attempts=(attempt(subject="i-2"),)))
    assert world.memories[record.name].memory.attempts == seed.attempts


# --- what may delay a decision --------------------------------------------------------------------


def test_step_is_not_repeated_before_its_effect_can_be_seen(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    world.cluster.scale(3)
    first = run_pass(access, record).decision
    assert isinstance(first, Act)
    for quiet, waits in ((0, True), (1, True), (2, False)):
        found = run_pass(access, record, last_step=LastStep(key=first.key, repeated=2, quiet=quiet)).decision
        assert isinstance(found, Wait if waits else Act)
        if isinstance(found, Wait):
            assert found.reason_code == "NotSeenYet"


def test_no_scaling_while_the_sizes_after_a_recovery_are_unwritten(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    world.cluster.scale(3)
    found = run_pass(access, record, unwritten="the sizes are not written").decision
    assert isinstance(found, Wait)
    assert (found.reason, found.reason_code) == ("the sizes are not written", "SizesNotWritten")
    assert isinstance(run_pass(access, record).decision, Act)


def test_pass_does_not_store_the_backups_sizes_as_the_users(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    stored = world.kept_objects[record.name]
    world.cluster.restore_objects(1, {})
    run_pass(access, record, unwritten="the sizes are not written")
    assert world.kept_objects[record.name] == stored
    run_pass(access, record)
    assert world.kept_objects[record.name] != stored


def test_pools_missing_after_a_recovery_are_not_recreated(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """The backup brought another cluster's CRDs: the missing pools were not deleted with their CRD."""
    settle(access, record)
    world.cluster.lose_crds()
    world.cluster.recreate_crds()
    world.cluster.restore_objects(1, {"theirs": 0})
    found = run_pass(access, record, forget=Forget.ALL).decision
    assert not isinstance(found, Act), found
    assert set(world.kept_objects[record.name].desired) == {"theirs"}


def test_exception_in_decide_is_reported_in_the_status(
    access: Access, world: World, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_: object, **__: object) -> None:
        raise ZeroDivisionError("a fault")

    monkeypatch.setattr("activities.reconcile.reconcile.decide", broken)
    found = run_pass(access, record)
    assert isinstance(found.decision, Wait)
    assert found.decision.reason_code == "Fault"
    assert "ZeroDivisionError: a fault" in found.decision.reason
    assert world.statuses


def test_objects_that_could_not_be_copied_are_not_restored_from_an_older_copy(
    access: Access, world: World, record: ClusterRecord
) -> None:
    """The pools that are deleted with their CRD are newer than the bucket's copy."""
    settle(access, record)
    world.cluster.apply_pool("q", 1)
    world.cluster.delete_crds(NODE_POOL_CRD)
    access.failing = {"save_objects"}
    found = run_pass(access, record)
    assert isinstance(found.decision, Wait)
    assert "could not be copied" in found.decision.reason
    access.failing = set()
    again = run_pass(access, record).decision
    assert isinstance(again, Act)
    assert again.step is StepKind.RESTORE_DEFINITIONS
    assert world.kept_objects[record.name].pool("q") is not None


@pytest.mark.parametrize("method", ["objects", "save_record", "save_memory", "save_objects", "write_status"])
def test_failing_bucket_or_status_access_does_not_block_the_decision(
    access: Access, world: World, record: ClusterRecord, method: str
) -> None:
    world.cluster.scale(3)
    access.failing = {method}
    found = run_pass(access, record)
    assert isinstance(found.decision, Act)
    assert any("does not answer" in note for note in found.notes)


# --- during a step --------------------------------------------------------------------------------


def watch_task(record: ClusterRecord) -> StepWatchTask:
    step = Act(step=StepKind.JOIN_WORKER, target=Target(instance_id="i-new"), reason="a test")
    return StepWatchTask(cluster=record.key, step=step)


def test_watch_preempts_a_step_for_urgent_healing(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    world.cluster.hurry(600)
    master = next(iter(world.cluster.masters()))
    master.status = "Stopped"
    found = watch(access, watch_task(record), stop_after(1000))
    assert master.id in found.reason


def test_watch_continues_when_observations_fail(access: Access, record: ClusterRecord) -> None:
    settle(access, record)
    access.failing = {"observe"}
    with pytest.raises(WatchEndedError):
        watch(access, watch_task(record), stop_after(5))


def test_watch_ends_the_step_when_another_workflow_takes_over(
    access: Access, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    settle(access, record)

    def taken_over(_: object) -> ClusterRecord:
        raise TakenOverError("another workflow manages it now")

    monkeypatch.setattr(access, "record", taken_over)
    with pytest.raises(TakenOverError):
        watch(access, watch_task(record), stop_after(5))


def test_symptom_first_seen_by_a_watch_is_known_to_the_next_pass(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    worker = next(host for host in world.cluster.hosts.values() if host.node_pool)
    world.cluster.break_machine(worker.id)
    with pytest.raises(WatchEndedError):
        watch(access, watch_task(record), stop_after(1))
    first = dict(world.memories[record.name].memory.first_seen)
    assert first
    run_pass(access, record, memory_version=1)
    assert world.memories[record.name].memory.first_seen == first


def test_watch_does_not_store_the_backups_sizes_as_the_users(
    access: Access, world: World, record: ClusterRecord
) -> None:
    settle(access, record)
    stored = world.kept_objects[record.name]
    world.cluster.restore_objects(1, {})
    task = watch_task(record).model_copy(update={"unwritten": "the sizes are not written"})
    with pytest.raises(WatchEndedError):
        watch(access, task, stop_after(2))
    assert world.kept_objects[record.name] == stored


def test_watch_reports_the_progress_of_a_drain(access: Access, world: World, record: ClusterRecord) -> None:
    settle(access, record)
    world.statuses.clear()
    step = Act(step=StepKind.SHRINK_POOL, target=Target(node_pool="p", instance_ids=("i-w",)), reason="less")
    with pytest.raises(WatchEndedError):
        watch(access, StepWatchTask(cluster=record.key, step=step, report=True), stop_after(2))
    assert [status.draining for status in world.statuses] == [("i-w",), ("i-w",)]
