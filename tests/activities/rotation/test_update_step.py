"""The step UpdateCredentials on an in-memory cloud."""

from itertools import count

import pytest

from activities.machine import run_command
from activities.rotation.steps import RotationSteps
from activities.store.secrets import read_bundle
from tests.activities.step_helpers import cloud, indexed, outcomes, record, task, worker
from wdrip import names
from wdrip.models.change_state.rotation import Trust, with_trust
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]


@pytest.fixture
def update(cloud, record, run):
    rotation = with_trust(None, Trust(serial=1, issuer=1, other=2), record.created)
    rotating = indexed(cloud, record.model_copy(update={"rotation": rotation}))
    steps = RotationSteps(cloud.clients())
    return lambda *ids: run(
        steps.update_credentials, task(rotating, StepKind.UPDATE_CREDENTIALS, instance_ids=ids)
    )


def test_a_retry_makes_no_other_keys_and_restarts_no_kubelet_again(cloud, record, update):
    node = worker(cloud, record)
    assert outcomes(update("i-w")) == [("i-w", Outcome.DONE)]
    stored = read_bundle(cloud.clients(), record)
    assert (stored.other.generation, cloud.api.node(node).credentials) == (2, "1")

    update("i-w")
    assert read_bundle(cloud.clients(), record) == stored
    sent = [name for _, name, _ in cloud.machines.commands]
    assert sent == ["prepare-identity", "receive-secrets", "update-credentials"]


def test_an_unreachable_worker_is_told_apart_from_one_whose_update_failed(cloud, record, update, monkeypatch):
    monkeypatch.setattr(run_command, "monotonic", count(step=3).__next__)
    nodes = [worker(cloud, record, instance_id) for instance_id in ("i-hung", "i-broken")]
    cloud.machines.hung.add("i-hung")
    cloud.machines.failing.add("update-credentials")
    assert [update(id_).attempts[0].outcome for id_ in ("i-hung", "i-broken")] == [Outcome.FAILED] * 2
    assert [cloud.api.node(node).credentials for node in nodes] == ["", names.CREDENTIALS_UPDATING]


def test_no_kubelet_restarts_if_a_webhook_removes_the_annotation(cloud, record, update, monkeypatch):
    worker(cloud, record)
    monkeypatch.setattr(cloud.api, "change_node", lambda *_: None)
    assert "removes wdrip/credentials" in update("i-w").attempts[0].detail
    assert "update-credentials" not in [name for _, name, _ in cloud.machines.commands]
