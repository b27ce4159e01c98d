"""A cluster's `Memory` as stored in the bucket. It grows with the cluster, so it stays out of the history."""

from datetime import datetime, timedelta
from typing import Any

from pydantic import AwareDatetime, ConfigDict, model_validator

from wdrip.models.base.stored import STORAGE_FORMAT, Stored
from wdrip.models.migrations.memory import migrate_stored_memory
from wdrip.models.reconcile.memory import Memory

REWRITE_AFTER = timedelta(minutes=10)
"""How often the memory is written if only the times of the last observation have changed."""


class StoredMemory(Stored):
    """The memory after one pass."""

    model_config = ConfigDict(frozen=True)

    cluster_uid: str
    """Distinguishes clusters of the same name."""
    version: int
    """Incremented at each write, so that a reader can detect a stale copy."""
    at: AwareDatetime
    """The last observation, by the worker's clock."""
    memory: Memory
    format: int = STORAGE_FORMAT

    @model_validator(mode="before")
    @classmethod
    def _migrate(cls, stored: Any) -> Any:
        return migrate_stored_memory(stored)

    def is_due(self, memory: Memory, at: datetime) -> bool:
        """True if the stored memory must be overwritten with `memory`, which was observed at `at`."""
        # `wdrip status` learns from the stored memory whether the last pass read the etcd members.
        this_pass_read_members = memory.members_read == at
        stored_pass_read_members = self.memory.members_read == self.at
        if this_pass_read_members and not stored_pass_read_members:
            return True
        # If this pass did not read them, update that only while something is wrong.
        has_symptoms = bool(memory.first_seen)
        if stored_pass_read_members and not this_pass_read_members and has_symptoms:
            return True
        return at - self.at >= REWRITE_AFTER or _stable_part(memory) != _stable_part(self.memory)


def _stable_part(memory: Memory) -> Memory:
    """Return the memory without the fields that change with every observation: times and etcd's growth."""
    # `seen` and `read` cannot be None, so they get a time that does not change.
    return memory.model_copy(
        update={
            "machines": {
                key: machine.model_copy(update={"seen": machine.created})
                for key, machine in memory.machines.items()
            },
            "last_members": tuple(
                member.model_copy(update={"revision": None, "db_size": None, "db_in_use": None})
                for member in memory.last_members
            ),
            "members_read": None,
            "certificates": {
                key: certificate.model_copy(update={"read": certificate.ends})
                for key, certificate in memory.certificates.items()
            },
        }
    )
