"""Stores the records of a cluster's sandbox machines and of its latest full drill in the bucket."""

from contextlib import suppress
from datetime import datetime

from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import Document, NotUnderstoodError, read_stored
from wdrip.models.sandbox.drill import FullDrills
from wdrip.models.sandbox.machine import Purpose, SandboxMachine


class SandboxStore:
    """Reads and writes the records. Unreadable ones, and those of an earlier cluster with the same name, are
    ignored: they only inform users, and the next sandbox replaces them."""

    def __init__(self, bucket: Bucket, cluster: str, uid: str) -> None:
        self._bucket, self._cluster, self._uid = bucket, cluster, uid

    def machines(self, now: datetime) -> list[SandboxMachine]:
        """Return the sandbox machines that wdrip has not deleted and whose lifetime has not ended."""
        machines = (
            self._read(SandboxMachine, names.sandbox_key(self._cluster, purpose)) for purpose in Purpose
        )
        return [
            machine
            for machine in machines
            if machine and machine.cluster_uid == self._uid and now < machine.release_at
        ]

    def write_machine(self, machine: SandboxMachine) -> None:
        self._bucket.put(
            names.sandbox_key(self._cluster, machine.purpose), machine.model_dump_json(indent=2).encode()
        )

    def remove_machine(self, purpose: Purpose) -> None:
        # If the bucket's retention keeps the record, `machines` ignores it once its lifetime has ended.
        with suppress(ImmutableError):
            self._bucket.delete(names.sandbox_key(self._cluster, purpose))

    def full_drills(self) -> FullDrills | None:
        drills = self._read(FullDrills, names.full_drills_key(self._cluster))
        return drills if drills and drills.cluster_uid == self._uid else None

    def write_full_drills(self, drills: FullDrills) -> None:
        self._bucket.put(names.full_drills_key(self._cluster), drills.model_dump_json(indent=2).encode())

    def _read(self, model: type[Document], key: str) -> Document | None:
        content = self._bucket.get(key)
        with suppress(NotUnderstoodError):
            return None if content is None else read_stored(model, content, key)
        return None
