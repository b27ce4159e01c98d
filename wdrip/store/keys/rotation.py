"""Rotates the key that encrypts the secrets in a bucket.

1. The new key is added to the key file, and then to the bucket's index as pending.
2. Once every running worker reports that it has the key, and it has a second copy, the key becomes active.
3. Every object is re-encrypted or signed again, and the index records that the rotation is finished.

Each write is atomic and no key is ever removed from the file, so the file can always decrypt every object.
The index records the current step, and an interrupted rotation continues there.
"""

import hashlib
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

from wdrip import names
from wdrip.clients.errors import ForbiddenError, ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.provider import Provider
from wdrip.models.keys import KeyIndex, KeyState, WorkerKeys
from wdrip.planning.keys import SAVE_A_COPY, describe_workers_without_key, list_single_copies
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key, read_key_id
from wdrip.security.key_file import FIELD, MasterKey, lock_key_file, replace_file
from wdrip.store.backups import BackupStore
from wdrip.store.ended import sign_marks_again
from wdrip.store.keys.encrypted_objects import (
    EncryptedObject,
    OpenBucket,
    backup_secrets,
    cluster_names,
    cluster_secrets,
    copy_locations,
    setup_logs,
)
from wdrip.store.keys.index import update_index
from wdrip.store.keys.master_key import list_encrypted_objects, require_active_key, resolve_key_index
from wdrip.store.keys.secrets_lock import LEASE, Lock, LockedError, rotation_lock
from wdrip.store.keys.signed_bucket import SignedBucket
from wdrip.store.keys.signed_lists import awaits_list, sign_and_mark
from wdrip.store.keys.wrapped import CannotWrapError, list_holders, read_wrapped, store_wrapped

PAUSE_SECONDS = 1.0

_BUCKET_LOCK = "_bucket"
"""The subject of the lock on the whole bucket. No cluster can have this name."""

ListWorkers = Callable[[], dict[str, bool]]
"""Identities of the workers that Temporal has seen lately, and whether each may still be running."""


@dataclass
class ReencryptionResult:
    """How many objects a rotation re-encrypted, and which it could not."""

    count: int = 0
    left: dict[str, str] = field(default_factory=dict)
    """Why an object cannot be re-encrypted, by its URL."""


@dataclass
class Rotation:
    """One run of `wdrip key rotate`. Call its steps inside `exclusive`."""

    provider: Provider
    bucket: Bucket
    open_bucket: OpenBucket
    list_workers: ListWorkers
    notify: Callable[[str], None]
    timeout: float
    """Seconds to wait for the workers, and again for backups and recoveries that are writing secrets."""

    def __post_init__(self) -> None:
        self._path = self.provider.encryption_key_file
        # The holder depends only on host and path, so a new run can take over a killed run's lock.
        self._holder = hashlib.sha256(f"{socket.gethostname()}:{self._path}".encode()).hexdigest()[:16]
        self._lock = rotation_lock(self.bucket, _BUCKET_LOCK, self._holder)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Exclude other rotations. Raises InvalidInput if one runs, or the key file is not this bucket's."""
        # Report a missing or damaged file first, because locking needs its folder to exist.
        load_key(self.provider)
        with lock_key_file(self._path), ExitStack() as held:
            self._require_keys()
            try:
                held.enter_context(self._lock.hold())
            except LockedError:
                raise self._concurrent_rotation_error() from None
            yield

    def add_key(self) -> tuple[str, bool]:
        """Add a key, or resume with the pending one. Return its fingerprint and whether it is new."""
        keys, initial_index = self._require_keys()
        if initial_index.rotating_to:
            self._extend_wrapped_copy(initial_index.rotating_to)
            return initial_index.rotating_to, False
        new_key = MasterKey.generate()
        # Write the file first: the bucket must never name a key that exists nowhere.
        replace_file(self._path, keys.with_key(new_key))

        def with_new_key(latest: KeyIndex | None) -> KeyIndex:
            """Add the new key to the latest index as pending. Raises if another rotation came first."""
            latest = latest or initial_index
            if latest.rotating_to == new_key.id:
                # An earlier attempt has already written it, but the response was lost.
                return latest
            if latest.rotating_to or latest.active != initial_index.active:
                raise self._concurrent_rotation_error()
            return latest.with_pending(new_key.id)

        update_index(self.bucket, with_new_key)
        self._extend_wrapped_copy(new_key.id)
        return new_key.id, True

    def activate(self, fingerprint: str) -> None:
        """Wait until every running worker has the key and it has a second copy, then make it the active key.

        Raises PermanentError that says what is missing if the timeout expires.
        """
        # Any report that appears from now on comes from a running worker.
        self._delete_reports()

        def find_workers_without_key() -> list[str]:
            is_running = self.list_workers()
            running = [identity for identity, runs in is_running.items() if runs]
            # A worker that Temporal does not list yet counts as running, since it has reported.
            reports = [report for report in self._read_reports() if is_running.get(report.identity, True)]
            return describe_workers_without_key(fingerprint, running, reports)

        # A copy would overwrite keys that only a worker's file has, such as those of another bucket.
        remedy = (
            f"append the lines of {self._path} to the encryptionKeyFile of these workers, or upgrade or stop "
            "them"
        )
        self._wait(f"workers to have key {fingerprint}", find_workers_without_key, remedy)
        self._wait_for_second_copy(fingerprint)
        self._update_index(fingerprint, lambda index: index.with_active(fingerprint))
        # A worker or a first create may have started between the last check and the activation.
        self._wait(f"workers to have key {fingerprint}", find_workers_without_key, remedy)
        self._wait_for_second_copy(fingerprint)

    def reencrypt(self, fingerprint: str) -> ReencryptionResult:
        """Encrypt every object with the active key, and finish the rotation.

        Raises PermanentError if a cluster is still busy or a bucket is unreachable when the timeout expires.
        """
        keys, result = load_key(self.provider).select(fingerprint), ReencryptionResult()
        # A create that failed may have left only its logs.
        remaining = sorted({*cluster_names(self.bucket), *(log.cluster for log in setup_logs(self.bucket))})

        def reencrypt_remaining() -> list[str]:
            """Try each remaining cluster once. Return those that need a retry, each with its error."""
            reasons = []
            for cluster in list(remaining):
                try:
                    self._reencrypt_cluster(cluster, keys, result)
                    remaining.remove(cluster)
                except TemporaryError as error:
                    reasons.append(f"{cluster} ({error})")
            return reasons

        self._wait(
            "the secrets of clusters", reencrypt_remaining, "the key file can still decrypt everything"
        )
        self._reencrypt_object(EncryptedObject(self.bucket, names.PACKAGE_HASHES_KEY), keys, result)
        sign_marks_again(SignedBucket(self.provider), datetime.now(UTC))
        # A bucket without a key adopts the file's first one, which must not be the retired key.
        if (in_file := load_key(self.provider)).id != fingerprint:
            replace_file(self._path, in_file.select(fingerprint))
        self._delete_reports()
        self._update_index(fingerprint, lambda index: index.model_copy(update={"resealing": False}))
        return result

    def _extend_wrapped_copy(self, fingerprint: str) -> None:
        """Wrap the new key with this user's access key, but only if that unwraps one of the keys already."""
        if read_wrapped(self.provider, self.bucket):
            # `_wait_for_second_copy` then asks for a saved copy.
            with suppress(CannotWrapError):
                store_wrapped(self.provider, self.bucket, load_key(self.provider), [fingerprint])

    def _wait_for_second_copy(self, fingerprint: str) -> None:
        def find_obstacles() -> list[str]:
            index = resolve_key_index(self.bucket) or KeyIndex()
            is_single = list_single_copies([fingerprint], index, list_holders(self.bucket).values())
            # In a bucket without secrets nothing can be lost, and its first create checks the copy itself.
            if is_single and list_encrypted_objects(self.bucket):
                return [f"no worker has wrapped it, so {SAVE_A_COPY}"]
            return []

        remedy = "or start a worker that has the key and a permanent access key"
        self._wait(f"a second copy of key {fingerprint}", find_obstacles, remedy)

    def _reencrypt_cluster(self, cluster: str, keys: MasterKey, result: ReencryptionResult) -> None:
        """Re-encrypt a cluster's secrets, their copies in backups and second buckets, and its set-up logs.

        Originals come before their copies, so that no copy with the old key appears afterwards.
        """
        with rotation_lock(self.bucket, cluster, self._holder).hold() as lock:
            for encrypted in cluster_secrets(self.bucket, cluster):
                self._reencrypt_object(encrypted, keys, result, lock)
        self._reencrypt_backups(cluster, keys, result)
        self._reencrypt_second_copies(cluster, keys, result)
        self._sign_documents(self.bucket, cluster, keys, result)
        for encrypted in setup_logs(self.bucket, cluster):
            self._reencrypt_object(encrypted, keys, result)

    def _reencrypt_backups(self, cluster: str, keys: MasterKey, result: ReencryptionResult) -> None:
        """Re-encrypt the secrets in the cluster's backups.

        A backup that may still be copying the old secrets is skipped. TemporaryError then asks for a retry.
        """
        # Read this before listing: any backup that finishes later copies the re-encrypted secrets.
        unfinished = BackupStore(self.bucket, cluster).finishing_dates(datetime.now(UTC))
        for encrypted in backup_secrets(self.bucket, cluster):
            if encrypted.date not in unfinished:
                self._reencrypt_object(encrypted, keys, result)
        if unfinished:
            raise TemporaryError(f"backup {unfinished[0]} is being finished")

    def _reencrypt_second_copies(self, cluster: str, keys: MasterKey, result: ReencryptionResult) -> None:
        """Re-encrypt the secrets of backups in other buckets. A denied access is recorded in `result`."""
        for name, region in copy_locations(self.bucket, cluster):
            # Taking the lock proves that no worker is still copying a backup's old secrets.
            with rotation_lock(self.bucket, cluster, self._holder).hold():
                pass
            try:
                second = self.open_bucket(name, region)
                for encrypted in backup_secrets(second, cluster):
                    self._reencrypt_object(encrypted, keys, result)
                self._sign_documents(second, cluster, keys, result)
            except ForbiddenError as error:
                result.left[f"oss://{name}/{names.backup_folder(cluster)}"] = str(error)

    def _sign_documents(
        self, bucket: Bucket, cluster: str, keys: MasterKey, result: ReencryptionResult
    ) -> None:
        """Sign a list of the cluster's authentic documents, so that they stay valid without the old key."""
        self._renew_lock()
        prefix = names.signed_lists_prefix(cluster)
        if awaits_list(self.provider, bucket, cluster):
            # An older worker may still manage the cluster, and a list would lock it out.
            return
        try:
            # The command's own bucket also returns the documents that it cannot verify.
            sign_and_mark(SignedBucket(bucket.provider), cluster, keys)
        except InvalidInput as error:
            result.left[f"oss://{bucket.name}/{prefix}{keys.id}.json"] = error.problem

    def _reencrypt_object(
        self,
        encrypted: EncryptedObject,
        keys: MasterKey,
        result: ReencryptionResult,
        lock: Lock | None = None,
    ) -> None:
        """Encrypt one object with the current key, or record in `result` why that is impossible."""
        self._renew_lock()
        bucket = encrypted.bucket
        content = bucket.get(encrypted.key)
        if content is None or read_key_id(content) == keys.id:
            return
        try:
            reencrypted = encrypt_object(
                decrypt_object(content, keys, encrypted.purpose), keys, encrypted.purpose
            )
        except PermanentError:
            is_damaged = read_key_id(content) in ("", *keys.ids)
            why = "damaged" if is_damaged else "encrypted with a key that the file lacks"
            result.left[encrypted.url] = why
            return
        if lock is not None:
            lock.require_fresh()
        try:
            bucket.put(encrypted.key, reencrypted)
        except ImmutableError:
            result.left[encrypted.url] = "immutable"
            return
        folder = encrypted.key.rpartition("/")[0] + "/"
        if encrypted.date and [info.key for info in bucket.list(folder)] == [encrypted.key]:
            # The object is alone in its folder: retention deleted the backup, and the write recreated it.
            bucket.delete(encrypted.key)
            return
        result.count += 1

    def _require_keys(self) -> tuple[MasterKey, KeyIndex]:
        """Return the keys and their index. Raises InvalidInput if the file lacks a required key."""
        keys, index = load_key(self.provider), resolve_key_index(self.bucket)
        if index is None:
            problem = f"bucket {self.bucket.name} has no key to rotate"
            raise InvalidInput("bucketName", problem, "create one with `wdrip key create`")
        require_active_key(keys, index, self._path, self.bucket.name)
        missing = [fingerprint for fingerprint in index.required if fingerprint not in keys.ids]
        if index.rotating_to in missing:
            raise InvalidInput(
                FIELD,
                f"a rotation to key {index.rotating_to} was started with another key file, and "
                f"{self._path} lacks that key",
                "append the lines of that file to this one, or continue on the machine that has it; if it is "
                "lost, run `wdrip key rotate --abort`",
            )
        if missing:
            raise InvalidInput(
                FIELD,
                f"clusters of bucket {self.bucket.name} are encrypted with key {abbreviate_list(missing)}, "
                f"which {self._path} lacks",
                "append the lines of the key file that has the missing keys",
            )
        return keys, index

    def _update_index(self, fingerprint: str, change: Callable[[KeyIndex], KeyIndex]) -> None:
        """Renew the lock and apply `change`. Raise if the index no longer requires key `fingerprint`."""

        def checked_change(latest: KeyIndex | None) -> KeyIndex:
            if latest is None or fingerprint not in latest.required:
                raise self._concurrent_rotation_error()
            return change(latest)

        self._renew_lock()
        update_index(self.bucket, checked_change)

    def _wait(self, subject: str, blockers: Callable[[], list[str]], remedy: str) -> None:
        """Poll until `blockers` returns nothing, and report changes. Raises PermanentError on timeout."""
        deadline, reported = time.monotonic() + self.timeout, list[str]()
        while reasons := blockers():
            if time.monotonic() >= deadline:
                raise PermanentError(
                    f"the rotation is not finished: waited {self.timeout:.0f} s for {subject}: "
                    f"{abbreviate_list(reasons, 5)}; {remedy}; then run `wdrip key rotate` again"
                )
            if reasons != reported:
                self.notify(
                    f"waiting up to {self.timeout:.0f} s for {subject}: {abbreviate_list(reasons, 5)}"
                )
                reported = reasons
            time.sleep(PAUSE_SECONDS)
            self._renew_lock()

    def _renew_lock(self) -> None:
        try:
            self._lock.renew()
        except LockedError:
            raise self._concurrent_rotation_error() from None

    def _read_reports(self) -> Iterator[WorkerKeys]:
        for info in self.bucket.list(names.KEY_REPORTS_PREFIX):
            content = self.bucket.get(info.key)
            with suppress(NotUnderstoodError):
                if content is not None:
                    yield read_stored(WorkerKeys, content, info.key)

    def _delete_reports(self) -> None:
        for info in list(self.bucket.list(names.KEY_REPORTS_PREFIX)):
            self.bucket.delete(info.key)

    def _concurrent_rotation_error(self) -> WdripError:
        return InvalidInput(
            "bucketName",
            f"another `wdrip key rotate` is running on bucket {self.bucket.name}",
            f"let that command finish; if it was killed, its lock expires within {LEASE.seconds} s",
        )


def abort_rotation(bucket: Bucket, keys: Callable[[], MasterKey]) -> tuple[str, bool]:
    """Withdraw the new key of a rotation. Return its fingerprint and whether it may have encrypted objects.

    A key that is already active is withdrawn only if the key file (`keys`) lacks it and has the previous one:
    a lost key must not lock the clusters that the saved key still decrypts. Raises InvalidInput if there is
    nothing to withdraw. A rotation that is still running fails at its next step.
    """
    index = resolve_key_index(bucket)
    fingerprint = index.rotating_to if index else ""

    def withdraw(latest: KeyIndex | None) -> KeyIndex:
        """Drop an unused new key, or reactivate the previous key if the file lacks the new key."""
        if latest is None or not latest.rotating_to or latest.rotating_to != fingerprint:
            raise InvalidInput("--abort", f"bucket {bucket.name} has no unfinished rotation", "leave it out")
        # Until re-encryption (`resealing`) begins, the new key is unused and last in the list, so drop it.
        if not latest.resealing:
            return latest.model_copy(update={"keys": latest.keys[:-1]})
        keys_in_file = keys().ids
        previous = latest.fingerprints(KeyState.RETIRED)[-1]
        only_new_key_is_lost = fingerprint not in keys_in_file and previous in keys_in_file
        if not only_new_key_is_lost:
            problem = f"key {fingerprint} already encrypts objects"
            raise InvalidInput("--abort", problem, "finish the rotation with a file that has this key")
        return latest.with_active(previous).model_copy(update={"resealing": False})

    update_index(bucket, withdraw)
    return fingerprint, index is not None and index.resealing
