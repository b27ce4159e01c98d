"""The simulated world behind the face that a pass reads and writes."""

from contextlib import nullcontext

from temporalio import activity

from activities.reconcile.status import StatusTask
from activities.store.memory import LoadedMemory
from activities.store.records import require_owner
from tests.world.world import World
from wdrip.errors import PermanentError, RecordGoneError, TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory


class SimulatedEntries:
    """See `activities.runtime.fence.Entries`."""

    def __init__(self, world: World) -> None:
        self._world = world

    def read(self, cluster: ClusterKey):
        if activity.info().activity_type in self._world.without_bucket:
            raise PermanentError("the bucket refuses the request")
        found = self._world.index.get(cluster.name)
        return nullcontext(found if found and found.uid == cluster.uid else None)

    def was_deleted(self, cluster: ClusterKey) -> bool:
        return cluster.uid in self._world.deleted

    def is_owned_here(self, record: ClusterRecord) -> bool:
        owner = self._world.owners.get(record.uid)
        return owner is not None and (owner.epoch, owner.installation) == (
            record.epoch,
            self._world.installation,
        )


class SimulatedAccess:
    """See `activities.reconcile.context.Access`."""

    def __init__(self, world: World) -> None:
        self._world = world

    def record(self, cluster: ClusterKey) -> ClusterRecord:
        with self._world.look("read_record"):
            found = self._world.index.get(cluster.name)
        if found is None:
            raise RecordGoneError(f"there is no record of {cluster.name}")
        if found.uid != cluster.uid:
            raise PermanentError(f"the record belongs to another cluster {cluster.name}")
        if cluster.epoch:
            require_owner(found.epoch, cluster)
        return found

    def save_record(self, record: ClusterRecord, before: ClusterRecord) -> None:
        with self._world.look("write_record"):
            if self._world.index[record.name] != before:
                raise TemporaryError("it was changed meanwhile")
            self._world.index[record.name] = record

    def memory(self, cluster: ClusterKey) -> LoadedMemory:
        with self._world.look("read_memory"):
            kept = self._world.memories.get(cluster.name)
        return LoadedMemory(kept if kept and kept.cluster_uid == cluster.uid else None)

    def save_memory(self, cluster: ClusterKey, memory: StoredMemory) -> None:
        with self._world.look("write_memory"):
            # As it is read again.
            self._world.memories[cluster.name] = StoredMemory.model_validate_json(memory.model_dump_json())

    def objects(self, record: ClusterRecord) -> tuple[StoredObjects | None, bool]:
        with self._world.look("read_objects"):
            kept = self._world.kept_objects.get(record.name)
        return (kept if kept and kept.cluster_uid == record.uid else None), True

    def save_objects(self, record: ClusterRecord, objects: StoredObjects) -> None:
        with self._world.look("save_objects"):
            self._world.kept_objects[record.name] = objects

    def credentials(self, record: ClusterRecord) -> str:
        return record.provider

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed:
        with self._world.look("observe"):
            return self._world.cluster.observed(record, memory)

    def write_status(self, task: StatusTask) -> None:
        with self._world.look("write_status"):
            self._world.statuses.append(task)
