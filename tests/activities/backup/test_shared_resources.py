"""A backup records what a copy of its cluster would share with it."""

import pytest

from tests.activities.backup.backed_up import cloud, harness, record
from tests.activities.recovery.recoveries import secrets_of
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.backup.shared_resources import ObjectSample
from wdrip.security.encryption import encrypt_object, load_key

__all__ = ["cloud", "harness", "record"]


@pytest.fixture(autouse=True)
def _secrets(harness):
    key = names.secrets_key("c1")
    harness.objects[key] = encrypt_object(
        secrets_of("c1").to_bytes(), load_key(harness.cloud.provider("")), key
    )


def item(name, namespace="", **spec):
    return {"metadata": {"name": name, **({"namespace": namespace} if namespace else {})}, "spec": spec}


def fail():
    raise TemporaryError("cannot list: 500")


def test_load_balancers_cloud_volumes_and_active_cron_jobs_are_recorded(harness):
    api = harness.cloud.api
    api.services = [item("web", "shop", type="LoadBalancer"), item("db", "shop", type="NodePort")]
    api.volumes = [
        *(item(f"disk-{number}", csi={"driver": "diskplugin.csi.alibabacloud.com"}) for number in range(9)),
        item("nas", nfs={}),
        item("ssd", local={}),
        item("tmp", hostPath={}),
    ]
    api.cron_jobs = [item("bill", "shop"), item("paused", "shop", suspend=True)]
    found = harness.store.entry(harness.take("a").date).shared_resources
    assert [(kind.count, kind.names) for kind in (found.load_balancers, found.volumes, found.cron_jobs)] == [
        (1, ("shop/web",)),
        (10, ("disk-0", "disk-1", "disk-2")),
        (1, ("shop/bill",)),
    ]
    assert all(part in found.describe() for part in ("shop/web", "disk-2 and 7 more", "shop/bill"))


@pytest.mark.parametrize("answer", [fail, lambda: [{"spec": None}]])
def test_failed_list_makes_only_its_own_kind_unknown(harness, monkeypatch, answer):
    monkeypatch.setattr(harness.cloud.api, "list_volumes", answer)
    found = harness.take("a").shared_resources
    assert (found.load_balancers, found.volumes, found.may_conflict) == (ObjectSample(count=0), None, True)


def test_a_backup_is_taken_without_an_api_server(harness, monkeypatch):
    monkeypatch.setattr(harness.cloud.api, "check_health", fail)
    taken = harness.take("a")
    assert (taken.good, taken.shared_resources) == (True, None)
