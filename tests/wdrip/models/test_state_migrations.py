"""Old shapes of the workflow's state and the memory get the meaning that they had."""

import json

import pytest
from pydantic import ValidationError

from tests.workflows.states import NOW, attempt, state
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.models.reconcile.stored_memory import StoredMemory
from workflows.cluster.state import ClusterState

DETAIL = 'admission webhook "guard" denied the request: no; kube-scheduler does not use its leader lease'
WITHOUT_CAUSE = {**attempt("i-1").model_dump(mode="json", exclude={"cause"}), "detail": DETAIL}


def read_memory(**memory):
    document = {"cluster_uid": "u", "version": 1, "at": NOW.isoformat(), "memory": memory}
    return StoredMemory.model_validate_json(json.dumps(document)).memory


def read_state_of_0_3_0(**reconcile):
    document = state().model_dump(mode="json", exclude={"events"}) | {"format": 2}
    document["reconcile"] |= reconcile
    return ClusterState.model_validate_json(json.dumps(document))


def test_a_current_state_is_read_unchanged():
    assert ClusterState.model_validate_json(state().model_dump_json()) == state()


def test_an_attempt_of_0_4_0_gets_its_cause_wherever_it_is_stored():
    old = [WITHOUT_CAUSE]
    reconcile = read_state_of_0_3_0(attempts=old, unreported=old, seed={"attempts": old}).reconcile
    memory = read_memory(attempts=old)
    (found,) = {*memory.attempts, *reconcile.attempts, *reconcile.unreported, *reconcile.seed.attempts}
    assert (found.refusal.name, found.cause.unelected) == ("guard", ("kube-scheduler",))
    assert memory.record_new(reconcile.attempts) == memory


def test_a_stored_cause_is_not_parsed_again():
    (found,) = read_memory(attempts=[{**WITHOUT_CAUSE, "cause": {"held": True}}]).attempts
    assert found.cause == Cause(held=True)


def test_what_0_6_0_remembered_still_holds_machines():
    memory = read_memory(
        mounted_claims={"a": ["shop/data"]}, machines_with_data=["i-b"], lost_volumes=["i-c"]
    )
    assert memory.recall_data("a").volumes == (LocalVolume(name="", claim="shop/data", by_mount=True),)
    assert memory.select(lambda known: known.lost_volumes) == {"i-c", "i-b"}


def test_the_lists_of_0_6_0_move_into_the_records_and_keep_the_order_of_holds():
    known = {
        "role": "worker",
        "created": "2026-01-01T00:00:00Z",
        "seen": "2026-01-02T00:00:00Z",
        "data_disks": 1,
    }
    drain = {**WITHOUT_CAUSE, "subject": "i-a", "step": "Drain"}
    memory = read_memory(
        machines=dict.fromkeys(("i-a", "i-b", "i-c"), known),
        attempts=[drain],
        joined=["i-a", "i-b", "i-c"],
        held=["i-c", "i-a"],
        failed_rejoins=["i-c"],
        paused_machines=["i-a"],
        paused_unlisted=["i-b"],
        resumed={"": known["seen"]},
    )
    a, b, c = memory.machines.values()
    assert memory.held == ("i-c", "i-a")
    assert (a.is_paused, b.is_paused, b.paused, c.paused) == (True, False, True, False)
    assert (a.steps.cordoned, a.has_failed_rejoin, c.has_failed_rejoin) == (True, False, True)
    assert (a.joined, a.role, memory.resumed_at) == (True, "worker", a.seen)


def test_what_made_a_cluster_unhealthy_in_0_6_0_still_does():
    blocker = {"reason": "ReadFailed", "message": "no Nodes"}
    for stored in (
        {"obstacles": [blocker | {"serious": True}]},
        {"actions_needed": [{"reason": "MachineHeld", "message": "held", "subject": "i-a"}]},
        {"obstacles": [], "first_seen": {"api-away/": "2026-01-01T00:00:00Z"}},
    ):
        assert not read_memory(**stored).is_healthy
    assert [warning.message for warning in read_memory(obstacles=[blocker]).warnings] == ["no Nodes"]


def test_the_operations_of_0_3_0_are_queued_for_the_history_once():
    migrated = read_state_of_0_3_0()
    assert [event.as_operation() for event in migrated.events.unstored] == state().reconcile.operations
    migrated.events.unstored = []
    document = migrated.model_dump(mode="json") | {"format": 2}
    assert ClusterState.model_validate(document) == migrated


@pytest.mark.parametrize(
    "damaged",
    [
        {"attempts": 1},
        {"attempts": [{"detail": 1}]},
        {"mounted_claims": {"a": 1}},
        {"machines_with_data": [{}], "lost_volumes": 1},
    ],
)
def test_damaged_memory_is_a_validation_error(damaged):
    with pytest.raises(ValidationError):
        read_memory(**damaged)
