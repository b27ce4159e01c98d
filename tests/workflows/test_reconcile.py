"""Reconciling: masters and pools reach their desired state, one step at a time, whatever happens."""

import asyncio
import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

import pytest
from temporalio.client import WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError

from tests.workflows.reconciled import assert_is_reconciled
from tests.workflows.recovery.helpers import start, until_condition, until_waiting_for
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.fast import connect
from tests.world.history_size import (
    LONGEST_DRAIN,
    MAX_HISTORY_BYTES,
    MAX_HISTORY_EVENTS,
    MAX_SIGNALS,
    SIZES,
    Size,
    fill,
    longest_drain,
)
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.failures import INVALID_INPUT
from wdrip.models.api.conditions import Reason
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.settings import Settings
from wdrip.models.observation.cluster import CrdState
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.master_replicas import check_replicas

BACKUPS = 12
"""Every backup adds the same to the history, so a few show what a day of them adds."""
BACKUPS_A_DAY = 24 * 6
MAX_BACKUPS_A_DAY = 24 * 60
"""By the shortest interval that a policy may have."""


async def test_masters_go_from_one_to_three_to_five_and_back_and_every_step_is_recorded(stage: Stage) -> None:
    await stage.start_running()
    world, cluster = stage.world, stage.world.cluster

    def is_indexed() -> bool:
        return {machine.instance_id for machine in world.index[stage.name].machines} == set(world.machines)

    for count in (3, 5, 3, 1):
        cluster.scale(count)
        await stage.until_masters(count)
        await stage.until_seen(f"{count} masters in the index", is_indexed)

    assert cluster.broken_rules == []
    assert [machine for _, machine in world.machines.values()] == [
        master.record for master in cluster.masters()
    ]
    assert cluster.backups >= 8
    done = await stage.operations()
    assert {item.outcome for item in done} == {Outcome.DONE}
    assert [item.what for item in done[:4]] == ["LaunchMaster", "BackUp", "JoinEtcd", "PromoteMember"]
    assert all(item.why for item in done)


async def test_deleted_index_entry_is_written_again(stage: Stage) -> None:
    await stage.start_running()
    entry = stage.world.index.pop(stage.name)
    stage.world.cluster.tick()
    await stage.until_seen("written again", lambda: stage.name in stage.world.index)
    assert stage.world.index[stage.name].uid == entry.uid
    await assert_is_reconciled(stage)


async def test_the_bucket_has_a_copy_of_the_objects_as_they_are(stage: Stage) -> None:
    await stage.start_running()
    stage.world.cluster.apply_pool("blue", 2)

    def kept() -> bool:
        copy = stage.world.kept_objects.get(stage.name)
        blue = copy.pool("blue") if copy else None
        return blue is not None and blue.spec["infra"]["desiredCapacity"] == 2

    await stage.until_seen("kept", kept)
    stage.world.cluster.api_up = False
    stage.world.cluster.tick()
    await until_waiting_for(stage, "API server")
    assert kept()


async def test_status_reports_every_attempt_once(stage: Stage) -> None:
    await stage.start_running()
    stage.world.cluster.scale(2)
    await stage.until_masters(2)

    def reported() -> int:
        return sum(len(status.done) for status in stage.world.statuses)

    # The last step may be recorded, and reported, a moment after the world shows it.
    async with asyncio.timeout(ENOUGH_SECONDS):
        while reported() != len(await stage.operations()):
            await asyncio.sleep(POLL_SECONDS)
    assert any(isinstance(status.plan.masters, Act) for status in stage.world.statuses)


async def test_changed_target_takes_effect_after_the_running_step(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("join_etcd", Fault.HANGS)
    stage.world.cluster.scale(5)
    await stage.until_called("join_etcd")
    stage.world.cluster.scale(1)
    stage.world.lift_faults()
    await stage.until_masters(1)

    assert stage.world.cluster.broken_rules == []
    assert stage.world.calls.count("join_etcd") == 1
    assert len(stage.world.machines) == 1


async def test_pools_grow_shrink_and_are_deleted(stage: Stage) -> None:
    await stage.start_running()
    cluster = stage.world.cluster
    cluster.apply_pool("blue", 3)
    cluster.apply_pool("green", 2)
    await stage.until_seen("grown", lambda: len(cluster.workers("blue")) + len(cluster.workers("green")) == 5)
    cluster.apply_pool("blue", 1)
    await stage.until_seen("shrunk", lambda: len(cluster.workers("blue")) == 1)
    cluster.apply_pool("green", 2, deleting=True)
    await stage.until_seen("released", lambda: "green" not in cluster.pools)

    assert cluster.workers("green") == []
    assert len(stage.world.machines) == 2
    assert cluster.broken_rules == []


@pytest.mark.parametrize(
    "definitions",
    [(NODE_POOL_CRD,), (MASTER_SET_CRD,), (MASTER_SET_CRD, NODE_POOL_CRD)],
    ids=["NodePool", "MasterSet", "both"],
)
async def test_deleted_crd_is_restored_with_its_objects_and_no_machine_is_deleted(
    stage: Stage, definitions: tuple[str, ...]
) -> None:
    await stage.start_running(masters=3)
    cluster = stage.world.cluster
    await with_workers(stage, blue=2, green=1)
    machines, before = dict(stage.world.machines), dict(cluster.definitions)
    # A CRD that is missing must stay so for a while.
    cluster.fast_forward(90)
    cluster.delete_crds(*definitions)
    await stage.until_seen("defined again", lambda: are_recreated(stage, before, *definitions))
    await stage.until_seen("settled", lambda: cluster.pools.keys() >= {"blue", "green"})

    assert cluster.master_set is not None
    assert cluster.master_set.replicas == 3
    wanted = {name: each.desired for name, each in cluster.pools.items() if not each.deleting}
    assert wanted == {"default-nodepool": 0, "blue": 2, "green": 1}
    assert dict(stage.world.machines) == machines
    assert "shrink_pool" not in stage.world.calls
    # It is still managed.
    cluster.apply_pool("blue", 3)
    await stage.until_seen("grown", lambda: len(cluster.workers("blue")) == 3)
    assert cluster.broken_rules == []


async def test_missing_crds_are_observed_twice_and_then_recreated(stage: Stage) -> None:
    await stage.start_running()
    cluster = stage.world.cluster
    await with_workers(stage, blue=2)
    machines, before = dict(stage.world.machines), dict(cluster.definitions)
    cluster.lose_crds()
    progress = await until_condition(stage, Reason.CRD_DELETED)
    assert MASTER_SET_CRD in progress.waiting_for
    assert "restore_definitions" not in stage.world.calls
    assert progress.waiting_until is not None
    cluster.fast_forward(90)
    cluster.tick()
    await stage.until_seen("defined again", lambda: are_recreated(stage, before, *before))

    assert cluster.pools["blue"].desired == 2
    assert dict(stage.world.machines) == machines


async def test_crd_that_a_user_recreated_gets_its_objects_back(stage: Stage) -> None:
    await stage.start_running()
    cluster = stage.world.cluster
    await with_workers(stage, blue=2)
    machines = dict(stage.world.machines)
    cluster.lose_crds()
    cluster.recreate_crds()
    await stage.until_seen("made again", lambda: "blue" in cluster.pools)

    assert cluster.master_set is not None
    assert dict(stage.world.machines) == machines


async def test_pool_deletion_continues_after_its_crd_is_restored(stage: Stage) -> None:
    await stage.start_running()
    cluster = stage.world.cluster
    await with_workers(stage, blue=2, green=1)
    before = dict(cluster.definitions)
    stage.world.fail("shrink_pool", Fault.HANGS)
    cluster.apply_pool("green", 1, deleting=True)
    await stage.until_called("shrink_pool")
    cluster.delete_crds(NODE_POOL_CRD)
    stage.world.lift_faults()
    await stage.until_seen("defined again", lambda: are_recreated(stage, before, NODE_POOL_CRD))
    await stage.until_seen("green gone", lambda: "green" not in cluster.pools)

    assert cluster.workers("green") == []
    assert len(cluster.workers("blue")) == 2


async def with_workers(stage: Stage, **pools: int) -> None:
    cluster = stage.world.cluster
    for name, desired in pools.items():
        cluster.apply_pool(name, desired)
    await stage.until_seen(
        "grown", lambda: all(len(cluster.workers(name)) == desired for name, desired in pools.items())
    )
    await stage.until_idle()


def are_recreated(stage: Stage, before: Mapping[str, CrdState], *names: str) -> bool:
    """True if these CRDs were created again."""
    now = stage.world.cluster.definitions
    return len(now) == len(before) and all(
        now[name].is_usable and now[name].uid != before[name].uid for name in names
    )


async def test_status_reports_progress_while_a_pool_grows(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("grow_pools", Fault.HANGS)
    stage.world.cluster.apply_pool("blue", 2)
    await stage.until_called("grow_pools")

    def machines_reported() -> int:
        return sum(
            machine.node_pool == "blue" for machine in stage.world.statuses[-1].observed.observation.machines
        )

    await stage.until_seen("reported", lambda: machines_reported() == 2)
    assert await stage.operations() == []
    stage.world.lift_faults()


async def test_a_scale_writes_the_number_of_masters(stage: Stage) -> None:
    await stage.start_running()
    accepted = await stage.scale(2)
    await stage.until_masters(2)

    warning = check_replicas(2)
    assert warning.reason is Reason.EVEN_MASTERS
    assert warning.message in accepted.notes
    asked = (await stage.operations())[0]
    assert (asked.what, asked.subject, asked.why) == ("scale", "masters to 2", "requested by a test")


async def test_a_scale_during_a_step_waits_for_its_end(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("join_etcd", Fault.HANGS)
    await stage.scale(3)
    await stage.until_called("join_etcd")
    accepted = await stage.scale(1)

    (step,) = (step for step in (await stage.progress()).steps if step.status is StepStatus.RUNNING)
    assert any(step.title in note for note in accepted.notes)
    assert stage.world.calls.count("set_replicas") == 1
    stage.world.lift_faults()
    await stage.until_masters(1)
    assert stage.world.cluster.broken_rules == []


async def test_scale_below_one_master_is_refused(stage: Stage) -> None:
    await stage.start_running()
    for target in (0, -1):
        with pytest.raises(WorkflowUpdateFailedError) as refused:
            await stage.scale(target)

        cause = refused.value.cause
        assert isinstance(cause, ApplicationError)
        assert (cause.type, cause.details[0]) == (INVALID_INPUT, "target-count"), target
    assert "set_replicas" not in stage.world.calls


async def test_scale_during_a_create_is_refused(stage: Stage) -> None:
    stage.world.fail("await_stack", Fault.HANGS)
    await stage.create()
    await stage.until_called("await_stack")
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.scale(3)

    assert Phase.CREATING in str(refused.value.cause)


async def test_scale_adopts_a_cluster_whose_workflow_is_gone(stage: Stage) -> None:
    await stage.start_running()
    await stage.handle.terminate("the Temporal database is lost")
    await stage.scale(2, record=stage.world.index[stage.name])
    await stage.until_masters(2)

    assert stage.world.cluster.broken_rules == []


async def test_a_step_that_fails_is_reported_with_the_time_of_the_next_try(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("launch_master", Fault.REFUSED)
    stage.world.cluster.scale(3)
    progress = await until_waiting_for(stage, "launch_master was refused")

    assert progress.phase is Phase.RUNNING
    assert progress.waiting_since is not None
    assert progress.waiting_until is not None
    assert timedelta() < progress.waiting_until - progress.waiting_since <= timedelta(minutes=1)
    assert "again" in progress.then
    failed = (await stage.operations())[-1]
    assert (failed.what, failed.outcome) == ("LaunchMaster", Outcome.FAILED)
    assert "was refused" in failed.detail
    assert stage.world.calls.count("launch_master") == 1


async def test_a_step_that_would_begin_too_late_is_decided_on_again(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("launch_master", Fault.OUTDATED)
    stage.world.cluster.scale(2)
    await stage.until_masters(2)
    first = next(operation for operation in await stage.operations() if operation.what == "LaunchMaster")
    assert first.detail.startswith("preempted")


async def test_step_that_stalls_three_times_counts_as_failed(stage: Stage) -> None:
    """Like a drain whose cordon an admission webhook blocks."""
    await stage.start_running()
    stage.world.fail("launch_master", Fault.STALLS)
    stage.world.cluster.scale(2)
    await until_waiting_for(stage, "no try succeeded")
    tries = [operation for operation in await stage.operations() if operation.what == "LaunchMaster"]
    assert [item.detail for item in tries] == [*["preempted: no try succeeded"] * 2, "no try succeeded"]


async def test_a_lost_reply_makes_no_second_machine(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("launch_master", Fault.REPLY_LOST)
    stage.world.cluster.scale(2)
    await stage.until_masters(2)

    assert stage.world.calls.count("launch_master") == 2
    assert len(stage.world.machines) == 2


@pytest.mark.parametrize("step", ["launch_master", "join_etcd", "take_backup"])
async def test_a_delete_during_a_step_ends_it_and_leaves_nothing(stage: Stage, step: str) -> None:
    await stage.start_running()
    # The delete's own last backup does not hang.
    stage.world.fail(step, Fault.HANGS, when=lambda: stage.world.calls.count(step) == 1)
    stage.world.cluster.scale(3)
    await stage.until_called(step)
    await stage.delete()
    # At once: otherwise `watch` would mistake `keep, Running` for completion.
    progress = await stage.progress()
    assert progress.operation == "delete"
    assert progress.phase in (Phase.DELETING, Phase.DELETED)
    ended = [shown.name for shown in progress.steps if shown.finished]
    assert ended[:1] in ([], ["last-backup"])

    assert "deleted" in await stage.result()
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_delete_does_not_wait_for_an_observation(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("observe", Fault.HANGS)
    looks = stage.world.looks.count("observe")
    stage.world.cluster.scale(3)
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > looks)
    await stage.delete()

    assert "deleted" in await stage.result()
    assert stage.world.billed() == []


async def test_a_machine_that_fails_is_healed(stage: Stage) -> None:
    await stage.start_running(workers=3)
    cluster = stage.world.cluster
    # Remediations wait for minutes.
    cluster.fast_forward(90)
    broken = cluster.workers("blue")[0]
    cluster.break_machine(broken.id)
    await stage.until_seen("healed", lambda: broken.works)

    async with asyncio.timeout(ENOUGH_SECONDS):
        while not (restarts := [done for done in await stage.operations() if done.what == "RestartServices"]):
            await asyncio.sleep(POLL_SECONDS)
    (done,) = restarts
    assert done.subject == broken.id
    assert "not Ready" in done.why


async def test_machines_whose_tags_are_missing_for_minutes_stay(stage: Stage) -> None:
    await stage.start_running(masters=3)
    cluster = stage.world.cluster
    await with_workers(stage, blue=3)
    await stage.until_idle()
    done = await stage.operations()
    hosts, members = dict(cluster.hosts), dict(cluster.members)
    cluster.untag([host for host in hosts if host != cluster.masters()[0].id])
    # Four minutes pass on the cluster's clock, with an observation in each.
    for _ in range(4):
        cluster.advance(timedelta(minutes=1))
        await idle_rounds(stage, 1)
    reported = await until_condition(stage, Reason.TAGS_MISSING)
    assert "wdrip restores" in reported.waiting_for
    assert await stage.operations() == done
    assert (cluster.hosts, set(cluster.members)) == (hosts, set(members))
    # The tags do not return by themselves: wdrip restores them.
    cluster.advance(timedelta(minutes=2))
    cluster.tick()
    await stage.until_seen("tagged", lambda: not cluster.untagged)
    await idle_rounds(stage, 1)
    assert [operation.what for operation in (await stage.operations())[len(done) :]] == [
        "TagMachines",
        "TagMachines",
    ]
    assert cluster.hosts == hosts
    assert cluster.broken_rules == []


async def test_a_lost_quorum_without_a_backup_is_reported_and_destroys_nothing(stage: Stage) -> None:
    await stage.start_running(masters=3)
    cluster = stage.world.cluster
    machines = dict(stage.world.machines)
    cluster.fast_forward(90)
    for host in cluster.masters()[:2]:
        cluster.lose(host.id)
    progress = await until_condition(stage, Reason.QUORUM_LOST)

    assert "come back" in progress.waiting_for
    assert "no backups" in progress.waiting_for
    assert len(cluster.hosts) == 1
    assert set(stage.world.machines) == set(machines)


async def test_lost_quorum_preempts_a_blocked_step(stage: Stage) -> None:
    """The survivor is the machine that joins, and waits for an API server that will not come."""
    await stage.start_running()
    cluster = stage.world.cluster
    stage.world.fail("join_control_plane", Fault.HANGS)
    cluster.scale(3)
    await stage.until_called("join_control_plane")
    cluster.fast_forward(90)
    for host in cluster.masters()[:2]:
        cluster.lose(host.id)
    await until_condition(stage, Reason.QUORUM_LOST)

    preempted = next(
        operation for operation in await stage.operations() if operation.what == "JoinControlPlane"
    )
    assert preempted.detail.startswith("preempted")
    assert "quorum" in preempted.detail
    assert stage.world.calls.count("join_control_plane") == 1


async def test_pools_wait_while_a_master_is_healed(stage: Stage) -> None:
    await stage.start_running(masters=3)
    cluster = stage.world.cluster
    stage.world.fail("grow_pools", Fault.HANGS)
    cluster.apply_pool("blue", 2)
    await stage.until_called("grow_pools")
    cluster.fast_forward(90)
    broken = cluster.masters()[0]
    cluster.break_machine(broken.id)
    await stage.until_seen("healed", lambda: broken.works)
    stage.world.lift_faults()
    await stage.until_seen("grown", lambda: len(cluster.workers("blue")) == 2)

    assert [
        operation.detail.partition(":")[0]
        for operation in await stage.operations()
        if operation.what == "GrowPools"
    ] == ["preempted"]


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("others", "minutes"), [(None, 10), (SIZES[1], 240)], ids=["small", "1,000 Nodes"])
@pytest.mark.long
async def test_a_drain_of_a_day_adds_only_its_backups_to_the_history(
    stage: Stage, others: Size | None, minutes: int
) -> None:
    """`make bench` also observes the large cluster once a minute."""
    await stage.start_running()
    cluster, pause = stage.world.cluster, timedelta(minutes=minutes)
    if others:
        fill(stage, others)
    began = cluster.now()
    added = await longest_drain(stage, pause, BACKUPS)

    assert stage.world.looks.count("write_status") >= LONGEST_DRAIN / pause
    assert stage.world.statuses[-1].draining
    assert stage.world.statuses[-1].observed.observation.at - began >= LONGEST_DRAIN
    history = (await stage.handle.fetch_history()).events
    scheduled = [item.activity_task_scheduled_event_attributes for item in history]
    deadlines = {item.activity_type.name: item.schedule_to_close_timeout.ToTimedelta() for item in scheduled}
    assert deadlines["watch_step"] > deadlines["shrink_pool"] > LONGEST_DRAIN
    size, events = sum(item.ByteSize() for item in added) / BACKUPS, len(added) / BACKUPS
    assert events <= 4
    assert size * BACKUPS_A_DAY < MAX_HISTORY_BYTES / 100
    shares = (size / MAX_HISTORY_BYTES, events / MAX_HISTORY_EVENTS, 1 / MAX_SIGNALS)
    assert max(shares) * MAX_BACKUPS_A_DAY < 0.15
    stage.world.lift_faults()
    await stage.until_seen("shrunk", lambda: len(cluster.workers("blue")) == 1)


async def test_new_temporal_worker_continues_interrupted_work(temporal_address: str) -> None:
    step = "launch_master"
    client = await connect(temporal_address)
    stage = Stage(client)
    async with stage.worker(grace=timedelta()):
        await stage.start_running()
        stage.world.fail(step, Fault.HANGS)
        stage.world.cluster.scale(2)
        await stage.until_called(step)
    stage.world.lift_faults()
    async with stage.worker():
        await stage.until_masters(2)

    assert stage.world.cluster.broken_rules == []
    assert len(stage.world.machines) == 2


async def test_a_watch_takes_no_slot_of_steps_or_passes(
    temporal_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.SLOTS", dict.fromkeys(names.Queue, 1))
    client = await connect(temporal_address)
    stage = Stage(client)
    async with stage.worker():
        await stage.start_running()
        await assert_is_reconciled(stage)


async def test_an_idle_cluster_costs_at_most_24_activities_and_120_heartbeats_an_hour(stage: Stage) -> None:
    """A pass each round, a watch over many rounds, and the check of the backups."""
    await stage.start_running()
    passes, watches = (stage.world.looks.count(item) for item in ("observe", "await_change"))
    await stage.configure(Settings(deletion_protection=True))
    await stage.until_seen("a pass", lambda: stage.world.looks.count("observe") > passes)
    await stage.until_idle()
    assert stage.world.looks.count("await_change") == watches, "the watch goes on over a pass"

    history = (await stage.handle.fetch_history()).events
    timers = [
        item.timer_started_event_attributes
        for item in history
        if item.HasField("timer_started_event_attributes")
    ]
    started = [
        item.activity_task_scheduled_event_attributes
        for item in history
        if item.HasField("activity_task_scheduled_event_attributes")
    ]
    watch = next(item for item in reversed(started) if item.activity_type.name == "await_change")
    rounds = HOUR / timers[-1].start_to_fire_timeout.ToTimedelta()
    others = rounds + HOUR / CHECK_OF_BACKUPS
    assert rounds == 12
    assert others + HOUR / watch.schedule_to_close_timeout.ToTimedelta() <= 24
    # The SDK sends them after four fifths of the time-out; a short activity sends one.
    assert others + HOUR / (0.8 * watch.heartbeat_timeout.ToTimedelta()) <= 120


HOUR = timedelta(hours=1)
CHECK_OF_BACKUPS = timedelta(minutes=10)


async def idle_rounds(stage: Stage, count: int) -> None:
    """Let so many watches end with nothing new."""
    for _ in range(count):
        stage.world.cluster.tick()
        await stage.until_idle()


async def test_pass_after_a_wait_gets_its_due_time(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """The worker's metrics show how late it begins."""
    monkeypatch.setattr("tests.world.fast.SPEED", 1)
    await stage.start_running()
    stage.world.fail("launch_master", Fault.REFUSED)
    stage.world.cluster.scale(3)
    await until_waiting_for(stage, "was refused")
    await stage.until_idle()
    passes = stage.world.looks.count("observe")
    await stage.until_seen("another pass", lambda: stage.world.looks.count("observe") > passes)

    due, timers = list[datetime](), list[datetime]()
    for event in (await stage.handle.fetch_history()).events:
        scheduled = event.activity_task_scheduled_event_attributes
        if event.HasField("workflow_task_started_event_attributes"):
            now = event.event_time.ToDatetime(UTC)
        elif event.HasField("timer_started_event_attributes"):
            timers.append(now + event.timer_started_event_attributes.start_to_fire_timeout.ToTimedelta())
        elif scheduled.activity_type.name == "reconcile_pass":
            found = json.loads(scheduled.input.payloads[0].data).get("due")
            due += [datetime.fromisoformat(found)] if found else []
    assert due
    assert min(abs(due[-1] - end) for end in timers) < timedelta(milliseconds=10)


async def reported_backups(stage: Stage) -> BackupHealth:
    """Return the first backup health that the status reports."""
    statuses = stage.world.statuses
    await stage.until_seen("reported", lambda: any(status.backups for status in statuses))
    return next(status.backups for status in statuses if status.backups)


async def test_backup_health_is_in_status_search_attribute_and_web_ui(stage: Stage) -> None:
    stage.world.backup_health = BackupHealth(ok=False, reason="BackupTooOld", message="7 missed")
    await stage.start_running()
    reported = await reported_backups(stage)
    assert (reported.ok, reported.reason, reported.message) == (False, "BackupTooOld", "7 missed")
    described = await stage.handle.describe()
    assert described.search_attributes[names.SEARCH_BACKUP] == ["BackupTooOld"]
    metadata = await stage.handle.query("__temporal_workflow_metadata")
    assert "BackupTooOld: 7 missed" in metadata.current_details


async def test_backups_are_not_checked_in_every_pass(stage: Stage) -> None:
    await stage.start_running()
    await idle_rounds(stage, 2)
    assert stage.world.looks.count("observe") >= 3
    assert stage.world.looks.count("check_backups") == 1


async def test_failed_backup_check_is_reported_and_blocks_nothing(stage: Stage) -> None:
    stage.world.fail("check_backups", Fault.REFUSED)
    await stage.start_running()
    assert (await reported_backups(stage)).reason == "BackupsUnknown"
    await assert_is_reconciled(stage)


async def test_deleted_schedule_is_recreated(stage: Stage) -> None:
    state = add_running_cluster(stage.world, example_config(stage.name))
    stage.world.schedules.clear()
    await start(stage, state)
    await stage.until_seen("a schedule", lambda: stage.name in stage.world.schedules)
    assert [operation.what for operation in await stage.until_operations(1)] == ["schedule"]
