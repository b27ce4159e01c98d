"""The commands that `wdrip restore` and `wdrip backup` advise are run with the real activities."""

from datetime import UTC, datetime

import pytest
import yaml

from activities.backup.drills import Drills
from tests.advice.follow import find_arguments
from tests.objects.items import CARTS, item
from tests.objects.lab import open_lab
from tests.objects.memory_api import MemoryApi
from wdrip import names
from wdrip.models.backup.index import Quality, Verification, VerificationKind
from wdrip.security.bundle import SecretsBundle
from wdrip.store.backups import BackupStore

pytestmark = pytest.mark.long

SHOP = ("--namespace", "shop")
NAMESPACE = item("Namespace", "shop")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with open_lab(tmp_path_factory.mktemp("lab"), SecretsBundle.new("")) as opened:
        yield opened


@pytest.fixture
def api():
    return MemoryApi(NAMESPACE)


@pytest.fixture
def cluster(lab, api):
    return lab.add_cluster(api.open)


@pytest.fixture
def store(lab, cluster, monkeypatch):
    """The cluster's backups. There is no master to restore one on, so every drill passes."""
    passed = Verification(verified_at=datetime.now(UTC), kind=VerificationKind.DRILL, ok=True)
    monkeypatch.setattr(Drills, "_run_drill", lambda *_, **__: (passed, ""))
    return BackupStore(lab.user.bucket, cluster.name)


def test_a_first_backup_is_taken_for_a_drill(lab, cluster, store):
    drill = ("backup", "verify", cluster.name)
    lab.wdrip(*find_arguments(lab.wdrip(*drill, fails=2).error, "wdrip backup"))
    lab.wdrip(*drill)
    assert [entry.quality for entry in store.index().entries] == [Quality.VERIFIED]


def test_a_damaged_index_is_rebuilt_with_every_backup(lab, cluster, store):
    dates = [cluster.back_up(), cluster.back_up()]
    store.bucket.put(names.backup_index_key(cluster.name), b"{")

    lab.wdrip(*find_arguments(lab.wdrip("get", "backups", cluster.name).err, "wdrip backup verify"))

    index, damage = store.inspect_index()
    assert ([entry.date for entry in index.entries], damage) == (dates[::-1], "")


def test_a_deleted_cluster_gets_no_advice_that_needs_a_running_one(lab, cluster, store):
    date = cluster.back_up()
    store.bucket.put(names.backup_index_key(cluster.name), b"{")
    store.bucket.delete(names.cluster_key(cluster.name))

    error = lab.wdrip("backup", "log", cluster.name, fails=2).error
    listed = lab.wdrip(*find_arguments(error, "wdrip get"))

    assert date in listed.out
    assert "is damaged" in listed.err
    assert "wdrip backup" not in error + listed.err


def test_the_status_that_an_export_lacks_is_restored(lab, cluster, api):
    """The claim's volume is lost, so that only a restore by name brings the status back."""
    database = item("Cart", "db", status={"clusterId": "c-1"})
    claim = item("PersistentVolumeClaim", "data", spec={"volumeName": "v"})
    api.put(CARTS, database, claim)
    cluster.back_up()
    api.delete(database, claim)
    exported = cluster.export(*SHOP, "-w", "-")
    assert not any("status" in found for found in yaml.safe_load_all(exported.out))

    values = {"CLUSTER": cluster.name, "KIND": "cart", "NAME": "db"}
    lab.wdrip(*find_arguments(exported.err, "wdrip restore", values), "--yes")

    assert api.find(database)["status"] == database["status"]
    assert {write.split()[1] for write in api.writes} == {"Cart/db"}


def test_the_command_for_a_paused_deployment_names_the_restored_one(cluster, api):
    """`tests/e2e/test_restore_cases.py` runs it against real controllers."""
    api.put(item("Deployment", "web", spec={"paused": True}))
    cluster.back_up()

    plan = cluster.restore(*SHOP, "--to-namespace", "copy", "--dry-run").out

    command = find_arguments(plan, "kubectl rollout")
    assert command == ["rollout", "resume", "deployment/web", "--namespace", "copy"]


@pytest.mark.parametrize("remedy", ["the flag", "a stopped source"])
def test_a_restore_that_would_share_a_load_balancer_is_repeated(lab, cluster, api, remedy):
    door, empty = item("Service", "door", spec={"type": "LoadBalancer"}), MemoryApi()
    api.put(door)
    cluster.back_up()
    target, arguments = lab.add_cluster(empty.open), ("-f", cluster.name, *SHOP, "--yes")
    error = target.restore(*arguments, fails=2).error
    assert "repeat the `wdrip restore` command with " in error

    if remedy == "the flag":
        target.restore(*arguments, error.partition(" command with ")[2].partition(",")[0])
    else:
        assert find_arguments(error, "wdrip pause") == ["pause", cluster.name]
        cluster.answers = False
        target.restore(*arguments)

    assert (empty.writes, api.writes) == (["POST Namespace/shop", "POST Service/door"], [])
