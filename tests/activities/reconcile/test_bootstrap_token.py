"""A cluster that an earlier release created loses the token of its file."""

from types import SimpleNamespace

import pytest

from activities.reconcile import bootstrap_token as module
from activities.reconcile.reconcile import Reconcile
from activities.reconcile.tasks import PassTask
from activities.store.secrets import read_bundle
from tests.activities.observation.idle_cluster import cloud, record  # noqa: F401 - fixtures
from wdrip.errors import TemporaryError

# ruff: noqa: F811 - the imported fixtures are arguments


@pytest.fixture
def api(monkeypatch):
    api = SimpleNamespace(deleted=[], error=None, now=0.0)

    def delete(manifest):
        api.deleted.append((manifest["kind"], *manifest["metadata"].values()))
        if api.error:
            raise api.error

    monkeypatch.setattr(module.OwnObjectsApi, "sharing", lambda _: SimpleNamespace(delete=delete))
    monkeypatch.setattr(module, "monotonic", lambda: api.now)
    return api


def test_the_first_pass_deletes_the_clusters_own_token_and_no_other(cloud, record, run, api):
    reconcile = Reconcile(cloud.clients())
    for _ in range(2):
        run(reconcile.reconcile_pass, PassTask(cluster=record.key))
        api.now += 86_400

    token_id = read_bundle(cloud.clients(), record).kubeadm_token[:6]
    assert api.deleted == [("Secret", "kube-system", f"bootstrap-token-{token_id}")]


def test_a_failure_fails_no_pass_and_is_tried_again_later(cloud, record, run, api):
    reconcile, api.error = Reconcile(cloud.clients()), TemporaryError("a webhook does not answer")
    attempts = []
    for api.now in (0, 1, module.RETRY_SECONDS):
        run(reconcile.reconcile_pass, PassTask(cluster=record.key))
        attempts.append(len(api.deleted))
    assert attempts == [1, 1, 2]
