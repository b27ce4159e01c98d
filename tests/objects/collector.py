"""A model of Kubernetes' deletions: the garbage collector, and the controllers of namespaces and CRDs."""

import json
from datetime import UTC, datetime

from tests import deltas
from tests.objects.items import TERMINATING
from tests.objects.recording import ENCRYPTED, storage_key
from wdrip.planning.objects.kinds import owners_of

_NOW = datetime(2026, 1, 1, tzinfo=UTC)
POLICIES = ("background", "foregroundDeletion", "orphan")


def uid_of(item):
    return item["metadata"]["uid"]


class Collector:
    """Has objects by uid, and records each write as a delta's event."""

    def __init__(self, items):
        self.objects, self.events = {uid_of(item): item for item in items}, []
        self._deleting = set()

    def delete(self, uid, policy="background"):
        """Delete an object, and return when everything that depends on it has been processed."""
        if uid not in self.objects or uid in self._deleting:
            return
        self._deleting.add(uid)
        item = self.objects[uid]
        members = [uid_of(other) for other in self.objects.values() if _is_member(other, item)]
        if policy != "background" or item["kind"] in ("Namespace", "CustomResourceDefinition"):
            self._write(uid, TERMINATING | {"finalizers": [policy]})
        for member in members:
            self.delete(member)
        if policy != "background":
            self._release_dependents(uid, policy)
        self.events.append(deltas.delete(len(self.events) + 1, _NOW, storage_key(self.objects.pop(uid))))
        self._release_dependents(uid, "background")

    def set_owners(self, uid, references):
        self._write(uid, {"ownerReferences": references})

    def _release_dependents(self, owner, policy):
        for uid in list(self.objects):
            references = owners_of(self.objects[uid]) if uid in self.objects else []
            others = [reference for reference in references if reference["uid"] != owner]
            if others == references or uid in self._deleting:
                continue
            if others or policy == "orphan":
                self.set_owners(uid, others)
            else:
                self.delete(uid, policy)

    def _write(self, uid, metadata):
        item = self.objects[uid] = self.objects[uid] | {"metadata": self.objects[uid]["metadata"] | metadata}
        value = ENCRYPTED if item["kind"] == "Secret" else json.dumps(item).encode()
        self.events.append(deltas.put(len(self.events) + 1, _NOW, storage_key(item), value, created=-1))


def _is_member(item, parent):
    if parent["kind"] == "Namespace":
        return item["metadata"].get("namespace") == parent["metadata"]["name"]
    return parent["kind"] == "CustomResourceDefinition" and item["kind"] == "Cart"
