"""A bucket with a clock, and a cluster that writes snapshots and deltas into it."""

from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from threading import Lock

from tests.deltas import HISTORY, put, write_delta
from tests.wdrip.backup_entries import CLUSTER, UID, entry
from tests.world.cloud import MemoryBucket
from wdrip import names
from wdrip.clients.oss import ObjectInfo
from wdrip.models.backup.index import DATE_FORMAT
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import record_hashes
from wdrip.store.timeline import TimelineStore

START = datetime(2024, 3, 1, tzinfo=UTC)


def at(seconds: float) -> datetime:
    return START + timedelta(seconds=seconds)


@dataclass
class TimedBucket(MemoryBucket):
    """Remembers when objects were written, and counts the deltas that are listed and read."""

    now: datetime = START
    written: dict[str, datetime] = field(default_factory=dict)
    deltas: Counter = field(default_factory=Counter)
    _counting: Lock = field(default_factory=Lock)

    def put(self, key, content):
        self.written[key] = self.now
        return super().put(key, content)

    def get(self, key):
        # Deltas are downloaded in parallel, and `+=` is not atomic.
        with self._counting:
            self.deltas["read"] += key.endswith(".delta")
        return super().get(key)

    def list(self, prefix):
        return self.list_after(prefix, "")

    def list_after(self, prefix, after):
        for key in sorted(key for key in self.objects if key.startswith(prefix) and key > after):
            self.deltas["listed"] += key.endswith(".delta")
            yield ObjectInfo(key, len(self.objects[key]), self.written[key])


@dataclass
class RecordedCluster:
    """Each delta has two revisions: one in the middle of its period, and one at the end."""

    bucket: MemoryBucket = field(default_factory=TimedBucket)
    name: str = CLUSTER
    uid: str = UID
    password: str = "the key"
    history: str = HISTORY
    revision: int = 100
    now: datetime = START
    writer: str = ""
    """The id in the checkpoints that it writes. Without one, it writes none, as 0.5.0."""
    checkpoints: dict[str, int] = field(default_factory=dict)

    def write_checkpoint(self):
        """Return the lineage."""
        if not self.writer:
            return ""
        self.checkpoints = {self.writer: 0} | self.checkpoints | {self.writer: self.revision}
        return " ".join(f"{writer}:{revision}" for writer, revision in self.checkpoints.items())

    def snapshot(self, **changes):
        fields = {"name": self.name, "cluster_uid": self.uid, "taken_at": self.now, "uploaded_at": self.now}
        fields |= {"history": self.history, "revision": self.revision, "settings_digest": "first"}
        taken = entry(self.now.strftime(DATE_FORMAT), **fields | changes)
        self.bucket.put(taken.path, bytes(taken.size))
        if lineage := self.write_checkpoint():
            self.bucket.put(names.backup_lineage_key(self.name, taken.date), lineage.encode())
        BackupStore(self.bucket, self.name).write_entry(taken)
        return taken

    def record(self, count=1, seconds=60, *, clock=0, delay=0):
        """Write deltas. clock: seconds that the master is ahead. delay: seconds until each is uploaded."""
        deltas, length = [], timedelta(seconds=seconds)
        for _ in range(count):
            start = self.now + timedelta(seconds=clock)
            events = [put(self.revision + step, start + length * step / 2, "/key") for step in (1, 2)]
            self.now, self.revision = self.now + length, self.revision + 2
            self.bucket.now = self.now + timedelta(seconds=delay)
            deltas.append(self.write(events, times=(start, start + length), lineage=self.write_checkpoint()))
        return deltas

    def write(self, events, **options):
        return write_delta(
            self.bucket, self.name, self.uid, self.password, events, history=self.history, **options
        )

    def store(self, bucket=None):
        return TimelineStore(bucket or self.bucket, self.name, self.uid, keys=lambda *_: [self.password])

    def record_hashes(self):
        record_hashes(self.store(), seconds=600)

    def ranges(self, bucket=None):
        """Return the recoverable ranges in seconds since START."""
        found = self.store(bucket).load().ranges
        return [((r.start - START).total_seconds(), (r.end - START).total_seconds()) for r in found]
