"""Keeps the wrapped keys in step with the access keys that workers use.

The cloud does not say whether another access key still exists. So while the bucket has the objects of several
holders, each worker keeps rewriting its own marker, and deletes the objects of a holder that stays silent.
"""

from collections.abc import Collection
from datetime import datetime
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import Provider
from wdrip.models.keys import KeyHolder, KeyIndex
from wdrip.planning.keys import describe_single_copy
from wdrip.security.key_file import MasterKey
from wdrip.store.keys.encrypted_objects import find_record
from wdrip.store.keys.wrapped import (
    IN_USE,
    CannotWrapError,
    find_wrapping_key,
    list_holders,
    store_wrapped,
    wrapped_location,
)

MARK_CHECKS = 6
"""A worker rewrites its marker after this many checks, which is once a minute."""

SILENT_CHECKS = 30
"""A holder is out of use after this many checks without a write, which is five minutes. Only successful
checks count, so that an outage of the bucket does not look like silence."""

_TEMPORARY = "temporary"
"""The holder's name of the workers that have no permanent access key. It has only a marker."""

_log = getLogger("wdrip.worker")


class WrappedKeyUpkeep:
    """A worker's upkeep of the wrapped keys of one provider's bucket."""

    def __init__(self) -> None:
        self._unwrapped: tuple[str, KeyHolder | None] = ("", None)
        """The worker's own holder when its keys were last read. They are read again only after a change."""
        self._silent = dict[str, tuple[datetime, int]]()
        """For each other holder, its last write and the number of checks since that was first seen."""
        self._checks_until_mark = 0
        self._logged_obstacle = ""
        self._clusters = list[str]()
        self._cluster_providers = set[str]()

    def run(
        self, provider: Provider, bucket: Bucket, keys: MasterKey, index: KeyIndex, *, may_add: bool
    ) -> None:
        """Wrap the bucket's keys for the provider's access key, and delete the copies that are out of use.

        may_add: whether an access key that has no copy yet may get one.
        """
        wrapping, others = find_wrapping_key(provider), list_holders(bucket)
        name = wrapping.holder if wrapping else _TEMPORARY
        own = others.pop(name, None)
        if own is None and not may_add:
            return
        # A key that has left the index may still be needed, for example by the second copies.
        of_bucket = {key.fingerprint for key in index.keys}.union(*(h.fingerprints for h in others.values()))
        wanted = of_bucket.intersection(keys.ids)
        try:
            if own is None or not wanted <= own.fingerprints or self._unwrapped != (name, own):
                store_wrapped(provider, bucket, keys, wanted)
                self._unwrapped, self._logged_obstacle = (name, own), ""
        except CannotWrapError as error:
            self._log_obstacle(str(error), index, bucket)
            if wrapping is not None:
                # The bucket would refuse the marker and the deletions too.
                return
            wanted = set()
        self._mark_in_use(bucket, name, is_alone=not others)
        for holder in self._count_silence(others):
            _delete_copies(bucket, holder, others[holder], {*wanted, *index.verified})

    def manages_clusters(self, provider: Provider, bucket: Bucket) -> bool:
        """True if the bucket has a cluster of this provider. Rereads records only if their names change."""
        listed = (info.key.removeprefix(names.CLUSTERS_PREFIX) for info in bucket.list(names.CLUSTERS_PREFIX))
        clusters = [name.removesuffix(".json") for name in listed]
        if clusters != self._clusters:
            records = [find_record(bucket, cluster) for cluster in clusters]
            self._clusters, self._cluster_providers = clusters, {r.provider for r in records if r}
        return provider.key in self._cluster_providers

    def _log_obstacle(self, obstacle: str, index: KeyIndex, bucket: Bucket) -> None:
        single = [fingerprint for fingerprint in index.active if fingerprint not in index.verified]
        if single and obstacle != self._logged_obstacle:
            self._logged_obstacle = obstacle
            message = describe_single_copy(single, bucket.name)
            _log.warning("this worker cannot wrap the encryption key, because %s: %s", obstacle, message)

    def _mark_in_use(self, bucket: Bucket, holder: str, *, is_alone: bool) -> None:
        if is_alone:
            self._checks_until_mark = 0
            return
        if self._checks_until_mark <= 0:
            bucket.put(wrapped_location(holder, IN_USE), b"")
            self._checks_until_mark = MARK_CHECKS
        self._checks_until_mark -= 1

    def _count_silence(self, others: dict[str, KeyHolder]) -> list[str]:
        """Count this check, and return the holders that are out of use."""
        before, self._silent = self._silent, {}
        for name, holder in others.items():
            last_write, checks = before.get(name, (None, 0))
            self._silent[name] = (holder.last_write, checks + 1 if last_write == holder.last_write else 0)
        return [name for name, (_, checks) in self._silent.items() if checks >= SILENT_CHECKS]


def _delete_copies(bucket: Bucket, name: str, holder: KeyHolder, safe: Collection[str]) -> None:
    """Delete a holder's objects, except the keys that have no other copy than a key file."""
    deletable = holder.fingerprints.intersection(safe)
    for fingerprint in sorted(deletable):
        bucket.erase(wrapped_location(name, fingerprint))
        _log.info("deleted the copy of key %s for access key %s, which no worker uses", fingerprint, name)
    if deletable == holder.fingerprints:
        bucket.delete(wrapped_location(name, IN_USE))
