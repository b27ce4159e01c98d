"""Replaces the key that a bucket's secrets are sealed with.

1. The new key is added to the key file, and then to the bucket's index as pending.
2. Once every running worker reports that it has the key, the key becomes active.
3. Every sealed object is resealed, and the index says that the rotation is finished.

Each write is atomic and no key is ever removed from the file, so the file opens every object at any moment.
The index records the step, and a rotation that is run again continues there.
"""

import hashlib
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.errors import ForbiddenError, ImmutableError
from wdrip.clients.keys.encrypted_objects import (
    EncryptedObject,
    backup_secrets,
    cluster_names,
    cluster_secrets,
    copy_locations,
)
from wdrip.clients.keys.index import update_index
from wdrip.clients.keys.master_key import require_active_key, resolve_key_index
from wdrip.clients.keys.secrets_lock import LEASE, Lock, LockedError, rotation_lock
from wdrip.clients.keys.verification import OpenBucket
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.provider import Provider
from wdrip.models.keys import KeyIndex, KeyState, WorkerKeys
from wdrip.planning.keys import describe_workers_without_key
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key, read_key_id
from wdrip.security.key_file import FIELD, MasterKey, lock_key_file, replace_file

PAUSE_SECONDS = 1.0

_BUCKET_LOCK = "_bucket"
"""No cluster can have this name."""

ListWorkers = Callable[[], dict[str, bool]]
"""Identities of the workers that Temporal has seen lately, and whether each may still be running."""


@dataclass
class ReencryptionResult:
    """What a run has done to the sealed objects."""

    count: int = 0
    left: dict[str, str] = field(default_factory=dict)
    """Why an object cannot be resealed, by its URL."""


@dataclass
class Rotation:
    """One run of `wdrip key rotate`. Call its steps inside `exclusive`."""

    provider: Provider
    bucket: Bucket
    open_bucket: OpenBucket
    list_workers: ListWorkers
    say: Callable[[str], None]
    timeout: float
    """Seconds to wait for the workers, and again for backups and recoveries that are writing secrets."""

    def __post_init__(self) -> None:
        self._path = self.provider.encryption_key_file
        # A run that holds the file's lock knows that markers of this name are of a dead process.
        self._holder = hashlib.sha256(f"{socket.gethostname()}:{self._path}".encode()).hexdigest()[:16]
        self._lock = rotation_lock(self.bucket, _BUCKET_LOCK, self._holder)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Exclude other rotations. Raises InvalidInput if one runs, or the key file is not this bucket's."""
        load_key(self.provider)
        with lock_key_file(self._path), ExitStack() as held:
            self._require_keys()
            try:
                held.enter_context(self._lock.hold())
            except LockedError:
                raise self._concurrent() from None
            yield

    def add_key(self) -> tuple[str, bool]:
        """The new key's fingerprint, and whether this run generated it."""
        keys, before = self._require_keys()
        if before.rotating_to:
            return before.rotating_to, False
        new = MasterKey.generate()
        # The file first: the bucket must never name a key that exists nowhere.
        replace_file(self._path, keys.with_key(new))

        def with_new_key(latest: KeyIndex | None) -> KeyIndex:
            latest = latest or before
            if latest.rotating_to == new.id:
                # This run's own write, whose reply was lost.
                return latest
            if latest.rotating_to or latest.active != before.active:
                raise self._concurrent()
            return latest.with_pending(new.id)

        update_index(self.bucket, with_new_key)
        return new.id, True

    def activate(self, fingerprint: str) -> None:
        """Wait until every running worker has the key, and let it seal from now on.

        Raises PermanentError, which names the workers, when the time is up.
        """
        # Whatever appears from now on was written by a worker that is running.
        self._delete_reports()

        def lacking() -> list[str]:
            workers = self.list_workers()
            running = [identity for identity, runs in workers.items() if runs]
            reports = [report for report in self._reports() if workers.get(report.identity, True)]
            return describe_workers_without_key(fingerprint, running, reports)

        remedy = f"copy {self._path} to the encryptionKeyFile of these workers, or upgrade or stop them"
        self._wait(f"workers to have key {fingerprint}", lacking, remedy)
        self._update(fingerprint, lambda index: index.with_active(fingerprint))
        # A worker may have started between the last check and the activation.
        self._wait(f"workers to have key {fingerprint}", lacking, remedy)

    def reencrypt(self, fingerprint: str) -> ReencryptionResult:
        """Seal every object with the active key, and finish the rotation.

        Raises PermanentError if a cluster is still busy, or a bucket silent, when the time is up.
        """
        keys, result = load_key(self.provider).select(fingerprint), ReencryptionResult()
        remaining = cluster_names(self.bucket)

        def busy() -> list[str]:
            reasons = []
            for cluster in list(remaining):
                try:
                    self._reseal_cluster(cluster, keys, result)
                    remaining.remove(cluster)
                except TemporaryError as error:
                    reasons.append(f"{cluster} ({error})")
            return reasons

        self._wait("the secrets of clusters", busy, "everything still opens with the key file")
        if (in_file := load_key(self.provider)).id != fingerprint:
            replace_file(self._path, in_file.select(fingerprint))
        self._delete_reports()
        self._update(fingerprint, lambda index: index.model_copy(update={"resealing": False}))
        return result

    def _reseal_cluster(self, cluster: str, keys: MasterKey, result: ReencryptionResult) -> None:
        """Originals before their copies, so that no copy with the old key appears behind this run."""
        with rotation_lock(self.bucket, cluster, self._holder).hold() as lock:
            for sealed in cluster_secrets(self.bucket, cluster):
                self._reseal(sealed, keys, result, lock)
        # Asked before the list: a backup that reaches this point later copies the resealed original.
        copying = BackupStore(self.bucket, cluster).finishing_dates(datetime.now(UTC))
        for sealed in backup_secrets(self.bucket, cluster):
            if sealed.date not in copying:
                self._reseal(sealed, keys, result)
        if copying:
            raise TemporaryError(f"backup {copying[0]} is being finished")
        for name, region in copy_locations(self.bucket, cluster):
            # Proves that no worker is between reading a backup's old secrets and writing their copy.
            with rotation_lock(self.bucket, cluster, self._holder).hold():
                pass
            try:
                for sealed in backup_secrets(self.open_bucket(name, region), cluster):
                    self._reseal(sealed, keys, result)
            except ForbiddenError as error:
                result.left[f"oss://{name}/{names.backup_folder(cluster)}"] = str(error)

    def _reseal(
        self, sealed: EncryptedObject, keys: MasterKey, result: ReencryptionResult, lock: Lock | None = None
    ) -> None:
        self._renew()
        bucket = sealed.bucket
        content = bucket.get(sealed.key)
        if content is None or read_key_id(content) == keys.id:
            return
        try:
            resealed = encrypt_object(decrypt_object(content, keys, sealed.purpose), keys, sealed.purpose)
        except PermanentError:
            known = read_key_id(content) in ("", *keys.ids)
            result.left[sealed.url] = "damaged" if known else "sealed with a key that the file lacks"
            return
        if lock is not None:
            lock.require_fresh()
        try:
            bucket.put(sealed.key, resealed)
        except ImmutableError:
            result.left[sealed.url] = "immutable"
            return
        if sealed.date and [found.key for found in bucket.list(sealed.key.rpartition("/")[0] + "/")] == [
            sealed.key
        ]:
            # Retention removed the backup between the read and the write.
            bucket.delete(sealed.key)
            return
        result.count += 1

    def _require_keys(self) -> tuple[MasterKey, KeyIndex]:
        keys, index = load_key(self.provider), resolve_key_index(self.bucket)
        if index is None:
            problem = f"bucket {self.bucket.name} has no key to rotate"
            raise InvalidInput("bucketName", problem, "create one with `wdrip key create`")
        require_active_key(keys, index, self._path, self.bucket.name)
        lacking = [fingerprint for fingerprint in index.required if fingerprint not in keys.ids]
        if index.rotating_to in lacking:
            raise InvalidInput(
                FIELD,
                f"a rotation to key {index.rotating_to} was begun with another key file, and "
                f"{self._path} lacks that key",
                "copy that file here or continue there; if it is lost, run `wdrip key rotate --abort`",
            )
        if lacking:
            raise InvalidInput(
                FIELD,
                f"clusters of bucket {self.bucket.name} are sealed with key {abbreviate_list(lacking)}, which "
                f"{self._path} lacks",
                "append the lines of that key file to this one",
            )
        return keys, index

    def _update(self, fingerprint: str, change: Callable[[KeyIndex], KeyIndex]) -> None:
        def checked(latest: KeyIndex | None) -> KeyIndex:
            if latest is None or fingerprint not in latest.required:
                raise self._concurrent()
            return change(latest)

        self._renew()
        update_index(self.bucket, checked)

    def _wait(self, subject: str, blockers: Callable[[], list[str]], remedy: str) -> None:
        deadline, reported = time.monotonic() + self.timeout, list[str]()
        while found := blockers():
            if time.monotonic() >= deadline:
                raise PermanentError(
                    f"the rotation is not finished: waited {self.timeout:.0f} s for {subject}: "
                    f"{abbreviate_list(found, 5)}; {remedy}; then run `wdrip key rotate` again"
                )
            if found != reported:
                self.say(f"waiting up to {self.timeout:.0f} s for {subject}: {abbreviate_list(found, 5)}")
                reported = found
            time.sleep(PAUSE_SECONDS)
            self._renew()

    def _renew(self) -> None:
        try:
            self._lock.renew()
        except LockedError:
            raise self._concurrent() from None

    def _reports(self) -> Iterator[WorkerKeys]:
        for found in self.bucket.list(names.KEY_REPORTS_PREFIX):
            content = self.bucket.get(found.key)
            with suppress(NotUnderstoodError):
                if content is not None:
                    yield read_stored(WorkerKeys, content, found.key)

    def _delete_reports(self) -> None:
        for found in list(self.bucket.list(names.KEY_REPORTS_PREFIX)):
            self.bucket.delete(found.key)

    def _concurrent(self) -> WdripError:
        return InvalidInput(
            "bucketName",
            f"another `wdrip key rotate` is running on bucket {self.bucket.name}",
            f"wait until it has ended, or {LEASE.seconds} s after it was killed",
        )


def abort_rotation(bucket: Bucket, keys: Callable[[], MasterKey]) -> tuple[str, bool]:
    """Withdraw the new key of a rotation; returns its fingerprint, and whether it may have sealed objects.

    One that seals already is withdrawn only if the key file (`keys`) lacks it and has the one before: a lost
    key must not lock the clusters that the saved key still opens.
    Raises InvalidInput if there is nothing to withdraw. A rotation that still runs fails at its next step.
    """
    index = resolve_key_index(bucket)
    fingerprint = index.rotating_to if index else ""

    def withdrawn(latest: KeyIndex | None) -> KeyIndex:
        if latest is None or not latest.rotating_to or latest.rotating_to != fingerprint:
            raise InvalidInput("--abort", f"bucket {bucket.name} has no unfinished rotation", "leave it out")
        if not latest.resealing:
            return latest.model_copy(update={"keys": latest.keys[:-1]})
        here, previous = keys().ids, latest.fingerprints(KeyState.RETIRED)[-1]
        if fingerprint in here or previous not in here:
            problem = f"key {fingerprint} already seals objects"
            raise InvalidInput("--abort", problem, "finish the rotation with the key file that has it")
        return latest.with_active(previous).model_copy(update={"resealing": False})

    update_index(bucket, withdrawn)
    return fingerprint, index is not None and index.resealing
