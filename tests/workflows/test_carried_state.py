"""What a run of a cluster's workflow leaves is read by the version before the one that wrote it."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, ValidationError
from temporalio.contrib.pydantic import pydantic_data_converter

from activities.reconcile.tasks import ObservationSummary
from activities.tasks import SizesTask
from tests.wdrip.models.test_text import record
from tests.wdrip.planning.recovery.test_approval import PLAN
from wdrip.models.backup.health import BackupHealth
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress, Step
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import ScaleRequest
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Attempt, KnownMachine, Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.models.recovery.plan import Offer, RecoverRequest
from workflows.cluster.state import ClusterState

NOW = datetime(2026, 11, 28, tzinfo=UTC)


def attempt(subject: str) -> Attempt:
    return Attempt(subject=subject, step=StepKind.DRAIN, started=NOW, finished=NOW, outcome=Outcome.FAILED)


def state() -> ClusterState:
    """One in which something is remembered of every kind that matters."""
    found = ClusterState(cluster="c1", record=record([]), bucket="b")
    found.progress = Progress(phase=Phase.RUNNING, steps=[Step(name="a", title="A")])
    reconcile = found.reconcile
    reconcile.attempts = [attempt(f"i-{number}") for number in range(12)]
    reconcile.looked = ObservationSummary(at=NOW, api=Health.HEALTHY, quorum=True, replicas=3)
    reconcile.scale = ScaleRequest(uid="u", provider="p", target=3)
    reconcile.backups = BackupHealth(ok=True, reason="BackupRecent", message="")
    reconcile.operations = [
        Operation(what="scale", subject="c1", why="", started=NOW, finished=NOW, outcome=Outcome.DONE)
    ]
    return found


def kept_memory() -> StoredMemory:
    """What lies in the bucket beside it."""
    member = EtcdMember(id="1", peer_url="https://192.168.0.1:2380")
    memory = Memory(
        attempts=tuple(attempt(f"i-{number}") for number in range(12)),
        first_seen={"silent/i-1": NOW},
        last_members=(member, member.model_copy(update={"id": "2"})),
        machines={"i-1": KnownMachine(created=NOW, seen=NOW)},
    )
    return StoredMemory(cluster_uid="u", version=7, at=NOW, memory=memory)


def newer(model: object) -> Any:
    """The document of a version in which every model has one more field."""
    if isinstance(model, BaseModel):
        fields = {name: newer(getattr(model, name)) for name in type(model).model_fields}
        aliases = {name: field.alias or name for name, field in type(model).model_fields.items()}
        return {**{aliases[name]: value for name, value in fields.items()}, "of_a_newer_version": {"a": [1]}}
    if isinstance(model, Mapping):
        return {key: newer(value) for key, value in model.items()}
    if isinstance(model, list | tuple):
        return [newer(each) for each in model]
    return model


def read(document: object) -> ClusterState:
    return ClusterState.model_validate_json(json.dumps(document, default=str))


def test_a_state_that_is_understood_is_read_as_it_is() -> None:
    assert read(state().model_dump(mode="json", by_alias=True)) == state()


def test_a_state_that_0_3_0_wrote_is_read_whole() -> None:
    text = (Path(__file__).parent / "released/state-0.3.0.json").read_text(encoding="utf-8")
    found = ClusterState.model_validate_json(text)
    assert found.record
    assert found.unwritten == SizesTask(cluster=found.record.key.any_copy, in_place=True, masters=3)
    assert found.offer
    assert found.retiring
    assert found.reconcile.seed
    assert found.reconcile.scale


async def test_sizes_that_are_still_to_be_written_are_read_by_0_3_0_after_a_roll_back() -> None:
    given = state()
    assert given.record
    given.unwritten = SizesTask(cluster=given.record.key, in_place=True, masters=3)
    payloads = await pydantic_data_converter.encode([given])
    written = json.loads(payloads[0].data)
    # It knows them by the record, and drops the key.
    assert written["unwritten"]["record"] == written["record"]
    assert (await pydantic_data_converter.decode(payloads, [ClusterState]))[0].record == given.record


def test_fields_of_a_newer_version_are_left_out_wherever_they_are() -> None:
    found = read(newer(state()))
    assert found.reconcile == state().reconcile
    assert found.progress == state().progress
    assert found.record
    # The index entry keeps them: it is written back.
    assert found.record.model_dump()["of_a_newer_version"] == {"a": [1]}


def test_an_attempt_with_a_step_of_a_newer_version_is_left_out_alone() -> None:
    document = state().model_dump(mode="json", by_alias=True)
    for number in (2, 3, 10):
        document["reconcile"]["attempts"][number]["step"] = "Levitate"
    document["reconcile"]["operations"].append({"what": "levitate", "in": "a form of its own"})
    found = read(document).reconcile
    assert [each.subject for each in found.attempts] == [
        f"i-{number}" for number in range(12) if number not in (2, 3, 10)
    ]
    assert found.operations == state().reconcile.operations
    assert found.looked == state().reconcile.looked


def test_half_of_what_was_looked_at_is_never_taken_for_all_of_it() -> None:
    document = state().model_dump(mode="json", by_alias=True)
    document["reconcile"]["looked"]["api"] = "radiant"
    document["reconcile"]["backups"]["ok"] = "mostly"
    found = read(document).reconcile
    assert (found.looked, found.backups) == (None, None)
    assert found.attempts == state().reconcile.attempts


def test_an_offer_that_this_version_does_not_know_whole_is_left_out_unless_it_is_approved() -> None:
    found = state()
    found.offer = Offer(request=RecoverRequest(), plan=PLAN, at=NOW)
    document = newer(found)
    assert read(document).offer is None, "what it does not know may change what the plan does"
    document["offer"]["approved_by"] = "somebody"
    offer = read(document).offer
    assert offer
    assert offer.request == found.offer.request
    document = newer(found)
    document["offer"]["plan"]["steps"] = ["levitate"]
    left = read(document)
    assert (left.offer, left.reconcile) == (None, found.reconcile)
    document["offer"]["approved_by"] = "somebody"
    with pytest.raises(ValidationError, match="steps"):
        read(document)


def test_the_memory_in_the_bucket_is_read_without_what_is_of_a_newer_version() -> None:
    document = newer(kept_memory())
    for number in (2, 3, 10):
        document["memory"]["attempts"][number]["step"] = "Levitate"
    document["memory"]["last_members"][1]["health"] = "radiant"
    found = read_stored(StoredMemory, json.dumps(document, default=str).encode(), "key")
    assert len(found.memory.attempts) == 9
    assert found.memory.last_members == (), "half a membership is none"
    assert found.memory.machines == kept_memory().memory.machines
    assert (found.version, found.cluster_uid) == (7, "u")


@pytest.mark.parametrize(
    "path", [("record", "name"), ("reconcile", "scale", "target"), ("cluster",), ("progress", "phase")]
)
def test_what_says_which_cluster_and_what_was_asked_is_never_left_out(path: tuple[str, ...]) -> None:
    document = place = state().model_dump(mode="json", by_alias=True)
    for part in path[:-1]:
        place = place[part]
    place[path[-1]] = {"in": "a form of its own"}
    with pytest.raises(ValidationError):
        read(document)


def test_a_schedule_of_a_newer_version_backs_up_with_this_one() -> None:
    request = BackupRequest(cluster="c1", provider="p", uid="u", reason="on schedule")
    assert BackupRequest.model_validate(newer(request)) == request
