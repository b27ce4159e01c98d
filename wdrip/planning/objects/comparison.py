"""Compares a backup's objects with the cluster's. Only digests are retained, never content."""

import hashlib
import json
from collections.abc import Iterable, Iterator

from wdrip.models.objects.reports import Change, ChangedObject
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.content import clean, without_last_applied
from wdrip.planning.objects.kinds import Json, Key
from wdrip.planning.objects.rules.state import is_lease
from wdrip.planning.objects.selection import NEVER, NODES, describe_controller
from wdrip.planning.objects.services import give_up, list_cluster_ips

_DIGEST_BYTES = 8

Fingerprint = tuple[tuple[str, ...], bytes]
"""An object's field paths, and the digests of their values, joined."""


def is_compared(resource: ApiResource, namespace: str) -> bool:
    """True if the resource is in scope and can be restored. Nodes cannot, but are compared anyway."""
    in_scope = resource.namespaced or not namespace or resource.name == kinds.NAMESPACES
    return in_scope and (resource.name not in NEVER or resource.name == NODES)


def digest(resource: str, cleaned: Json) -> str:
    """Hash a cleaned object, without the fields that a restore cannot change when it overwrites one."""
    content = without_last_applied(cleaned)
    content["metadata"].pop("finalizers", None)
    if resource in (kinds.CLAIMS, kinds.VOLUMES):
        del content["spec"]
    elif resource == kinds.SERVICES:
        content = give_up(content, list_cluster_ips(content))  # Leave out the cluster IPs.
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:32]


class Comparison:
    """The comparison of one resource: first `remember` the backup's objects, then `compare` the cluster's."""

    def __init__(self, resource: ApiResource, namespace: str) -> None:
        self._resource, self._namespace = resource, namespace
        self._old: dict[Key, Fingerprint | None] = {}
        self._shared_paths: dict[tuple[str, ...], tuple[str, ...]] = {}

    def remember(self, item: Json) -> None:
        """Store the fingerprint of one of the backup's objects, for `compare`."""
        if self._is_in_scope(item):
            self._old[kinds.key_of(item)] = self._fingerprint(item)

    def compare(self, live: Iterable[Json]) -> list[ChangedObject]:
        """Return the differences, sorted by namespace and name."""
        return sorted(self._list_changes(live), key=lambda change: (change.namespace, change.name))

    def _list_changes(self, live: Iterable[Json]) -> Iterator[ChangedObject]:
        """Yield the objects that were added, changed or deleted since the backup."""
        unseen = set(self._old)
        for item in filter(self._is_in_scope, live):
            key = kinds.key_of(item)
            unseen.discard(key)
            if (change := self._compare_object(key, item)) is not None:
                yield change
        # Leases and generated objects have no fingerprint, and their deletion is not reported.
        yield from (self._describe(key, Change.DELETED) for key in unseen if self._old[key])

    def _compare_object(self, key: Key, item: Json) -> ChangedObject | None:
        """Return how a live object differs from the backup's; None if there is nothing to report.

        An object that a controller generates has no fingerprint. It is reported only if the controller has
        adopted or released it since the backup.
        """
        old, new = self._old.get(key), self._fingerprint(item)
        if kinds.is_terminating(item):
            return self._describe(key, Change.DELETED, message="still terminating") if old else None
        if old == new:
            return None
        if key not in self._old:
            return self._describe(key, Change.ADDED)
        if old is None:  # Released: without the old fingerprint, the changed fields are unknown.
            return self._describe(key, Change.CHANGED)
        if new is None:  # Adopted: compute the fingerprint after all, to name the changed fields.
            new = self._digest_fields(item)
        return self._describe(key, Change.CHANGED, _list_different_fields(old, new))

    def _is_in_scope(self, item: Json) -> bool:
        """False for the other Namespace objects when only one namespace is compared."""
        if self._namespace and self._resource.name == kinds.NAMESPACES:
            return bool(item["metadata"]["name"] == self._namespace)
        return True

    def _fingerprint(self, item: Json) -> Fingerprint | None:
        """Return the object's fingerprint; None for leases and generated objects, which are not compared."""
        is_noise = is_lease(item) or describe_controller(self._resource.name, item)
        return None if is_noise else self._digest_fields(item)

    def _digest_fields(self, item: Json) -> Fingerprint:
        """Return the sorted paths of the object's fields, and the concatenated hashes of their values."""
        content = without_last_applied(clean(self._resource.name, item))
        # Compare owners by name, because a restored owner has a new uid.
        if owners := kinds.owners_of(item):
            content["metadata"]["ownerReferences"] = sorted(
                (owner["kind"], owner["name"]) for owner in owners
            )
        del content["apiVersion"], content["kind"]
        fields = sorted(_list_fields(content))
        paths = tuple(path for path, _ in fields)
        digests = (hashlib.blake2b(text.encode(), digest_size=_DIGEST_BYTES).digest() for _, text in fields)
        # Most objects of a resource have the same fields, and share one tuple.
        return self._shared_paths.setdefault(paths, paths), b"".join(digests)

    def _describe(
        self, key: Key, change: Change, fields: tuple[str, ...] = (), message: str = ""
    ) -> ChangedObject:
        namespace, name = key
        return ChangedObject(
            namespace=namespace,
            group=self._resource.group,
            kind=self._resource.kind,
            name=name,
            change=change,
            fields=fields,
            message=message,
        )


def _list_fields(content: Json) -> Iterator[tuple[str, str]]:
    """Yield the fields of the first two levels, with their values as JSON."""
    for field, value in content.items():
        nested = value.items() if isinstance(value, dict) else (("", value),)
        for name, inner in nested:
            yield f"{field}.{name}" if name else field, json.dumps(inner, sort_keys=True)


def _list_different_fields(old: Fingerprint, new: Fingerprint) -> tuple[str, ...]:
    return tuple(sorted({path for path, _ in _split_by_field(old) ^ _split_by_field(new)}))


def _split_by_field(fingerprint: Fingerprint) -> set[tuple[str, bytes]]:
    """Return each field's path with its own slice of the concatenated digests."""
    paths, digests = fingerprint
    return {(path, digests[index * _DIGEST_BYTES :][:_DIGEST_BYTES]) for index, path in enumerate(paths)}
