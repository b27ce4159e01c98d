"""`--at`, the undoing of a deletion and `wdrip backup log`, with real deltas and an API server in memory."""

import json
import re
from datetime import timedelta

import pytest
import yaml
from temporalio.client import WorkflowFailureError

from tests.objects.items import item
from tests.objects.lab import open_lab
from tests.objects.memory_api import MemoryApi
from tests.objects.recording import Recording
from tests.starters.errors import assert_invalid
from wdrip.errors import PermanentError
from wdrip.models.backup.index import DeltaProof, Quality
from wdrip.security.bundle import SecretsBundle
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import record_hashes
from wdrip.store.timeline import TimelineStore

JSON = ("-o", "json")
SHOP = ("--namespace", "shop")
NAMESPACE, CART = item("Namespace", "shop"), item("Cart", "one")
OLD = item("ConfigMap", "prices", data={"tea": "cheap"})
NEW = OLD | {"data": {"tea": "costly"}}


@pytest.fixture(scope="module")
def secrets():
    return SecretsBundle.new("")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, secrets):
    with open_lab(tmp_path_factory.mktemp("lab"), secrets) as opened:
        yield opened


@pytest.fixture
def api():
    return MemoryApi()


@pytest.fixture
def cluster(lab, api):
    return lab.add_cluster(api.open)


@pytest.fixture
def etcd(cluster, api, secrets, monkeypatch):
    # Every delta is in the bucket before a command starts.
    monkeypatch.setattr("activities.objects.points.UPLOAD_WAIT", timedelta())
    return Recording(cluster, api, secrets.backup_key)


def test_a_namespace_that_no_snapshot_has_comes_back_although_its_deletion_took_hours(cluster, api, etcd):
    etcd.put(NAMESPACE, OLD, NEW)
    whole, terminating = etcd.revision, etcd.terminate(NAMESPACE)
    etcd.delete(NEW)
    etcd.idle(240)
    etcd.put(terminating)
    etcd.idle(30)
    etcd.delete(NAMESPACE)
    newer = etcd.back_up()

    printed = cluster.restore(*SHOP, "--yes", *JSON)

    assert api.find(NEW)["data"] == NEW["data"]
    result = json.loads(printed.out)
    assert (result["backup"], result["point"]["revision"], cluster.opened) == (
        etcd.first,
        whole,
        [etcd.first],
    )
    assert f"backup {newer} is not used" in printed.err


def test_only_a_deleted_selection_without_overwrite_uses_the_deltas(cluster, etcd):
    etcd.put(NAMESPACE, OLD)
    etcd.back_up()
    etcd.put(NEW)
    etcd.delete(NEW)

    def uses_deltas(*arguments):
        return "point" in json.loads(cluster.restore(*arguments, "--dry-run", *JSON).out)

    assert uses_deltas("cm/prices")
    assert not uses_deltas("cm/prices", "--overwrite")
    assert not uses_deltas(*SHOP)


@pytest.mark.parametrize("clock", ["right", "unknown"])
def test_the_printed_times_complete_a_restore(cluster, api, etcd, clock):
    etcd.put(NAMESPACE, OLD, CART)
    etcd.clock = clock
    etcd.delete(CART)
    etcd.terminate(NAMESPACE)
    etcd.delete(OLD, NAMESPACE)
    api.intercept = lambda _, path, respond: (403, {}) if path.endswith("configmaps") else respond()
    printed = cluster.restore(*SHOP, "--yes", fails=1)
    api.intercept = lambda _, __, respond: respond()

    repeated = cluster.restore(*SHOP, "--yes", *printed.error.split()[-2:])
    assert ("clock was wrong" in repeated.err) == (clock == "unknown")
    assert api.writes[1:] == ["POST ConfigMap/prices"]
    cluster.restore(*SHOP, "--yes", "--at", re.search(r"add --at (\S+): carts/one", printed.err)[1])
    assert api.writes[2:] == ["POST Cart/one"]


@pytest.mark.parametrize("clock", ["right", "late", "unknown"])
def test_the_printed_times_omit_no_change_that_was_received_with_the_deletion(cluster, api, etcd, clock):
    etcd.put(NAMESPACE, OLD)
    etcd.clock = clock
    with etcd.received_together():
        etcd.put(CART)
        etcd.delete(CART)
        etcd.put(NEW)
        etcd.terminate(NAMESPACE)
        etcd.delete(NEW, NAMESPACE)
    api.intercept = lambda _, path, respond: (403, {}) if path.endswith("configmaps") else respond()
    printed = cluster.restore(*SHOP, "--yes", fails=1)
    api.intercept = lambda _, __, respond: respond()

    cluster.restore(*SHOP, "--yes", *printed.error.split()[-2:])
    assert (api.find(NEW)["data"], api.find(CART)) == (NEW["data"], None)
    cluster.restore(*SHOP, "--yes", "--at", re.search(r"add --at (\S+): carts/one", printed.err)[1])
    assert api.find(CART)


def test_a_snapshot_after_a_gap_is_preferred_to_an_earlier_deletion(cluster, api, etcd):
    etcd.put(NAMESPACE, OLD)
    etcd.delete(OLD)
    etcd.put(NEW)
    etcd.bucket.delete(etcd.written[-1].key)
    etcd.back_up()
    api.delete(NEW)
    cluster.restore(*SHOP, "cm/prices", "--yes")
    assert api.find(NEW)["data"] == NEW["data"]


def test_a_snapshot_is_used_if_the_deltas_have_nothing_of_the_selection(cluster, api, etcd):
    etcd.put(NAMESPACE, OLD)
    etcd.back_up()
    etcd.delete(OLD, NAMESPACE)
    assert "before the deletion is not used: nothing is selected" in cluster.restore(*SHOP, "--yes").err
    assert api.find(OLD)


@pytest.mark.parametrize("doubt", ["is damaged", "take too long to search"])
def test_a_snapshot_needs_confirmation_if_the_deltas_cannot_be_searched(
    cluster, api, etcd, monkeypatch, doubt
):
    etcd.put(NAMESPACE, OLD)
    etcd.back_up()
    etcd.delete(OLD, NAMESPACE)
    if doubt == "is damaged":
        etcd.bucket.put(etcd.written[-1].key, b"truncated")
    else:
        monkeypatch.setattr("activities.objects.points.SEARCH_SECONDS", 0)
    assert_not_covered(cluster, api, monkeypatch, doubt)
    assert api.find(OLD)


def test_a_time_between_two_edits_has_only_the_first(lab, cluster, etcd):
    between = etcd.put(NAMESPACE, OLD)
    etcd.put(NEW)
    assert yaml.safe_load(cluster.export("cm", "--at", between, "-w", "-").out)["data"] == OLD["data"]
    assert f"since revision 102 of {cluster.name} at {between[:19]}Z" in cluster.diff("--at", between).out
    assert lab.run(cluster.start("DiffBackup", at=between[:19]).result())["counts"]["changed"] == 1


def test_a_time_that_cannot_be_used_is_bad_input(lab, cluster, etcd):
    last = etcd.put(NAMESPACE, OLD)
    assert_invalid(cluster.diff("--at", "2999-01-01", fails=2).error, "--at", "in the future", last[:19])
    assert_invalid(cluster.diff("--at", last, "--backup", etcd.first, fails=2).error, "--at", "conflicts")
    with pytest.raises(WorkflowFailureError) as both:
        lab.run(cluster.start("DiffBackup", at=last, date=etcd.first).result())
    assert (both.value.cause.details[0], cluster.opened) == ("--at", [])
    error = cluster.restore("cm/other", "--at", last, "--yes", fails=2).error
    assert_invalid(error, "KIND[/NAME]", "there is no configmaps/other in revision 102")
    assert cluster.closed == 1


def test_the_log_lists_changes_without_values_and_names_what_it_lacks(lab, cluster, etcd):
    log = ("backup", "log", cluster.name)
    assert_invalid(lab.wdrip(*log, fails=2).error, "--name", "has no recorded changes")
    since = etcd.put(NAMESPACE, OLD)
    etcd.put(CART, NEW, item("ClusterRole", "reader"), CART)
    etcd.bucket.put(etcd.written[2].key, b"truncated")
    etcd.bucket.delete(etcd.written[-1].key)
    etcd.back_up()
    etcd.terminate(NAMESPACE)
    etcd.delete(CART)

    printed = lab.wdrip(*log, *SHOP, "--since", since)

    assert [line.split()[1:] for line in printed.out.splitlines()[1:]] == [
        ["102", "created", "shop", "configmaps/prices"],
        ["104", "changed", "shop", "configmaps/prices"],
        ["107", "terminating", "-", "namespaces/shop"],
        ["108", "deleted", "shop", "carts.example.com/one"],
    ]
    assert "103 to 103 is damaged" in printed.err
    assert re.search(r"the changes between \S+ and \S+ are not known", printed.err)
    listed = lab.wdrip(*log, "cm/prices", "--since", "1d", *JSON).out
    assert [found["revision"] for found in json.loads(listed)["items"]] == [102, 104]
    assert "cheap" not in listed
    assert lab.wdrip("backup", "log", "-n", cluster.name, "cm/prices", "--since", "1d", *JSON).out == listed
    assert cluster.opened == []


def test_the_log_skips_damaged_manifests(lab, cluster, etcd, secrets):
    store = TimelineStore(etcd.bucket, cluster.name, cluster.record.uid, keys=lambda *_: [secrets.backup_key])
    for _ in range(5):
        etcd.put(OLD)
        record_hashes(store, seconds=600)
    for manifest in store.list_manifests()[::2]:
        etcd.bucket.put(manifest.key, b"truncated")

    printed = lab.wdrip("backup", "log", cluster.name, "--since", "1d", *JSON)

    assert [found["revision"] for found in json.loads(printed.out)["items"]] == [102, 104]
    assert re.findall(r"(\d+) is damaged: its manifest", printed.err) == ["101", "103", "105"]


def assert_not_covered(cluster, api, monkeypatch, doubt, *arguments):
    """Check that --yes changes nothing, and that the same plan can be confirmed at the question."""
    assert doubt in cluster.restore(*SHOP, *arguments, "--yes", fails=1).error
    assert api.writes == []

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    warnings = [line for line in cluster.restore(*SHOP, *arguments).err.splitlines() if "warning: " in line]
    assert doubt in warnings[0]
    assert api.find(OLD)


@pytest.mark.parametrize("is_known", [True, False])
def test_a_bad_backup_is_not_passed_over(cluster, api, monkeypatch, is_known):
    api.put(NAMESPACE, OLD)
    cluster.back_up()
    api.put(NEW)
    bad = cluster.back_up(Quality.BAD) if is_known else cluster.back_up()
    cluster.corrupt.add(bad)
    api.delete(NEW, NAMESPACE)
    assert_not_covered(cluster, api, monkeypatch, f"backup {bad} is not used")


@pytest.mark.parametrize("has_time", [True, False])
def test_deltas_that_a_drill_found_wrong_are_not_replayed(lab, cluster, api, etcd, monkeypatch, has_time):
    time = etcd.put(NAMESPACE, OLD)
    etcd.put(item("Cart", "one"))
    etcd.terminate(NAMESPACE)
    etcd.delete(OLD, NAMESPACE)
    store = BackupStore(lab.user.bucket, cluster.name)
    proof = DeltaProof(base=etcd.first, outcome="mismatch")
    store.write_entry(store.entry(etcd.first).model_copy(update={"delta_proof": proof}))
    assert_not_covered(cluster, api, monkeypatch, "may be wrong", *(("--at", time) if has_time else ()))


def test_a_snapshot_does_not_stand_in_for_deltas_that_cannot_be_read(cluster, api, etcd, monkeypatch):
    def fail(*_):
        raise PermanentError("the deltas take too long to search")

    etcd.put(NAMESPACE, OLD)
    etcd.back_up()
    etcd.put(NEW)
    etcd.delete(NEW, NAMESPACE)
    monkeypatch.setattr("activities.objects.points._search", fail)
    assert_not_covered(cluster, api, monkeypatch, "only snapshots are searched")
