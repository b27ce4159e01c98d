"""`wdrip restore`, `backup diff` and `backup export` with their workflows, on an API server in memory."""

import base64
import json
import re
import stat
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml
from temporalio.client import WorkflowFailureError, WorkflowUpdateFailedError

from starters import cli
from tests.advice.follow import find_arguments
from tests.advice.migrations import REFUSALS
from tests.objects.items import TERMINATING, item, owned_by, token
from tests.objects.lab import open_lab
from tests.objects.memory_api import MemoryApi
from tests.starters.errors import assert_invalid, error_line
from wdrip import names
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.errors import InvalidInput, UnreachableError
from wdrip.models.backup.index import Quality
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.cluster.record import Phase
from wdrip.security.bundle import SecretsBundle

JSON = ("-o", "json")
SHOP = ("--namespace", "shop")
PASSWORD = "correct-horse-battery"
ENCODED = base64.b64encode(PASSWORD.encode()).decode()

NAMESPACE = item("Namespace", "shop")
SECRET = item("Secret", "db", data={"password": ENCODED})
PARENT = item("Cart", "parent")
CHILD = item("Cart", "child", metadata=owned_by(PARENT))
WEB = item("Deployment", "web", spec={"replicas": 2})
POD = item("Pod", "web-1", metadata=owned_by(WEB), spec={})
ALL = (NAMESPACE, CHILD, PARENT, SECRET, WEB, POD)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with open_lab(tmp_path_factory.mktemp("lab"), SecretsBundle.new("")) as opened:
        yield opened


@pytest.fixture
def api():
    return MemoryApi(*ALL)


@pytest.fixture
def cluster(lab, api):
    return lab.add_cluster(api.open)


@pytest.fixture
def answer(monkeypatch):
    """Sets the function that answers the command's question."""
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    return lambda decide: monkeypatch.setattr("click.confirm", lambda *_, **__: decide())


def outcomes(printed):
    return {name: found["outcome"] for name, found in printed.objects.items()}


def stored_keys(cluster):
    return [found.key for found in cluster.lab.user.bucket.list(names.object_lists_prefix(cluster.name))]


def test_a_namespace_is_restored_from_the_newest_backup_in_which_it_is_whole(cluster, api):
    whole = cluster.back_up()
    api.put(item("Namespace", "shop", metadata=TERMINATING))
    terminating = cluster.back_up()
    cluster.back_up(Quality.BAD)
    api.delete(*ALL)
    truncated, corrupt, gone = cluster.back_up(), cluster.back_up(), cluster.back_up()
    cluster.corrupt.add(corrupt)
    cluster.lab.user.bucket.put(names.backup_key(cluster.name, truncated), b"x")
    cluster.failures[truncated] = InvalidInput("--backup", "it has one byte", "choose another")

    printed = cluster.restore(*SHOP, "--yes", *JSON)

    assert cluster.opened == [gone, corrupt, truncated, terminating, whole]
    assert f"backup {terminating} is not used: namespace shop is terminating" in printed.err
    assert api.writes[:2] == ["POST Namespace/shop", "POST Secret/db"]
    assert {name for name, outcome in outcomes(printed).items() if outcome != "restored"} == {"Pod/web-1"}
    assert api.find(CHILD)["metadata"]["ownerReferences"] == owned_by(api.find(PARENT))["ownerReferences"]
    assert cluster.closed == 0
    assert [key for key in stored_keys(cluster) if "/steps/" in key] == []


@pytest.mark.parametrize(
    ("arguments", "field", "problem"),
    [
        (("--namespace", "shopp"), "--namespace", "there is no namespace shopp in backups"),
        pytest.param(("deploymnts",), "KIND[/NAME]", "no kind `deploymnts` (did you mean `deployments`?)"),
        pytest.param((*SHOP, "secret/db", "cm/x"), "KIND[/NAME]", "there is no configmaps/x"),
        pytest.param(("-l", "app=none"), "--selector", "nothing is selected"),
    ],
)
def test_what_no_backup_has_is_bad_input_that_names_the_backups(cluster, api, arguments, field, problem):
    dates = [cluster.back_up(), cluster.back_up()]
    assert_invalid(cluster.restore(*arguments, "--yes", fails=2).error, field, problem, *dates)
    assert (api.writes, cluster.closed) == ([], 1)


def test_the_search_reaches_the_daily_backups_of_the_default_policy(cluster, api):
    friday = cluster.back_up()
    api.delete(*ALL)
    later = [cluster.back_up() for _ in range(30)]

    printed = cluster.restore(*SHOP, "--yes")

    assert cluster.opened[-1] == friday
    assert f"the 30 backups from {later[0]} to {later[-1]} are not used" in printed.err


def test_the_search_is_bounded(cluster, monkeypatch):
    monkeypatch.setattr("activities.objects.search.MAX_SEARCHED_BACKUPS", 10)
    dates = [cluster.back_up() for _ in range(12)]
    error = cluster.restore("--namespace", "other", "--yes", fails=2).error
    assert cluster.opened == dates[:1:-1]
    assert f"older backups were not searched ({dates[0]} to {dates[1]})" in error


def test_base_snapshots_do_not_push_other_backups_out_of_the_search(cluster, monkeypatch):
    monkeypatch.setattr("activities.objects.search.MAX_SEARCHED_BACKUPS", 2)
    dates = [cluster.back_up(base_only=base_only) for base_only in (False, False, True, False)]
    cluster.restore("--namespace", "other", "--yes", fails=2)
    assert cluster.opened == dates[:0:-1]


def test_what_cannot_work_is_refused_before_a_machine_is_bought(cluster, api):
    assert_invalid(cluster.restore(*SHOP, "--yes", fails=2).error, "--backup", "has no good backup")
    good, bad = cluster.back_up(), cluster.back_up(Quality.BAD)
    assert_invalid(
        cluster.restore(*SHOP, "--backup", bad, "--yes", fails=2).error, "--backup", "is bad", good
    )
    api.put(item("Namespace", "shop", metadata=TERMINATING))
    assert_invalid(cluster.restore(*SHOP, "--yes", fails=2).error, "--namespace", "still Terminating")
    assert cluster.opened == []


def test_a_terminating_namespace_is_restored_into_another_as_advised(cluster, api):
    cluster.back_up()
    api.put(item("Namespace", "shop", metadata=TERMINATING))
    flag = cluster.restore(*SHOP, "--yes", fails=2).error.split()[-1]
    restored = cluster.restore(*SHOP, flag, "copy", "--yes", *JSON).objects
    assert (restored["Secret/db"]["namespace"], restored["Secret/db"]["outcome"]) == ("copy", "restored")


@pytest.mark.parametrize(("field", "problem"), [("iaas.instance", "no stock"), ("--backup", "no package")])
def test_a_sandbox_that_cannot_open_ends_the_search(cluster, field, problem):
    _, newest = cluster.back_up(), cluster.back_up()
    cluster.failures[newest] = InvalidInput(field, problem, "try later")
    assert_invalid(cluster.restore(*SHOP, "--yes", fails=2).error, field, problem)
    assert cluster.opened == [newest]


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ("restore c --yes", "--namespace"),
        ("restore c --namespace= -l a=b --yes", "--namespace"),
        ("restore c --namespace Shop --yes", "--namespace"),
        ("restore c --namespace shop", "--yes"),
        ("restore c secrets --to-namespace copy --yes", "--to-namespace"),
        ("restore c -A --namespace shop --yes", "--all-namespaces"),
        ("restore c -A --backup yesterday --yes", "--backup"),
        ("restore c -A -f c --yes", "--from"),
        ("restore c -A --allow-shared-resources --yes", "--allow-shared-resources"),
        ("restore c -A --wait --timeout 7h --yes", "--timeout"),
        ("restore c secret/a/b --yes", "KIND[/NAME]"),
        ("restore c -l a=b=c --yes", "--selector"),
        ("backup diff c --namespace ../x", "--namespace"),
        (f"backup export c -w {Path(__file__).name}", "--write"),
        ("backup export c -w no/such/folder", "--write"),
    ],
)
def test_malformed_arguments_need_no_server(arguments, field, capsys, monkeypatch):
    monkeypatch.chdir(Path(__file__).parent)
    monkeypatch.setenv("WDRIP_CONFIG", "/no/such/file")
    assert cli.main(arguments.split()) == 2
    assert_invalid(error_line(capsys), field)


def test_the_namespace_flag_of_kubectl_gets_a_hint(lab):
    assert "use --namespace" in lab.wdrip("restore", "prod", "-n", "shop", "--yes", fails=2).error


def test_a_dry_run_and_a_no_change_nothing(cluster, api, answer):
    cluster.back_up()
    api.delete(SECRET)
    assert cluster.restore(*SHOP, "--dry-run", *JSON).objects["Secret/db"]["action"] == "create"
    answer(lambda: False)
    printed = cluster.restore(*SHOP)
    assert ["create", "shop", "secret/db"] in [line.split() for line in printed.out.splitlines()]
    assert api.writes == []


def test_the_plan_and_an_export_list_their_warnings(cluster, api, answer):
    api.put(token("a"), token("b"))
    cluster.back_up()
    api.delete(token("a"), token("b"))
    answer(lambda: False)
    warning = "warning: secret/a in shop, secret/b in shop: its token is new"
    assert warning in cluster.restore(*SHOP).out
    assert warning in cluster.export(*SHOP, "-w", "-").err


def report_status(api, statuses):
    """Give the Deployment, once it exists, the next of these statuses whenever it is read."""

    def intercept(method, path, respond):
        if path.endswith("/deployments/web") and api.find(WEB) and statuses:
            api.put(api.find(WEB) | {"status": {"observedGeneration": 1, **statuses.pop(0)}})
        return respond()

    api.intercept = intercept


def test_a_workload_that_is_not_ready_is_reported_and_fails_only_a_wait(lab, cluster, api):
    cluster.back_up()
    api.delete(WEB)
    report_status(
        api, [{"conditions": [{"type": "ReplicaFailure", "status": "True", "message": "no quota"}]}]
    )
    reason = "0 of 2 pods are Ready; no quota"

    assert f"not Ready: deployment/web in shop: {reason}" in cluster.restore(*SHOP, "--yes").out
    printed = cluster.restore(*SHOP, "--yes", "--wait", "--timeout", "0", *JSON, fails=1)

    assert "0 of 1 workloads are Ready" in printed.error
    assert [found["message"] for found in json.loads(printed.out)["workloads"]["notReady"]] == [reason]
    handle = lab.temporal.get_workflow_handle(re.search(r"workflow \[(\S+)\]", printed.err)[1])
    assert not any(
        b"no quota" in event.SerializeToString() for event in lab.run(handle.fetch_history()).events
    )


def test_a_wait_ends_when_the_workloads_are_ready(cluster, api):
    cluster.back_up()
    api.delete(WEB)
    report_status(api, [{"readyReplicas": 1}, {"readyReplicas": 2}])
    assert "1 of 1 workloads are Ready" in cluster.restore(*SHOP, "--yes", "--wait").out


def test_a_workload_that_cannot_be_read_does_not_count_as_ready(cluster, api):
    cluster.back_up()
    api.delete(WEB)
    api.intercept = lambda _, path, respond: (403, {}) if api.writes and path.endswith("/web") else respond()
    assert "deployment/web in shop: its state is unknown" in cluster.restore(*SHOP, "--yes").out


def test_consent_covers_only_what_the_plan_showed(cluster, api, answer):
    cluster.back_up()
    api.delete(SECRET)
    api.put(WEB | {"spec": {"replicas": 0}}, PARENT | {"spec": {"wrong": 1}})

    def change_and_approve():
        api.put(SECRET | {"data": {}}, WEB | {"spec": {"replicas": 7}})
        api.delete(CHILD)
        return True

    answer(change_and_approve)
    printed = cluster.restore(*SHOP, "--overwrite", *JSON, fails=1)

    assert api.writes == ["PUT Cart/parent"]
    assert (outcomes(printed)["Secret/db"], outcomes(printed)["Deployment/web"]) == ("skipped", "refused")
    _, before, _ = cluster.backups[json.loads(printed.out)["backupBefore"]]
    assert PARENT | {"spec": {"wrong": 1}} in [found for _, found in before]


def test_a_repeated_overwrite_does_not_restore_the_backup_that_it_took(cluster, api):
    cluster.back_up()
    api.put(WEB | {"spec": {"replicas": 0}})
    _, second = (cluster.restore("deploy/web", "--overwrite", "--yes") for _ in range(2))
    assert "is not used: it was taken before a restore overwrote objects" in second.err
    assert (api.writes, len(cluster.backups)) == (["PUT Deployment/web"], 2)


def test_an_outage_and_a_lost_reply_change_no_result(cluster, api):
    cluster.back_up()
    api.delete(*ALL)
    failures = {("POST", "secrets"), ("PATCH", "child")}

    def lose_replies(method, path, respond):
        response, call = respond(), (method, path.rpartition("/")[2])
        if call in failures:
            failures.remove(call)
            raise UnreachableError("the connection was lost")
        return response

    api.intercept = lose_replies
    printed = cluster.restore(*SHOP, "--yes", *JSON)

    assert failures == set()
    assert json.loads(printed.out)["counts"] == {"restored": 5, "skipped": 1, "refused": 0}
    assert len(api.writes) == len(set(api.writes))
    assert api.find(CHILD)["metadata"]["ownerReferences"] == owned_by(api.find(PARENT))["ownerReferences"]


def test_neither_history_nor_bucket_has_content_and_history_does_not_grow(lab):
    histories = []
    for count in (30, 1200):
        api = MemoryApi(
            NAMESPACE, SECRET, *(item("ConfigMap", f"c{n}", data={"a": PASSWORD}) for n in range(count))
        )
        cluster = lab.add_cluster(api.open)
        cluster.back_up()
        api.objects.clear()
        stored = []

        def refuse_secrets(method, path, respond, cluster=cluster, stored=stored):
            if (method, path.rpartition("/")[2]) != ("POST", "secrets"):
                return respond()
            stored.extend(lab.user.bucket.get(key) for key in stored_keys(cluster))
            return 400, {"message": f'admission webhook "guard" denied the request: {PASSWORD} is weak'}

        api.intercept = refuse_secrets
        printed = cluster.restore(*SHOP, "--yes", *JSON, fails=1)
        assert printed.objects["Secret/db"]["message"].endswith("denied the request: (hidden) is weak")
        assert len(api.objects) == count + 1
        assert stored
        assert all(json.loads(content).keys() >= {"keyId", "dataKey"} for content in stored)
        handle = lab.temporal.get_workflow_handle(re.search(r"workflow \[(\S+)\]", printed.err)[1])
        history = lab.run(handle.fetch_history())
        histories.append([event.SerializeToString() for event in history.events])
    few, many = (b"".join(events) for events in histories)
    assert len(many) < 1.05 * len(few)
    assert b"secret/db in shop" in many
    assert PASSWORD.encode() not in many
    assert ENCODED.encode() not in many


def test_a_refused_claim_delays_its_stateful_set_and_the_history_does_not_quote_it(lab, cluster, api):
    claim = item("PersistentVolumeClaim", "data-db-0", spec={})
    database = item("StatefulSet", "db", spec={"volumeClaimTemplates": [{"metadata": {"name": "data"}}]})
    api.put(claim, database)
    cluster.back_up()
    api.delete(claim, database, WEB)
    refusal = 422, {"message": f'spec: Invalid value: "{PASSWORD}"'}
    api.intercept = lambda method, path, respond: (
        refusal if method == "POST" and "claims" in path else respond()
    )

    printed = cluster.restore(*SHOP, "--yes", *JSON, fails=1)

    assert api.writes == ["POST Deployment/web"]
    assert printed.objects["PersistentVolumeClaim/data-db-0"]["message"] == refusal[1]["message"]
    handle = lab.temporal.get_workflow_handle(re.search(r"workflow \[(\S+)\]", printed.err)[1])
    history = b"".join(event.SerializeToString() for event in lab.run(handle.fetch_history()).events)
    assert b"spec: Invalid value" in history
    assert PASSWORD.encode() not in history
    api.intercept = lambda _, __, respond: respond()
    cluster.restore(*SHOP, "--yes")
    assert api.writes[1:] == ["POST PersistentVolumeClaim/data-db-0", "POST StatefulSet/db"]


def test_a_restore_that_a_recovery_interrupts_says_that_it_is_incomplete(lab, cluster, api):
    cluster.back_up()
    api.delete(SECRET, WEB)
    recovering = cluster.record.model_copy(update={"phase": Phase.RECOVERING}).model_dump_json(by_alias=True)

    def recover(method, path, respond):
        if method == "POST" and "deployments" in path:
            lab.user.bucket.put(names.cluster_key(cluster.name), recovering.encode())
            raise UnreachableError("the masters were stopped")
        return respond()

    api.intercept = recover
    assert "may be incomplete" in cluster.restore(*SHOP, "--yes", fails=1).error
    assert api.writes == ["POST Secret/db"]


def test_a_copy_leaves_the_host_names_to_its_original(cluster, api):
    api.put(item("Ingress", "web", spec={}))
    cluster.back_up()
    found = cluster.restore(*SHOP, "--to-namespace", "copy", "--dry-run", *JSON).objects
    assert (found["Ingress/web"]["action"], found["Deployment/web"]["action"]) == ("skip", "create")


@pytest.mark.parametrize("refusal", REFUSALS)
def test_a_cluster_that_cannot_be_changed_is_copied_as_advised(lab, cluster, api, refusal):
    with pytest.raises(InvalidInput, match="copies no data of volumes") as refused:
        REFUSALS[refusal](cluster.name)
    cluster.back_up()
    empty = MemoryApi()
    new = lab.add_cluster(empty.open)
    lab.wdrip(*find_arguments(str(refused.value), "wdrip restore", {"NEW": new.name}), "--yes")
    assert empty.find(SECRET)["data"] == SECRET["data"]
    assert api.writes == []


def test_another_running_cluster_keeps_its_load_balancers_unless_the_user_insists(lab, cluster, api):
    api.put(item("Service", "door", spec={"type": "LoadBalancer"}))
    cluster.back_up()
    empty = MemoryApi()
    target, arguments = lab.add_cluster(empty.open), ("-f", cluster.name, *SHOP, "--yes")

    printed = target.restore(*arguments, fails=2)

    assert_invalid(printed.error, "--from", "1 LoadBalancer Service (shop/door)", "--allow-shared-resources")
    assert empty.writes == []
    assert "still answers" in target.restore(*arguments, "secrets").out
    target.restore(*arguments, "--allow-shared-resources")
    empty.objects.clear()
    cluster.answers = False
    assert f"if {cluster.name} runs again" in target.restore(*arguments).out


def test_a_kind_without_a_namespace_can_be_named_beside_one(cluster, api):
    role = item("ClusterRole", "reader")
    api.put(role)
    cluster.back_up()
    api.delete(role, SECRET, WEB)
    cluster.restore(*SHOP, "clusterrole/reader", "secrets", "--yes")
    assert sorted(api.writes) == ["POST ClusterRole/reader", "POST Secret/db"]


def test_another_system_needs_only_temporal(lab, cluster, api):
    cluster.back_up()
    api.delete(SECRET)

    with pytest.raises(WorkflowFailureError) as misspelled:
        lab.run(cluster.start("RestoreObjects", namespace="shop", dryRun=True, consented=True).result())
    assert misspelled.value.cause.details[:2] == ("dryRun", "is unknown")
    handle = cluster.start("RestoreObjects", namespace="shop")
    plan = cluster.await_plan(handle)
    assert (plan["samples"], api.writes) == (["create secret/db in shop"], [])
    decision = cluster.decide_on(plan)
    for wrong in ({"plan": "another"}, {"uid": "another"}):
        with pytest.raises(WorkflowUpdateFailedError):
            lab.run(handle.execute_update("approve", decision | wrong))
    lab.run(handle.execute_update("approve", decision))
    assert lab.run(handle.result())["applied"]["counts"]["restored"] == 1


def test_a_cancelled_restore_leaves_no_content_in_the_bucket(lab, cluster, api):
    cluster.back_up()
    api.delete(SECRET)
    handle = cluster.start("RestoreObjects", namespace="shop")
    cluster.await_plan(handle)
    assert any("/steps/" in key for key in stored_keys(cluster))
    lab.run(handle.cancel())
    with pytest.raises(WorkflowFailureError):
        lab.run(handle.result())
    assert not any("/steps/" in key for key in stored_keys(cluster))
    assert api.writes == []


def test_a_plan_that_is_not_approved_in_time_is_not_carried_out(lab, cluster, api, monkeypatch):
    cluster.back_up()
    api.delete(SECRET)
    monkeypatch.setattr("workflows.objects.restore.APPROVAL_DEADLINE", timedelta(seconds=0.1))
    assert lab.run(cluster.start("RestoreObjects", namespace="shop").result())["applied"] is None
    assert api.writes == []


def test_nothing_is_overwritten_if_the_backup_before_it_fails(cluster, api):
    cluster.back_up()
    api.put(WEB | {"spec": {"replicas": 0}})
    api.intercept = lambda _, path, respond: (403, {"message": "no backup"}) if path == "/apis" else respond()
    assert "no backup" in cluster.restore(*SHOP, "--overwrite", "--yes", fails=1).error
    assert api.writes == []


def test_a_diff_names_fields_and_the_kinds_that_it_could_not_compare(cluster, api):
    cluster.back_up(unreadable={"carts.example.com": "its conversion webhook is down"})
    api.delete(POD, NAMESPACE)
    api.put(SECRET | {"data": {"password": "b3RoZXI="}}, item("ConfigMap", "new"), item("Lease", "noise"))
    api.intercept = lambda _, path, respond: (403, {"message": "no"}) if "deployments" in path else respond()

    printed = cluster.diff()

    assert [line.split() for line in printed.out.splitlines()[1:-1]] == [
        ["deleted", "-", "namespace/shop"],
        ["added", "shop", "configmap/new"],
        ["changed", "shop", "secret/db", "data.password"],
    ]
    assert "carts.example.com are not compared" in printed.err
    assert "deployments.apps are not compared" in printed.err


def test_an_export_needs_no_api_server_and_leaves_no_file_after_a_failure(cluster, tmp_path):
    cluster.back_up()
    cluster.answers, path = False, tmp_path / "shop.yaml"
    assert_invalid(cluster.export("nodes", "-w", str(path), fails=2).error, "KIND[/NAME]", "never restored")
    assert list(tmp_path.iterdir()) == []

    cluster.export(*SHOP, "-w", str(path))

    documents = list(yaml.safe_load_all(path.read_text()))
    assert [found["kind"] for found in documents[:2]] == ["Namespace", "Secret"]
    assert [found["metadata"] for found in documents[2:]] == [
        {"name": name, "namespace": "shop"} for name in ("web", "child", "parent")
    ]
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_a_deleted_cluster_is_exported_on_another_one(lab, cluster):
    cluster.back_up()
    lab.user.bucket.delete(names.cluster_key(cluster.name))
    assert_invalid(cluster.export("-w", "-", fails=2).error, "--on", "is deleted")
    printed = cluster.export("secret/db", "-w", "-", "--on", lab.add_cluster(MemoryApi().open).name)
    assert yaml.safe_load(printed.out)["data"] == SECRET["data"]


@pytest.mark.parametrize(("hours", "is_restored"), [(1, False), (-1, True)], ids=["before", "after"])
def test_the_certificate_of_metrics_server_is_restored_only_from_after_a_rotation(
    cluster, api, hours, is_restored
):
    managed = {"managedFields": [{"manager": FIELD_MANAGER}]}
    certificate = item("Secret", "metrics-server", "kube-system", managed, data={"tls.crt": "b2xk"})
    api.put(item("Namespace", "kube-system"), certificate)
    cluster.back_up()
    api.delete(certificate)
    since, trust = datetime.now(UTC) + timedelta(hours=hours), Trust(serial=3, issuer=2)
    rotation = Rotation(phase=RotationPhase.COMPLETED, since=since, old=1, new=2, trust=trust)
    record = cluster.record.model_copy(update={"rotation": rotation}).model_dump_json(by_alias=True)
    cluster.lab.user.bucket.put(names.cluster_key(cluster.name), record.encode())

    cluster.restore("--namespace", "kube-system", "--yes")

    assert bool(api.find(certificate)) == is_restored
