"""Copies the changes that the old masters make during a recovery, so that no acknowledged write is lost.

The first pass copies most of them while the old masters still serve. The second pass fences the old masters
by stopping their API servers, and copies the rest. etcd keeps running, so that it can still be read.
If the first pass has found no quorum, the second one also starts the masters and members that are stopped.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import partial
from itertools import compress
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic
from typing import NamedTuple
from uuid import uuid4

from temporalio import activity

from activities.api.session import cluster_api
from activities.backup.backups import recall_memory
from activities.backup.replay import publish_replay
from activities.backup.snapshots import URL_SECONDS, parsing_output
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import START_SECONDS, query_machine, run_operation
from activities.recovery.old_machines import start_machines, stop_machines
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.secrets import read_bundle
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_both, run_parallel
from activities.support.waiting import pause
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import REACH_SECONDS
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.observation.cluster import MachineState
from wdrip.models.recovery.last_changes import LastChanges, OldMember
from wdrip.models.recovery.plan import format_same_recovery
from wdrip.nodes import last_changes as operations
from wdrip.nodes.backup_operations import parse_uploaded_parts
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.replay import replay_changes
from wdrip.planning.backup.last_changes import (
    choose_masters_to_boot,
    choose_source,
    demote_outdated,
    list_trusted_members,
    list_unread,
)
from wdrip.store.last_changes import read_exported_changes

ATTEMPTS = 5
"""From this attempt of an activity on, a temporary error ends the recovery. The API may be down meanwhile."""

QUERY_SECONDS = 90
"""How long a master may take to stop its API server, and to await an election or copy its member's data."""

BOOT_SECONDS = 90
"""How long a stopped master may take until it runs commands. After that, it counts as unreadable."""

UNFENCE_TIMEOUT = timedelta(minutes=2)
"""How long a master may take to start the rollback's command. It may just have been started."""


class _Reports(NamedTuple):
    """What the old masters have reported."""

    answered: list[MachineState]
    members: list[OldMember]
    empty: list[str]
    """The instance ids of the masters that have no data of etcd."""

    @property
    def has_quorum(self) -> bool:
        return any(member.has_quorum for member in self.members)


class RecoveryLastChanges(ActivityGroup):
    @stage_activity
    def catch_up(self, task: StageCall) -> LastChanges:
        """Copy the old masters' changes since the planned state, without disturbing them.

        Raises PermanentError if they have changes that cannot be copied.
        """
        with _advising_planned_state(task):
            masters, stopped = self._list_masters(task), self._list_masters(task, "Stopped")
            reports, is_serving = run_both(
                partial(self._inspect, task, masters), lambda: bool(masters) and self._is_serving(task)
            )
            if is_serving and not reports.has_quorum:
                raise TemporaryError("the API server works, but no master reports a working etcd member")
            silent = tuple(master.instance_id for master in masters if master not in reports.answered)
            point = task.plan.point
            planned = LastChanges(
                revision=(point or task.backup).revision,
                time=point.time if point else task.backup.taken_at,
                answered=tuple(master.instance_id for master in reports.answered),
                silent=silent,
                stopped=choose_masters_to_boot(
                    [master.instance_id for master in stopped],
                    silent,
                    has_quorum=reports.has_quorum,
                    were_rebooted=task.plan.only_while_lost,
                ),
            )
            return self._copy(task, planned, reports, task.backup.taken_at)

    @stage_activity
    def take_last_changes(self, task: StageCall) -> LastChanges:
        """Stop the old API servers, and copy the changes since `catch_up`. Raises as `catch_up` does."""
        reached = _require_caught_up(task)
        with _advising_planned_state(task):
            if frozen := [instance_id for instance_id in reached.stopped if instance_id in reached.silent]:
                stop_machines(self._ecs(task), task.record, frozen)
            boots = [partial(_boot, self._ecs(task), instance_id) for instance_id in reached.stopped]
            booted = compress(reached.stopped, run_parallel(boots, len(boots)))
            reports = self._fence(task, reached, [*reached.answered, *booted])
            if not reached.has_quorum:
                reports = reports._replace(members=demote_outdated(reports.members, reached.revision))
            read_at = reached.time if reached.has_quorum else task.backup.taken_at
            # If the masters are gone by now, the result must not claim to have all their changes.
            incomplete = reached.model_copy(update={"source": "", "has_quorum": False})
            result = self._copy(task, incomplete, reports, read_at)
            missing = list_unread(result, reports.members, reports.empty)
            if not missing:
                return result
            unread = tuple(instance.instance_id for instance in self._ecs(task).instances(ids=missing))
            return result.model_copy(update={"unread": unread})

    @stage_activity
    def unfence_old_masters(self, task: StageCall) -> None:
        """Roll back `take_last_changes`: start the old masters' API servers, and their stopped machines."""
        ecs, reached = self._ecs(task), _require_caught_up(task)

        def unfence(instance_id: str) -> None:
            try:
                run_operation(
                    ecs, instance_id, operations.unfence_api_server(task.attempt_id), UNFENCE_TIMEOUT
                )
            except PermanentError as error:
                activity.logger.warning(
                    "restarting %s, whose API server stays stopped: %s", instance_id, error
                )
                ecs.reboot_instance(instance_id, force=True)

        # A machine that starts is no longer fenced.
        running = _select(self._list_masters(task), [*reached.answered, *reached.stopped])
        calls = [partial(unfence, master.instance_id) for master in running]
        calls.append(partial(start_machines, ecs, task.record, [*reached.answered, *reached.silent]))
        run_parallel(calls, len(calls))

    def _fence(self, task: StageCall, reached: LastChanges, answered: Collection[str]) -> _Reports:
        """Make every old master refuse writes, and return what those that still run report afterwards.

        A master that runs no commands may still serve. While etcd has a quorum, its machine is stopped. That
        happens first, so that the other masters serve for as long as it takes.
        """
        running = self._list_masters(task)
        reachable, has_quorum = _select(running, answered), reached.has_quorum
        while True:
            if has_quorum and reachable and len(reachable) < len(running):
                unreachable = [master.instance_id for master in running if master not in reachable]
                stop_machines(self._ecs(task), task.record, unreachable)
                running = reachable
            reports = self._inspect(task, reachable, fence=task.attempt_id, expects_quorum=has_quorum)
            if reached.source and running and not reports.members:
                raise TemporaryError(f"etcd on {reached.source} has stopped responding")
            reachable, has_quorum = reports.answered, reports.has_quorum
            if not has_quorum or len(reachable) == len(running):
                return reports

    def _inspect(
        self,
        task: StageCall,
        masters: Sequence[MachineState],
        fence: str = "",
        *,
        expects_quorum: bool = False,
    ) -> _Reports:
        ecs = self._ecs(task)

        def ask(master: MachineState) -> tuple[str | None, OldMember | None]:
            operation = operations.inspect_old_master(
                master.private_ip,
                fence=fence,
                expects_quorum=expects_quorum,
                # Only behind the fence, so that the old cluster does not come back during the recovery.
                starts_member=bool(fence) and not expects_quorum,
            )
            output = _query(ecs, master.instance_id, operation)
            return output, operations.parse_member(output or "", master, clock.now())

        answers = run_parallel([partial(ask, master) for master in masters], len(masters))
        outputs = [(master, output) for master, (output, _) in zip(masters, answers, strict=True)]
        return _Reports(
            answered=[master for master, output in outputs if output is not None],
            members=[member for _, member in answers if member is not None],
            empty=[master.instance_id for master, output in outputs if operations.is_empty(output or "")],
        )

    def _copy(
        self, task: StageCall, reached: LastChanges, reports: _Reports, read_at: datetime
    ) -> LastChanges:
        """Bring the new master from the state `reached` to the newest one of the reporting members."""
        if not reports.members:
            return reached
        memory = recall_memory(self._clients, task.record)
        trusted = list_trusted_members(
            reports.members, task.backup.member, memory.different_members, is_split=memory.split
        )
        source = choose_source(trusted, reached.revision, read_at)
        if source is None:
            raise PermanentError(
                "etcd's members have different data, and the backup's member does not respond"
            )
        member, since = source
        reached = reached.model_copy(update={"source": member.instance_id, "has_quorum": member.has_quorum})
        if since is None:
            return reached
        time = clock.now()
        (master,) = _select(reports.answered, [member.instance_id])
        revision = self._replay(task, master, since, has_quorum=member.has_quorum)
        return reached.model_copy(update={"revision": revision, "time": time})

    def _replay(self, task: StageCall, master: MachineState, since: int, *, has_quorum: bool) -> int:
        """Replay the master's changes after `since` on the new master, and return their last revision."""
        bucket, new_master = self._clients.bucket(task.record.provider), task.node.machine
        staged = names.staged_secrets_key(task.record.name, task.attempt_id)
        secrets = read_bundle(self._clients, task.record, staged)
        with TemporaryDirectory(prefix="wdrip-replay-") as folder:
            path = Path(folder, "exported")
            exported = self._export(task, master, since, path, has_quorum=has_quorum)
            changes = read_exported_changes(path, exported, since, secrets.backup_keys)
            with publish_replay(bucket, task.backup, changes, secrets.backup_key) as published:
                operation = replay_changes(published, new_master.private_ip, seen_revision=exported.revision)
                run_operation(self._ecs(task), new_master.instance_id, operation)
        return exported.revision

    def _export(
        self, task: StageCall, master: MachineState, since: int, path: Path, *, has_quorum: bool
    ) -> operations.ExportedChanges:
        """Write the master's encrypted changes to `path`. They pass through the bucket."""
        bucket = self._clients.bucket(task.record.provider)
        key = names.backup_dump_key(task.backup.name, task.backup.date, f"changes-{uuid4().hex[:12]}")
        upload_id = bucket.begin_parts(key)
        try:
            urls = {
                part: bucket.presigned_part(key, upload_id, part, URL_SECONDS)
                for part in operations.EXPORT_PARTS
            }
            export = operations.export_changes(
                master.private_ip, since, upload_id, urls, has_quorum=has_quorum
            )
            output = run_operation(self._ecs(task), master.instance_id, export)
            with parsing_output(f"{master.instance_id} did not report its changes"):
                exported, etags = operations.parse_exported_changes(output), parse_uploaded_parts(output)
            bucket.complete_parts(key, upload_id, etags)
            bucket.download(key, path)
            return exported
        finally:
            # If this fails, retention deletes the object together with the snapshot.
            with suppress(WdripError):
                bucket.abort_parts(key, upload_id)
                bucket.delete(key)

    def _is_serving(self, task: StageCall) -> bool:
        """True if an old API server works. After a lost quorum, the stage `look-again` finds that out."""
        if task.plan.only_while_lost:
            return False
        try:
            with cluster_api(self._clients, task.record) as api:
                api.request_seconds = REACH_SECONDS
                api.check_health()
        except WdripError:
            return False
        return True

    def _list_masters(self, task: StageCall, status: str = "Running") -> list[MachineState]:
        return [
            machine
            for machine in machines_in_service(self._ecs(task), task.record)
            if machine.role == names.ROLE_MASTER and machine.status == status
        ]

    def _ecs(self, task: StageCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)


def _boot(ecs: EcsClient, instance_id: str) -> bool:
    """Start the machine if it is stopped, and return whether it accepts commands within BOOT_SECONDS."""
    deadline = monotonic() + BOOT_SECONDS
    with suppress(PermanentError, InvalidInput):
        while monotonic() < deadline:
            with suppress(TemporaryError):
                instance = ecs.instance(instance_id)
                if instance is None:
                    return False
                if instance.status == "Stopped":
                    ecs.start_instance(instance_id)
                elif instance.status == "Running" and ecs.assistant_ready(instance_id):
                    return True
            pause(0.5)
    return False


def _query(ecs: EcsClient, instance_id: str, operation: NodeOperation) -> str | None:
    """Return the operation's output; None if the machine does not start it in time, or if it fails.

    Raises TemporaryError if the cloud rejects the command, which says nothing about the machine.
    """
    deadline = monotonic() + START_SECONDS
    while True:
        result = query_machine(ecs, instance_id, operation, QUERY_SECONDS)
        if result.refused:
            raise TemporaryError(f"{instance_id} cannot be queried: {result.refused}")
        # One failed call of the cloud's API does not make a machine unreadable.
        if result.answered or monotonic() >= deadline:
            return result.output
        pause(1)


@contextmanager
def _advising_planned_state(task: StageCall) -> Iterator[None]:
    """End the recovery after a failure, and say how to recover without the last changes."""
    try:
        yield
    except (WdripError, OSError) as error:
        if isinstance(error, TemporaryError) and activity.info().attempt < ATTEMPTS:
            raise
        raise PermanentError(
            f"the old masters' last changes cannot be taken: {error}",
            remedy=f"`{format_same_recovery(task.plan)}` recovers without them",
        ) from error


def _require_caught_up(task: StageCall) -> LastChanges:
    if task.last_changes is None:
        raise ValueError("the stage `catch-up` has not run yet")
    return task.last_changes


def _select(masters: Sequence[MachineState], instance_ids: Collection[str]) -> list[MachineState]:
    return [master for master in masters if master.instance_id in instance_ids]
