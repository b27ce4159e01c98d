"""The state of one pass, and the documents that it loads from and saves to the bucket."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from temporalio import activity
from temporalio.exceptions import CancelledError

from activities.observation.cluster import observe
from activities.reconcile.status import StatusTask, write_status
from activities.reconcile.tasks import Forget, PassTask, RecordChange, StepWatchTask
from activities.store.index import read_stored_objects
from activities.store.memory import LoadedMemory, read_memory, write_memory
from activities.store.records import DOCUMENTS, lock_record, read_record
from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, Observed
from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.stored_memory import REWRITE_AFTER, StoredMemory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.credentials import forget_denied_attempts
from wdrip.planning.facts.known_machines import retain_workers
from wdrip.planning.facts.local_data import add_mounts, mark_forgotten, mark_restored
from wdrip.planning.pools.autoscaler.plan import record_scaling
from wdrip.planning.reconcile.update import update_memory

Task = PassTask | StepWatchTask


class Access(Protocol):
    """Everything that a pass reads and writes; tests simulate it. Every method may raise WdripError."""

    def record(self, cluster: ClusterKey) -> ClusterRecord: ...

    def save_record(self, record: ClusterRecord, before: ClusterRecord) -> None:
        """Write the record, unless the stored one has changed since `before`."""

    def memory(self, cluster: ClusterKey) -> LoadedMemory: ...

    def save_memory(self, cluster: ClusterKey, memory: StoredMemory) -> None: ...

    def objects(self, record: ClusterRecord) -> tuple[StoredObjects | None, bool]:
        """Return the copy of MasterSet and NodePools, if there is one, and whether it is in the bucket."""

    def save_objects(self, record: ClusterRecord, objects: StoredObjects) -> None: ...

    def credentials(self, record: ClusterRecord) -> str:
        """Return a value that changes when a user replaces the credentials, and that reveals no secret."""

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed: ...

    def write_status(self, task: StatusTask) -> None: ...


class CloudAccess:
    """The real `Access`. While the bucket is unreachable, documents come from this process's cache."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def record(self, cluster: ClusterKey) -> ClusterRecord:
        return read_record(self._clients, cluster)

    def save_record(self, record: ClusterRecord, before: ClusterRecord) -> None:
        bucket = self._clients.bucket(record.provider)
        text = record.model_dump_json(by_alias=True, indent=2)
        with lock_record(record.uid):
            _raise_if_cancelled()
            # The cached copy would hide a newer record.
            now = read_record(self._clients, before.key, fresh=True)
            if (now.revision, now.updated, now.pause) != (before.revision, before.updated, before.pause):
                raise TemporaryError(f"the record of {record.name} was changed meanwhile")
            # Do not cache a failed write: the next pass must observe the change again, and retry.
            DOCUMENTS.write(bucket, names.cluster_key(record.name), text.encode(), cache_on_failure=False)

    def memory(self, cluster: ClusterKey) -> LoadedMemory:
        return read_memory(self._clients, cluster, overwrites=True)

    def save_memory(self, cluster: ClusterKey, memory: StoredMemory) -> None:
        _raise_if_cancelled()
        write_memory(self._clients, cluster, memory)

    def objects(self, record: ClusterRecord) -> tuple[StoredObjects | None, bool]:
        objects = read_stored_objects(self._clients, record)
        key = names.stored_objects_key(record.name)
        return objects, DOCUMENTS.is_stored(self._clients.bucket(record.provider), key)

    def save_objects(self, record: ClusterRecord, objects: StoredObjects) -> None:
        _raise_if_cancelled()
        bucket, text = self._clients.bucket(record.provider), objects.model_dump_json(indent=2)
        DOCUMENTS.write(bucket, names.stored_objects_key(record.name), text.encode(), cache_on_failure=True)

    def credentials(self, record: ClusterRecord) -> str:
        provider = self._clients.provider(record.provider)
        identity = f"{provider.account} {provider.credentials.model_dump_json()}"
        return hashlib.sha256(identity.encode()).hexdigest()[:16]

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed:
        return observe(self._clients, record, memory)

    def write_status(self, task: StatusTask) -> None:
        _raise_if_cancelled()
        write_status(self._clients, task)


def _raise_if_cancelled() -> None:
    """Keep a cancelled pass from writing: a delete may be running, or a newer pass may have written."""
    if activity.in_activity() and activity.is_cancelled():
        raise CancelledError("the workflow has cancelled this pass")


@dataclass
class PassContext:
    """One observation, with the documents that were updated from it."""

    access: Access
    task: Task
    record: ClusterRecord
    loaded: LoadedMemory
    previous: Memory
    """The memory before the observation."""
    observed: Observed
    memory: Memory
    """The memory that the pass will save."""
    objects: StoredObjects | None
    """The bucket's copy of MasterSet and NodePools, as users last wrote them."""
    objects_stored: bool
    """True if that copy is up to date."""
    notes: list[str]
    """See `Pass.notes`."""

    @property
    def plane(self) -> ControlPlane:
        """The planners' view of the observation, with the memory as it is now."""
        return ControlPlane(self.observed.observation, self.memory, self.record.config, self.record)

    def update_record(self) -> RecordChange | None:
        """Save the record if its machines or pause differ. Return the change for the workflow's copy."""
        record, observation = self.record, self.observed.observation
        oldest_first = sorted(
            observation.machines, key=lambda machine: (machine.created, machine.instance_id)
        )
        machines = [machine.record for machine in oldest_first if machine.private_ip]
        # If the workflow has written the record since it began this pass, the task's pause is the older one.
        pause = self.task.pause if self.task.cluster.revision.includes(record.revision) else record.pause
        # Keep the recorded machines if ECS lists none: its list most likely lags.
        changes = {"machines": machines or record.machines, "pause": pause}
        if changes == {"machines": record.machines, "pause": record.pause}:
            workflow_copy_at = self.task.cluster.as_of
            if workflow_copy_at is None or record.updated <= workflow_copy_at:
                return None
            # The workflow's copy is stale: an earlier try of this pass saved the record, but did not reply.
            masters = tuple(record.without_workers.machines)
            return RecordChange(updated=record.updated, added=masters, complete=True)
        new = record.model_copy(update={**changes, "updated": max(observation.at, record.updated)})
        try:
            self.access.save_record(new, record)
        except WdripError as error:
            self.notes.append(f"the index could not be updated: {error}")
            return None
        return _compare_masters(record, new)

    def save_memory(self, scaling: Mapping[str, ScalingDecision]) -> int | None:
        """Save the memory if it has changed. Return its version, or None if the bucket does not have it."""
        memory = record_scaling(self.memory, scaling)
        old, is_in_bucket, at = self.loaded.document, self.loaded.stored, self.observed.observation.at
        if old is not None and is_in_bucket and not old.is_due(memory, at):
            return old.version
        version = max(self.loaded.version, self.task.memory_version) + 1
        document = StoredMemory(cluster_uid=self.record.uid, version=version, at=at, memory=memory)
        try:
            self.access.save_memory(self.task.cluster, document)
        except WdripError as error:
            self.notes.append(f"the reconciliation state could not be written: {error}")
            return None
        return version


def _compare_masters(old: ClusterRecord, new: ClusterRecord) -> RecordChange:
    before = {master.instance_id: master for master in old.without_workers.machines}
    after = {master.instance_id: master for master in new.without_workers.machines}
    return RecordChange(
        updated=new.updated,
        added=tuple(master for key, master in after.items() if before.get(key) != master),
        removed=tuple(key for key in before if key not in after),
    )


def begin_pass(access: Access, task: Task) -> PassContext:
    """Load the documents, observe the cluster, and update the bucket's copy of MasterSet and NodePools."""
    notes: list[str] = []
    record, loaded = access.record(task.cluster), access.memory(task.cluster)
    previous = _prepare_memory(loaded, task, notes)
    observed = access.observe(record, previous)
    if _has_lost_writes(loaded, task, observed.observation.at):
        notes.append("the local data of pods that are gone is unknown, so no machine goes without consent")
        previous = mark_forgotten(previous, _list_older_nodes(record, observed.observation, task.forget))
        # The observation has the local data of the machines that this pass may remove.
        observed = access.observe(record, previous)
    observation = observed.observation
    if not loaded.fresh:
        observation = observation.model_copy(update={"bucket_reachable": False})
        observed = observed.model_copy(update={"observation": observation})
    previous = forget_denied_attempts(previous, access.credentials(record), observation.at)
    pause = _find_pause(task, record, observation.at)
    memory = update_memory(previous, observed, record, pause, is_recovering=bool(task.unwritten))
    objects, stored = _store_objects(access, record, observed, task, notes)
    return PassContext(access, task, record, loaded, previous, observed, memory, objects, stored, notes)


def _prepare_memory(loaded: LoadedMemory, task: Task, notes: list[str]) -> Memory:
    """Return the stored memory of earlier passes, with the workflow's recent attempts added."""
    stored = loaded.document
    memory = stored.memory if stored else task.seed or Memory()
    if loaded.version < task.memory_version and not loaded.fresh:
        # Another Temporal worker may have cached the current memory; this copy would lose attempts.
        raise TemporaryError(
            "the reconciliation state cannot be read, and this worker's cached copy is stale"
        )
    if stored is None and task.memory_version:
        notes.append("the reconciliation state is gone from the bucket; all grace periods restart")
    elif stored is not None and stored.version < task.memory_version:
        # The symptoms in the stale copy may have ended since.
        memory = memory.model_copy(update={"first_seen": {}})
        notes.append("a stale copy of the reconciliation state was read; all grace periods restart")
    if isinstance(task, PassTask) and task.mounts:
        memory = add_mounts(memory, task.mounts)
    if task.forget is Forget.ALL:
        # The replaced machines may be held for their data, which only the memory still knows.
        memory = Memory(local_data=mark_restored(memory))
    elif task.forget is Forget.MASTERS:
        memory = retain_workers(memory)
    return memory.record_new(task.attempts)


def _has_lost_writes(loaded: LoadedMemory, task: Task, now: datetime) -> bool:
    """True if the bucket once had a newer memory than the loaded one."""
    if loaded.version >= task.memory_version:
        return False
    old = loaded.document
    # A recent copy in the bucket is the late write of a cancelled activity, which has just observed the pods.
    return old is None or not loaded.stored or now - old.at > 2 * REWRITE_AFTER


def _list_older_nodes(record: ClusterRecord, observation: ClusterObservation, forget: Forget) -> list[str]:
    """Return the Node names of all machines, except those that a recovery has just launched."""
    machines = [*record.machines, *(machine.record for machine in observation.machines if machine.private_ip)]
    if forget is not Forget.NOTHING:
        machines = [one for one in machines if forget is Forget.MASTERS and one.role != names.ROLE_MASTER]
    return [*(one.node_name for one in machines), *(one.node_name for one in observation.retired)]


def _find_pause(task: Task, record: ClusterRecord, now: datetime) -> Pause | None:
    """Return the task's pause. A watch can outlast that pause, and only the record shows its end."""
    has_ended = record.pause is None or record.pause.until <= now
    return None if isinstance(task, StepWatchTask) and has_ended else task.pause


def _store_objects(
    access: Access, record: ClusterRecord, observed: Observed, task: Task, notes: list[str]
) -> tuple[StoredObjects | None, bool]:
    """Update the bucket's copy of MasterSet and NodePools. Return it, and whether it is up to date."""
    try:
        old, in_bucket = access.objects(record)
    except WdripError as error:
        notes.append(f"the copy of MasterSet and NodePools could not be read: {error}")
        return None, False
    if task.unwritten:
        # A recovery has not written the requested sizes to the cluster yet. Only the copy has them: keep it.
        return old, in_bucket
    new = _merge_objects(old, observed, follows_recovery=task.forget is not Forget.NOTHING)
    if new is None or (old is not None and new.digest == old.digest):
        return old, in_bucket
    try:
        access.save_objects(record, new)
    except WdripError as error:
        notes.append(f"MasterSet and NodePools could not be copied: {error}")
        return old, False
    return new, True


def _merge_objects(
    old: StoredObjects | None, observed: Observed, *, follows_recovery: bool
) -> StoredObjects | None:
    """Return the MasterSet and NodePools to store: the observed ones, or else the old copy.

    NodePools that were deleted only because their CRD was deleted stay in the copy, so that they can be
    recreated. They are recognized by the CRD's new UID, except after a recovery, which can also change it.
    """
    new = observed.objects or old
    if old and observed.objects and not follows_recovery:
        new = old.updated_with(observed.objects, [pool.name for pool in observed.terminating_pools])
    if new is not None and observed.terminating_pools:
        new = new.with_terminating(observed.terminating_pools)
    return new
