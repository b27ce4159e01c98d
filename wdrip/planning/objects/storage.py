"""Reads what an etcd key and value say about a Kubernetes object, without an API server."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import NamedTuple

from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Ref

_KEY = re.compile(
    r"/registry/(?:(?P<group>[^/.]+\.[^/]+)/)?(?P<folder>(?(group)|(?:services/)?)[^/.]+)"
    r"/(?:(?P<namespace>[^/]+)/)?(?P<name>[^/]+)"
)

_FOLDERS = {
    "controllers": "replicationcontrollers",
    "ingress": "ingresses",
    "minions": "nodes",
    "podsecuritypolicy": "podsecuritypolicies",
    "services/endpoints": "endpoints",
    "services/specs": "services",
}
"""The built-in resources that the API server stores under another name."""

_ALLOCATORS = "ranges"
"""The folder with the bitmaps of cluster IPs and node ports, which are not objects."""

_SHORT_NAMES = {
    "cj": "cronjobs",
    "cm": "configmaps",
    "crd": "customresourcedefinitions",
    "crds": "customresourcedefinitions",
    "csr": "certificatesigningrequests",
    "deploy": "deployments",
    "ds": "daemonsets",
    "ep": "endpoints",
    "hpa": "horizontalpodautoscalers",
    "ing": "ingresses",
    "limits": "limitranges",
    "netpol": "networkpolicies",
    "no": "nodes",
    "ns": "namespaces",
    "pc": "priorityclasses",
    "pdb": "poddisruptionbudgets",
    "po": "pods",
    "pv": "persistentvolumes",
    "pvc": "persistentvolumeclaims",
    "quota": "resourcequotas",
    "rc": "replicationcontrollers",
    "rs": "replicasets",
    "sa": "serviceaccounts",
    "sc": "storageclasses",
    "sts": "statefulsets",
    "svc": "services",
}

_ENCRYPTED = b"k8s:enc:"
_PROTOBUF = b"k8s\0"
_LENGTH_DELIMITED = 2
_METADATA = (2, 1)
"""The field numbers of `Unknown.raw` and `metadata`."""
_DELETION_SECONDS = (*_METADATA, 9, 1)
"""The field numbers that lead to `deletionTimestamp.seconds`."""
_OWNER_REFERENCES, _OWNER_UID, _FINALIZERS = 13, 4, 14

_UNDECODABLE = (ValueError, LookupError, TypeError, AttributeError, OverflowError, OSError, RecursionError)


class Ownership(NamedTuple):
    """The metadata that the garbage collector acts on."""

    owners: tuple[str, ...]
    """The uids in the owner references."""
    finalizers: tuple[str, ...]


def parse_key(key: bytes) -> Ref | None:
    """Return the object that an etcd key stores, or None. The key of a built-in resource has no group."""
    match = _KEY.fullmatch(key.decode(errors="replace"))
    if match is None or (match["folder"] == _ALLOCATORS and not match["group"]):
        return None
    folder = match["folder"]
    resource = f"{folder}.{match['group']}" if match["group"] else _FOLDERS.get(folder, folder)
    return Ref(resource, match["namespace"] or "", match["name"])


def is_stored_as(resource: ApiResource, stored: str) -> bool:
    """True if `stored`, a resource name from an etcd key, means `resource`. Built-in ones have no group."""
    return stored == resource.name or (stored == resource.plural and not kinds.is_custom(resource.name))


@lru_cache(maxsize=4096)
def names_resource(written: str, stored: str) -> bool:
    """True if a kind as written for kubectl (e.g. `deploy`) can mean this resource name from an etcd key."""
    word, _, written_group = written.lower().partition(".")
    # Drop the version, as in `deployments.v1.apps`.
    written_group = re.sub(r"^v\d\w*(\.|$)", "", written_group)
    plural, _, group = stored.partition(".")
    if plural not in (word, f"{word}s", f"{word}es", re.sub("y$", "ies", word), _SHORT_NAMES.get(word)):
        return False
    if group:
        return written_group in ("", group)
    # A built-in resource is stored without its group, so any group of Kubernetes may be the right one.
    return not kinds.is_custom(f"{plural}.{written_group}")


def is_encrypted(value: bytes) -> bool:
    return value.startswith(_ENCRYPTED)


def read_deletion_timestamp(value: bytes) -> datetime | None:
    """Return a stored object's `deletionTimestamp`; None if it has none, or is encrypted at rest."""
    # The value can be any bytes. One that cannot be decoded counts as having no timestamp.
    with suppress(*_UNDECODABLE):
        if value.startswith(_PROTOBUF):
            field = _find_field(memoryview(value)[len(_PROTOBUF) :], *_DELETION_SECONDS)
            return datetime.fromtimestamp(_read_varint(field)[0], UTC)
        if b'"deletionTimestamp"' in value:
            return datetime.fromisoformat(json.loads(value)["metadata"]["deletionTimestamp"]).astimezone(UTC)
    return None


def read_ownership(value: bytes) -> Ownership | None:
    """Return a stored object's owners and finalizers; None if it is encrypted at rest, or malformed."""
    with suppress(*_UNDECODABLE):
        if value.startswith(_PROTOBUF):
            message = _find_field(memoryview(value)[len(_PROTOBUF) :], *_METADATA)
            uids = (_find_field(owner, _OWNER_UID) for owner in _list_fields(message, _OWNER_REFERENCES))
            finalizers = _list_fields(message, _FINALIZERS)
            return Ownership(
                tuple(str(uid, "utf-8") for uid in uids), tuple(str(name, "utf-8") for name in finalizers)
            )
        item = json.loads(value)
        owners = tuple(owner["uid"] for owner in kinds.owners_of(item))
        return Ownership(owners, tuple(item["metadata"].get("finalizers") or ()))
    return None


def _find_field(message: memoryview, *path: int) -> memoryview:
    """Return the nested protobuf field with these numbers. Raises LookupError if it is missing."""
    for number in path:
        field = next(_list_fields(message, number), None)
        if field is None:
            raise LookupError(number)
        message = field
    return message


def _list_fields(message: memoryview, number: int) -> Iterator[memoryview]:
    """Yield each value of a protobuf field: its content, or for a varint the bytes that start with it.

    The message must have only varints and byte strings.
    """
    rest = message
    while rest:
        tag, value = _read_varint(rest)
        field_number, wire_type = divmod(tag, 8)
        if wire_type == _LENGTH_DELIMITED:
            length, rest = _read_varint(value)
            value, rest = rest[:length], rest[length:]
        else:
            _, rest = _read_varint(value)
        if field_number == number:
            yield value


def _read_varint(data: memoryview) -> tuple[int, memoryview]:
    """Return the number at the start of the data, and the rest. Raises ValueError."""
    number = 0
    for position, byte in enumerate(data[:10]):
        number |= (byte & 0x7F) << 7 * position
        if byte < 0x80:
            return number, data[position + 1 :]
    raise ValueError("a varint is unterminated")
