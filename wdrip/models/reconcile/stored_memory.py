"""The memory of a cluster between two passes, in the bucket.

It grows with the cluster, so it is not part of Temporal's history.
"""

from datetime import datetime, timedelta
from typing import Any, Self

from pydantic import AwareDatetime, ConfigDict, ModelWrapValidatorHandler, model_validator

from wdrip.models.base.stored import Stored
from wdrip.models.base.workflow_state import read_workflow_state
from wdrip.models.reconcile.memory import Memory

REWRITE_AFTER = timedelta(minutes=10)
"""How old the stored memory may be if only the times of the last observation have changed."""


class StoredMemory(Stored):
    """The memory after one pass."""

    model_config = ConfigDict(frozen=True)

    @model_validator(mode="wrap")
    @classmethod
    def _of_another_version(cls, document: Any, validate: ModelWrapValidatorHandler[Self]) -> Self:
        return read_workflow_state(document, validate, memory=(("memory",),), needed=(), notes=("attempts",))

    cluster_uid: str
    """Distinguishes clusters of the same name."""
    version: int
    """Incremented at each write: a reader that knows a later one has an old copy."""
    at: AwareDatetime
    """The last observation, by the worker's clock."""
    memory: Memory

    def is_due(self, memory: Memory, at: datetime) -> bool:
        """Whether `memory`, observed at `at`, has to be written in place of this one."""
        read, was_read = memory.members_read == at, self.memory.members_read == self.at
        # `wdrip status` tells current members from remembered ones by this.
        if read != was_read and (read or memory.first_seen):
            return True
        return at - self.at >= REWRITE_AFTER or _essence(memory) != _essence(self.memory)


def _essence(memory: Memory) -> Memory:
    """Without what changes with every observation: times of machines and members, and etcd's growth."""
    return memory.model_copy(
        update={
            "machines": {
                key: each.model_copy(update={"seen": each.created}) for key, each in memory.machines.items()
            },
            "last_members": tuple(
                each.model_copy(update={"revision": None, "db_size": None, "db_in_use": None})
                for each in memory.last_members
            ),
            "members_read": None,
            "certificates": {
                key: each.model_copy(update={"read": each.ends}) for key, each in memory.certificates.items()
            },
        }
    )
