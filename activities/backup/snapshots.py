"""A snapshot on its way from an etcd member to the bucket; it never passes through the worker."""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from activities.machine.etcd_members import read_members
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import run_operation, start_unattended
from activities.support import clock
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupEntry, ObjectFacts, SnapshotFacts, Verification
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.nodes.backup_operations import (
    PARTS_AHEAD,
    PARTS_PER_COMMAND,
    discard_snapshot,
    parse_ciphertext_facts,
    parse_snapshot_facts,
    parse_uploaded_parts,
    parse_verification,
    remaining_parts,
    take_snapshot,
    upload_parts,
    verify_snapshot,
)
from wdrip.planning.backup.source import choose_backup_member, choose_surviving_member
from wdrip.planning.etcd.quorum import has_quorum

URL_SECONDS = 3600
"""How long a machine may use a URL: a part of 512 MiB at 1 MB/s needs nine minutes, and may be retried."""


@dataclass(frozen=True)
class LocalSnapshot:
    """A snapshot on its machine."""

    facts: SnapshotFacts
    ciphertext: ObjectFacts | None
    """What is sent, if the snapshot is encrypted."""
    arrived: dict[int, str]
    """ETags, by number, of the parts that were sent when it was taken."""

    @property
    def stored(self) -> ObjectFacts:
        """The object that the parts form."""
        return self.ciphertext or self.facts

    @property
    def has_arrived(self) -> bool:
        """Whether everything was sent; then the machine has removed its copy."""
        return not remaining_parts(self.stored.size, self.arrived)


@dataclass(frozen=True)
class Snapshots:
    """Snapshots of one cluster: how its machines and the bucket are reached."""

    ecs: EcsClient
    bucket: Bucket
    record: ClusterRecord

    def likely_source(self, memory: Memory) -> MachineState | None:
        """The machine to take a snapshot on by what is remembered of etcd's members; None when that is not
        enough. The machine itself finds out whether its member still takes writes."""
        machines = machines_in_service(self.ecs, self.record)
        running = {each.node_name: each for each in machines if each.status == "Running"}
        missing = {"health": Health.UNKNOWN}
        here = [
            each if each.name in running else each.model_copy(update=missing) for each in memory.last_members
        ]
        chosen = choose_backup_member(here, memory.different_members) if has_quorum(here) else None
        return running[chosen.name] if chosen else None

    def source(
        self, chosen: str = "", beyond: int | None = None, different: Collection[str] = ()
    ) -> tuple[MachineState, bool]:
        """The machine to take a snapshot on, and whether etcd has its quorum: `chosen` (an instance id) while
        its member is healthy.

        beyond: without a quorum, the answering member with the highest revision is used, if that is above
        this revision. different: see `choose_backup_member`. Raises TemporaryError when no member is suitable,
        PermanentError when none has a higher revision.
        """
        machines = machines_in_service(self.ecs, self.record)
        members = read_members(self.ecs, machines)
        if members is None:
            words = "no master lists etcd's members, so no backup can be taken"
            # There is nothing to wait for when the quorum is permanently lost.
            raise TemporaryError(words) if beyond is None else PermanentError(words)
        on = {machine.node_name: machine for machine in machines if machine.status == "Running"}
        fit = [each for each in members if each.name in on]
        before = [each for each in fit if on[each.name].instance_id == chosen]
        if beyond is not None and not has_quorum(members):
            return on[choose_surviving_member(before or fit, beyond, different).name], False
        return on[choose_backup_member(before or fit, different).name], True

    def begin(self, date: str) -> str:
        """Begin the upload; its id."""
        return self.bucket.begin_parts(self._key(date))

    def abort(self, date: str, upload_id: str) -> None:
        """Discard the parts of an upload that have arrived."""
        self.bucket.abort_parts(self._key(date), upload_id)

    def take(self, machine: MachineState, date: str, upload_id: str, *, quorum: bool) -> LocalSnapshot:
        """Take the snapshot, or read the facts of the one already taken for this date."""
        encrypt = self.record.config.backup.encrypt
        operation = take_snapshot(
            date,
            machine.private_ip,
            self.record.uid,
            quorum=quorum,
            encrypt=encrypt,
            upload_id=upload_id,
            urls=self._urls(date, upload_id, range(1, PARTS_AHEAD + 1)),
        )
        output = run_operation(self.ecs, machine.instance_id, operation)
        try:
            return LocalSnapshot(
                parse_snapshot_facts(output),
                parse_ciphertext_facts(output) if encrypt else None,
                parse_uploaded_parts(output),
            )
        except ValueError as error:
            raise PermanentError(
                f"{machine.instance_id} reported nothing about its snapshot: {error}"
            ) from error

    def send(
        self, machine: MachineState, date: str, upload_id: str, snapshot: LocalSnapshot
    ) -> dict[int, str]:
        """Send the parts that have not arrived from the machine; returns the ETags of all."""
        size, etags = snapshot.stored.size, dict(snapshot.arrived)
        while left := remaining_parts(size, etags):
            urls = self._urls(date, upload_id, left[:PARTS_PER_COMMAND])
            operation = upload_parts(date, upload_id, urls, size, encrypted=snapshot.ciphertext is not None)
            output = run_operation(self.ecs, machine.instance_id, operation)
            try:
                etags |= parse_uploaded_parts(output)
            except ValueError as error:
                raise PermanentError(
                    f"{machine.instance_id} reported nothing about what it uploaded: {error}"
                ) from error
        return etags

    def complete(self, date: str, upload_id: str, etags: Mapping[int, str], size: int) -> None:
        """Let the bucket assemble the parts, and check that the object is complete.

        Raises PermanentError when it is not.
        """
        key = self._key(date)
        # The upload is unknown when an earlier attempt completed it: nothing else can have made this object.
        with suppress(NotFoundError):
            self.bucket.complete_parts(key, upload_id, etags)
        found = self.bucket.head(key)
        if found is None or found.size != size:
            raise PermanentError(f"{key} did not arrive complete in the bucket; take another backup")

    def verify(self, machine: MachineState, entry: BackupEntry) -> tuple[Verification, str]:
        """Fetch the backup on the machine and verify that it restores; also returns the log of that."""
        url = self.bucket.presigned_get(entry.path, URL_SECONDS)
        output = run_operation(self.ecs, machine.instance_id, verify_snapshot(entry, url))
        try:
            return parse_verification(output, clock.now()), output
        except ValueError as error:
            raise PermanentError(f"{machine.instance_id} gave no verdict: {error}") from error

    def discard(self, instance_id: str, date: str) -> None:
        """Remove the machine's copy. If that fails, a later snapshot on the machine removes it."""
        start_unattended(self.ecs, instance_id, discard_snapshot(date))

    def _urls(self, date: str, upload_id: str, parts: Iterable[int]) -> dict[int, str]:
        key = self._key(date)
        return {part: self.bucket.presigned_part(key, upload_id, part, URL_SECONDS) for part in parts}

    def _key(self, date: str) -> str:
        return names.backup_key(self.record.name, date)
