"""A restore names what a deletion took with it, and `--cascade` restores that."""

import json
import re
import shlex

import pytest

from tests.objects.items import CARTS, item, owned_by
from tests.objects.lab import open_lab
from tests.objects.memory_api import MemoryApi
from tests.objects.recording import Recording
from tests.starters.errors import assert_invalid
from wdrip.errors import PermanentError
from wdrip.models.objects.reports import MAX_SAMPLES
from wdrip.security.bundle import SecretsBundle

JSON = ("-o", "json")
CRD = "crd/carts.example.com"
SHOP, MARKET = item("Namespace", "shop"), item("Namespace", "market")
ONE, TWO = item("Cart", "one"), item("Cart", "two", "market")
PASSWORD = item("Secret", "password", metadata=owned_by(ONE), data={"password": "b2xk"})
EVERYTHING = (SHOP, MARKET, CARTS, ONE, TWO, PASSWORD)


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
def etcd(cluster, api, secrets):
    return Recording(cluster, api, secrets.backup_key)


def delete_crd(etcd):
    etcd.terminate(CARTS)
    etcd.delete(ONE, TWO, CARTS, PASSWORD)


def list_taken(printed):
    cascade = json.loads(printed.out).get("cascade", {"objects": []})
    return {f"{found['kind']}/{found['name']}": found["action"] for found in cascade["objects"]}


def run_printed_command(lab, printed):
    program, *arguments = shlex.split(printed.out.splitlines()[-1])
    assert program == "wdrip"
    return lab.wdrip(*arguments)


def assert_owned(api, dependent, owner):
    (reference,) = api.find(dependent)["metadata"]["ownerReferences"]
    assert reference["uid"] == api.find(owner)["metadata"]["uid"] != owner["metadata"]["uid"]


@pytest.mark.long
def test_the_printed_command_restores_the_objects_of_a_crd_that_was_restored_alone(lab, cluster, api, etcd):
    etcd.put(*EVERYTHING)
    delete_crd(etcd)

    printed = cluster.restore(CRD, "--yes")

    assert api.writes == ["POST CustomResourceDefinition/carts.example.com"]
    assert "the deletion also took 3 other objects with it" in printed.out
    for row in (r"shop +secret/password", r"shop +cart\S+/one", r"market +cart\S+/two"):
        assert re.search(rf"create +{row}", printed.out)
    assert printed.out.endswith(f"  wdrip restore {cluster.name} {CRD} --yes --cascade\n")
    etcd.record_restored(CARTS)
    etcd.back_up()

    assert "3 restored, 1 skipped" in run_printed_command(lab, printed).out

    assert api.find(TWO)
    assert api.find(PASSWORD)["data"] == PASSWORD["data"]
    assert_owned(api, PASSWORD, ONE)


@pytest.mark.long
def test_without_deltas_the_backups_after_the_first_restore_are_passed_over(lab, cluster, api):
    api.put(*EVERYTHING)
    before = cluster.back_up(revision=100)
    api.delete(CARTS, ONE, TWO, PASSWORD)
    printed = cluster.restore(CRD, "--yes")
    assert "no delta records the deletion" in printed.out
    api.find(CARTS)["metadata"]["resourceVersion"] = "150"
    _, newest = cluster.back_up(revision=200), cluster.back_up(revision=300)
    cluster.opened.clear()

    run_printed_command(lab, printed)

    assert cluster.opened == [newest, before]
    assert_owned(api, PASSWORD, ONE)


@pytest.mark.long
def test_a_selection_by_label_gets_a_command_that_names_its_backup(lab, cluster, api):
    api.put(*EVERYTHING)
    date = cluster.back_up()
    api.delete(ONE, PASSWORD)
    printed = cluster.restore("carts", "-l", "!canary", "--yes")
    assert printed.out.endswith(f"carts -l '!canary' --backup {date} --yes --cascade\n")
    cluster.back_up()
    run_printed_command(lab, printed)
    assert_owned(api, PASSWORD, ONE)


def test_a_namespace_takes_what_it_owned_elsewhere(cluster, api, etcd):
    crd = CARTS | {"metadata": CARTS["metadata"] | owned_by(SHOP)}
    role, bystander = item("ClusterRole", "reader", metadata=owned_by(crd)), item("ClusterRole", "other")
    etcd.put(SHOP, MARKET, crd, ONE, TWO, role, bystander)
    etcd.terminate(SHOP)
    etcd.delete(ONE, SHOP, bystander)
    etcd.terminate(crd)
    etcd.delete(TWO, crd, role)

    # The namespace's cart needs the CRD, so a restore without the flag has it too.
    assert list(list_taken(cluster.restore("--namespace", "shop", "--dry-run", *JSON))) == [
        "ClusterRole/reader",
        "Cart/two",
    ]
    printed = cluster.restore("--namespace", "shop", "--cascade", "--yes", *JSON)

    assert list(list_taken(printed)) == [
        "CustomResourceDefinition/carts.example.com",
        "ClusterRole/reader",
        "Cart/two",
    ]
    assert api.find(TWO)
    assert not api.find(bystander)
    assert_owned(api, crd, SHOP)
    assert_owned(api, role, crd)


@pytest.mark.long
def test_a_failed_search_outside_the_namespace_stops_only_a_cascade(cluster, api, etcd):
    etcd.put(SHOP, ONE)
    etcd.terminate(SHOP)
    etcd.delete(ONE, SHOP)
    cluster.whole_dump_failure = PermanentError("the objects take too many bytes")

    assert "too many bytes" in cluster.restore("--namespace", "shop", "--cascade", "--yes", fails=1).error
    assert not api.writes
    assert "it is not known what the deletion took" in cluster.restore("--namespace", "shop", "--yes").err
    assert api.find(ONE)


def test_the_usual_rules_apply_to_the_cascade(cluster, api, etcd):
    web = item("Deployment", "web", metadata=owned_by(ONE), spec={"replicas": 0, "template": {"spec": {}}})
    replicas = item("ReplicaSet", "web-1", metadata=owned_by(web), spec={"replicas": 0})
    webhook = item("ValidatingWebhookConfiguration", "check", metadata=owned_by(CARTS))
    finished = item("Cart", "paid", status={"completionTime": "2026-01-01T00:00:00Z"})
    system = item("Cart", "system", "kube-system")
    taken = (ONE, finished, system, web, replicas, webhook)
    with etcd.received_together():
        etcd.put(SHOP, item("Namespace", "kube-system"), CARTS, *taken)
    with etcd.received_together():
        etcd.terminate(CARTS)
        etcd.delete(*taken, CARTS)
    expected = dict.fromkeys(("Cart/one", "Cart/system", "Deployment/web"), "create")
    expected |= dict.fromkeys(
        ("Cart/paid", "ReplicaSet/web-1", "ValidatingWebhookConfiguration/check"), "skip"
    )

    assert list_taken(cluster.restore(CRD, "--cascade", "--yes", *JSON)) == expected

    assert [bool(api.find(one)) for one in taken] == [True, False, True, True, False, False]
    etcd.record_restored(CARTS, ONE, web)
    restored = api.find(web)
    etcd.put(replicas := item("ReplicaSet", "web-2", metadata=owned_by(restored), spec={"replicas": 0}))
    etcd.delete(restored, replicas)
    printed = cluster.restore("deploy/web", "--dry-run").out
    assert "left to controllers: replicaset/web-2" in printed
    assert "--cascade" not in printed


def test_a_dependent_that_outlived_its_crd_is_not_left_to_the_garbage_collector(cluster, api, etcd):
    etcd.put(SHOP, CARTS, ONE, PASSWORD)
    etcd.terminate(CARTS)
    etcd.delete(ONE, CARTS)
    api.put(PASSWORD | {"data": {"password": "bmV3"}})

    cluster.restore(CRD, "--cascade", "--yes")

    assert_owned(api, PASSWORD, ONE)
    assert api.find(PASSWORD)["data"] == {"password": "bmV3"}
    assert api.writes.index("PATCH Secret/password") < api.writes.index("POST Cart/one")


@pytest.mark.long
def test_a_dependent_that_an_operator_has_made_again_can_be_overwritten(cluster, api, etcd):
    etcd.put(SHOP, CARTS, ONE, PASSWORD)
    etcd.delete(ONE, PASSWORD)
    etcd.put(again := item("Cart", "one"))
    etcd.put(item("Secret", "password", metadata=owned_by(again), data={"password": "bmV3"}))
    assert "--overwrite replaces it" in cluster.restore("cart/one", "--cascade", "--yes").out

    cluster.restore("cart/one", "--cascade", "--overwrite", "--yes")

    assert api.find(PASSWORD)["data"] == PASSWORD["data"]


@pytest.mark.long
def test_an_owner_that_waited_hours_for_a_finalizer_is_taken_from_before_that(cluster, api, etcd):
    etcd.put(SHOP, CARTS, ONE, PASSWORD)
    etcd.terminate(ONE, "foregroundDeletion")
    etcd.delete(PASSWORD)
    etcd.idle(240)
    etcd.delete(ONE)
    cluster.restore("cart/one", "--cascade", "--yes")
    assert_owned(api, PASSWORD, ONE)


@pytest.mark.long
def test_an_encrypted_owner_is_taken_from_before_the_write_that_began_its_deletion(cluster, api, etcd):
    key = item("Secret", "key", data={"key": "b2xk"})
    settings = item("ConfigMap", "settings", metadata=owned_by(key))
    etcd.put(SHOP, key, settings)
    with etcd.received_together():
        etcd.put(key := key | {"data": {"key": "bmV3"}})
        etcd.terminate(key, "foregroundDeletion")
        etcd.delete(settings, key)

    plan = json.loads(cluster.restore("secret/key", "--dry-run", *JSON).out)
    cluster.restore("secret/key", "--at", plan["point"]["time"], "--cascade", "--yes")

    assert [found["name"] for found in plan["cascade"]["objects"]] == ["settings"]
    assert api.find(key)["data"] == key["data"]
    assert_owned(api, settings, key)


@pytest.mark.long
def test_an_object_that_was_never_deleted_has_no_cascade(cluster, api, etcd):
    etcd.put(*EVERYTHING)
    etcd.back_up()
    etcd.delete(TWO)
    printed = cluster.restore(CRD, "--cascade", "--yes")
    assert "--cascade adds nothing" in printed.err
    assert not api.writes


@pytest.mark.long
def test_the_plan_says_if_the_objects_of_a_crd_cannot_be_read(cluster, api):
    api.put(*EVERYTHING)
    cluster.back_up(unreadable={"carts.example.com": '500 {"message": "conversion webhook for Cart failed"}'})
    api.delete(CARTS, ONE, TWO)
    note = (
        "the carts.example.com that the deletion took cannot be restored: in the backup, conversion webhook"
    )
    assert note in cluster.restore(CRD, "--dry-run").err


@pytest.mark.long
def test_a_large_cascade_is_bounded_in_the_history_and_in_the_table(lab, cluster, api):
    carts = [item("Cart", f"c{number}", ("shop", "market")[number % 2]) for number in range(600)]
    api.put(SHOP, MARKET, CARTS, *carts)
    cluster.back_up()
    api.delete(CARTS, *carts)

    result = lab.run(cluster.start("RestoreObjects", resources=[CRD], dry_run=True).result())

    cascade = result["plan"]["cascade"]
    assert (cascade["included"], cascade["counts"]["create"]) == (False, 600)
    assert len(cascade["samples"]) == MAX_SAMPLES
    assert "and 580 more; -o wide lists them" in cluster.restore(CRD, "--dry-run").out
    printed = cluster.restore(CRD, "--dry-run", *JSON)
    assert len(list_taken(printed)) == 600
    assert (
        json.loads(printed.out)["cascade"]["command"]
        == f"wdrip restore {cluster.name} {CRD} -o json --cascade"
    )
    result = lab.run(cluster.start("RestoreObjects", resources=[CRD], cascade=True, consented=True).result())
    assert result["applied"]["counts"]["restored"] == 601


def test_changes_that_share_a_time_with_the_deletion_are_not_omitted(cluster, api, etcd):
    etcd.put(SHOP, MARKET)
    with etcd.received_together():
        etcd.put(CARTS, ONE, TWO, PASSWORD)
        delete_crd(etcd)
    api.intercept = lambda method, _, respond: (403, {}) if method == "POST" else respond()
    option = cluster.restore(CRD, "--yes", fails=1).error.split()[-2:]
    assert cluster.restore(CRD, "--yes", "--cascade", fails=1).error.endswith("and repeat the command")

    assert option[0] == "--at"
    assert len(list_taken(cluster.restore(CRD, *option, "--dry-run", *JSON))) == 3


@pytest.mark.parametrize("option", [("--from", "other"), ("--to-namespace", "copy")])
def test_a_copy_has_no_cascade(cluster, option):
    error = cluster.restore("--namespace", "shop", "--cascade", "--yes", *option, fails=2).error
    assert_invalid(error, "--cascade", option[0])
