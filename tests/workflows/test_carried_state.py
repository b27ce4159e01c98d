"""The state of a cluster's workflow stays readable by the version before the one that wrote it."""

import json

import pytest
from pydantic import ValidationError

from tests.wdrip.planning.recovery.plans import PLAN
from tests.workflows.states import NOW, attempt, newer, state
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.base.stored import read_stored
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.memory import KnownMachine, Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.models.recovery.plan import Offer, RecoverRequest
from workflows.cluster.state import ClusterState


def stored_memory() -> StoredMemory:
    """Return the memory that the bucket holds beside that state."""
    member = EtcdMember(id="1", peer_url="https://192.168.0.1:2380")
    memory = Memory(
        attempts=tuple(attempt(f"i-{number}") for number in range(12)),
        first_seen={"silent/i-1": NOW},
        last_members=(member, member.model_copy(update={"id": "2"})),
        machines={"i-1": KnownMachine(created=NOW, seen=NOW)},
    )
    return StoredMemory(cluster_uid="u", version=7, at=NOW, memory=memory)


def read(document: object) -> ClusterState:
    return ClusterState.model_validate_json(json.dumps(document, default=str))


def test_a_state_of_this_version_is_read_unchanged() -> None:
    assert read(state().model_dump(mode="json", by_alias=True)) == state()


def test_fields_of_a_newer_version_are_dropped_at_every_depth() -> None:
    found = read(newer(state()))
    assert found.reconcile == state().reconcile
    assert found.progress == state().progress
    assert found.record
    # The index entry preserves them, because it is written back.
    assert found.record.model_dump()["of_a_newer_version"] == {"a": [1]}


def test_only_the_attempt_with_an_unknown_step_is_dropped() -> None:
    document = state().model_dump(mode="json", by_alias=True)
    for number in (2, 3, 10):
        document["reconcile"]["attempts"][number]["step"] = "Levitate"
    document["reconcile"]["operations"].append({"what": "levitate", "in": "a form of its own"})
    found = read(document).reconcile
    assert [item.subject for item in found.attempts] == [
        f"i-{number}" for number in range(12) if number not in (2, 3, 10)
    ]
    assert found.operations == state().reconcile.operations
    assert found.looked == state().reconcile.looked


def test_a_partly_understood_observation_is_dropped_whole() -> None:
    document = state().model_dump(mode="json", by_alias=True)
    document["reconcile"]["looked"]["api"] = "radiant"
    document["reconcile"]["backups"]["ok"] = "mostly"
    found = read(document).reconcile
    assert (found.looked, found.backups) == (None, None)
    assert found.attempts == state().reconcile.attempts


def test_a_partly_understood_offer_is_dropped_unless_it_is_approved() -> None:
    found = state()
    found.offer = Offer(request=RecoverRequest(), plan=PLAN, at=NOW)
    document = newer(found)
    assert read(document).offer is None, "an unknown field may change what the plan does"
    document["offer"]["approved_by"] = "a user"
    offer = read(document).offer
    assert offer
    assert offer.request == found.offer.request
    document = newer(found)
    document["offer"]["plan"]["steps"] = ["levitate"]
    left = read(document)
    assert (left.offer, left.reconcile) == (None, found.reconcile)
    document["offer"]["approved_by"] = "a user"
    with pytest.raises(ValidationError, match="steps"):
        read(document)


def test_stored_memory_is_read_without_the_parts_of_a_newer_version() -> None:
    document = newer(stored_memory())
    for number in (2, 3, 10):
        document["memory"]["attempts"][number]["step"] = "Levitate"
    document["memory"]["last_members"][1]["health"] = "radiant"
    found = read_stored(StoredMemory, json.dumps(document, default=str).encode(), "key")
    assert len(found.memory.attempts) == 9
    assert found.memory.last_members == (), "a partial list of members must not be used"
    assert found.memory.machines == stored_memory().memory.machines
    assert (found.version, found.cluster_uid) == (7, "u")


@pytest.mark.parametrize(
    "path", [("record", "name"), ("reconcile", "scale", "target"), ("cluster",), ("progress", "phase")]
)
def test_the_identity_of_the_cluster_and_requests_are_never_dropped(path: tuple[str, ...]) -> None:
    document = parent = state().model_dump(mode="json", by_alias=True)
    for part in path[:-1]:
        parent = parent[part]
    parent[path[-1]] = {"in": "a form of its own"}
    with pytest.raises(ValidationError):
        read(document)


def test_a_backup_request_of_a_newer_schedule_is_read() -> None:
    request = BackupRequest(cluster="c1", provider="p", uid="u", reason="on schedule")
    assert BackupRequest.model_validate(newer(request)) == request
