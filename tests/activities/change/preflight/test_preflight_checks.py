"""The preflight names what would make a change fail, and what it could not read."""

import base64
import re
import ssl
from datetime import timedelta

import pytest

from activities.change.preflight.run import MAX_PER_CHECK
from tests.activities.change.preflight.preflight_cluster import (
    PreflightCluster,
    assert_finds,
    changed,
    metrics,
    package,
)
from tests.activities.scripted import budget_item
from tests.advice.follow import find_arguments
from tests.world.plenty import Plenty
from wdrip.clients.account import AccountLimits
from wdrip.clients.kubernetes.api import PODS
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change_state.template import Template
from wdrip.names import ANNOTATION_PAUSED
from wdrip.planning.change.plan import with_findings
from wdrip.planning.change.preflight.health import count_master_vcpus
from wdrip.security.bundle import SecretsBundle

BUDGETS = "/apis/policy/v1/poddisruptionbudgets"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
REMOVED_GATE = "SidecarContainers was removed in Kubernetes 1.37"


@pytest.fixture
def cluster(recovery):
    return PreflightCluster(recovery)


def edit_kubeadm_config(cluster, **arguments):
    extra = [{"name": name.replace("_", "-"), "value": value} for name, value in arguments.items()]
    cluster.set_config_map(
        "kubeadm-config", "ClusterConfiguration", kind="ClusterConfiguration", apiServer={"extraArgs": extra}
    )


def add_budget(cluster, name, allowed=0, healthy=1):
    budget = budget_item(name, allowed, app="web")
    budget["status"] |= {"currentHealthy": healthy, "expectedPods": 1}
    cluster.server.add(BUDGETS, budget)


def set_backends(cluster, *nodes):
    addresses = [{"ip": "172.16.0.9", "nodeName": node} for node in nodes]
    cluster.server.objects["/api/v1/namespaces/guard/endpoints/guard"] = {
        "subsets": [{"addresses": addresses}]
    }


def add_webhook(cluster, resource, **more):
    rule = {"apiGroups": ["*"], "resources": [resource], "operations": ["*"]}
    client = {"service": {"namespace": "guard", "name": "guard"}}
    webhook = {"name": "guard.example.com", "clientConfig": client, "rules": [rule], **more}
    path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    cluster.server.add(path, {"metadata": {"name": "guard"}, "webhooks": [webhook]})


def test_healthy_cluster_has_no_findings_and_is_only_read(cluster):
    assert cluster.upgrade() == []
    assert all(method == "GET" or "subjectaccessreviews" in url for method, url in cluster.server.requests)
    assert len([url for _, url in cluster.server.requests if PODS in url]) == 1


def test_change_that_replaces_nothing_does_not_need_the_cluster(cluster):
    assert cluster.check(Template(config=cluster.record.config)) == []
    assert cluster.server.requests == cluster.cloud.machines.commands == []


@pytest.mark.parametrize(
    ("sections", "field"),
    [
        (
            {"kubernetes": {"apiServer": {"extraArgs": {"no-such-flag": "1"}}}},
            "kubernetes.apiServer.extraArgs",
        ),
        ({"kubernetes": {"kubelet": {"noSuchField": 1}}}, "kubernetes.kubelet"),
        ({"iaas": {"instance": "ecs.none.large"}}, "iaas.instance"),
        ({"iaas": {"image": "centos_7_9_x64_20G_alibase_20210623.vhd"}}, "iaas.image"),
        ({"addons": {"metricsServer": True}}, "addons.metricsServer"),
    ],
)
def test_what_a_create_would_refuse_is_invalid_input(cluster, sections, field):
    with pytest.raises(InvalidInput, match=f"^{field}"):
        cluster.upgrade(**sections)


@pytest.mark.parametrize("version", ["1.36.8", "1.37.3"])
def test_deleted_package_of_either_version_refuses_an_upgrade(cluster, version):
    del cluster.cloud.oss.objects[package(version).key]
    with pytest.raises(InvalidInput, match=f"is missing; run `wdrip build --kubernetes {version} --upload`"):
        cluster.upgrade()


def test_refused_read_is_unknown_and_hides_no_other_finding(cluster):
    cluster.server.refused.add(BUDGETS)
    cluster.pool["spec"]["kubeletArguments"] = {"feature-gates": "SidecarContainers=true"}
    assert_finds(cluster.upgrade(), ("arguments", "Error"), ("budgets", "Unknown", "not checked"))


def test_unreachable_api_blocks_nothing_and_passes_nothing(cluster):
    cluster.server.refused.add("/readyz/etcd")
    findings = cluster.upgrade()
    assert {found.severity for found in findings} == {"Unknown"}
    assert {found.check for found in findings} >= {
        "skew",
        "manifests",
        "apis",
        "webhooks",
        "budgets",
        "nodes",
    }


def test_damaged_kubeadm_config_is_unknown(cluster):
    cluster.server.objects["/api/v1/namespaces/kube-system/configmaps/kubeadm-config"] = {
        "data": {"ClusterConfiguration": "{"}
    }
    assert_finds(
        cluster.upgrade(),
        ("health", "Warning", "invalid YAML"),
        ("arguments", "Unknown"),
        ("manifests", "Unknown"),
    )


def test_findings_are_bounded(cluster):
    edit_kubeadm_config(cluster, **{f"flag{number}{'x' * 5000}": "" for number in range(50)})
    findings = cluster.upgrade()
    assert len(findings) == MAX_PER_CHECK + 1
    assert findings[-1].blocks
    assert max(len(str(found)) for found in findings) < 1300


def test_unhealthy_master_refuses_an_upgrade_but_no_other_change(cluster):
    cluster.nodes[cluster.masters[0]]["status"]["conditions"][0]["status"] = "False"
    assert_finds(cluster.upgrade(), ("health", "Error", cluster.masters[0]))
    assert_finds(cluster.apply(), ("health", "Warning"))


def test_paused_node_that_the_change_would_wait_for_is_named(cluster):
    cluster.nodes[cluster.workers[0]]["metadata"]["annotations"] = {ANNOTATION_PAUSED: "true"}
    assert_finds(cluster.upgrade(), ("health", "Warning", cluster.workers[0], "paused"))
    assert cluster.apply() == []


def test_etcd_members_must_equal_the_masters(cluster):
    cluster.set_members("192.168.0.1", "192.168.0.2", "192.168.0.99", learner="192.168.0.2")
    assert_finds(
        cluster.upgrade(),
        ("etcd", "Error", "still a learner"),
        ("etcd", "Error", "gone has no machine"),
        ("etcd", "Error", "i-m2 has no member"),
    )


def test_skew_is_checked_for_masters_and_foreign_nodes(cluster):
    cluster.nodes[cluster.masters[0]]["status"]["nodeInfo"]["kubeletVersion"] = "v1.35.4"
    for name, version in (("old", "v1.33.1"), ("allowed", "v1.34.0"), ("virtual", "n/a")):
        cluster.add_node(name, version)
    assert_finds(
        cluster.upgrade(),
        ("skew", "Error", "Node old runs v1.33.1"),
        ("skew", "Error", "v1.35.4", "one minor version"),
        ("skew", "Warning", "old, allowed, virtual"),
    )


def test_removed_feature_gate_is_named_wherever_it_stands(cluster):
    gates = {"SidecarContainers": True}
    edit_kubeadm_config(cluster, feature_gates="Other=false, kube:SidecarContainers=true")
    cluster.set_config_map("kubelet-config", "kubelet", kind="KubeletConfiguration", featureGates=gates)
    cluster.set_config_map("kube-proxy", "config.conf", featureGates=gates)
    cluster.pool["spec"]["kubeletArguments"] = {"feature-gates": "SidecarContainers=true"}
    scheduler = {"extraArgs": {"feature-gates": "SidecarContainers=true"}}
    sources = (
        *("kubernetes.scheduler.extraArgs", "kubernetes.kubelet.featureGates", "kube-system/kubeadm-config"),
        *("kube-system/kubelet-config", "kube-system/kube-proxy", "NodePool p"),
    )
    findings = cluster.upgrade(kubernetes={"scheduler": scheduler, "kubelet": {"featureGates": gates}})
    assert_finds(findings, *(("arguments", "Error", REMOVED_GATE, source) for source in sources))
    assert cluster.apply() == []


def test_gate_that_the_same_change_removes_is_no_finding(cluster):
    old = {"apiServer": {"extraArgs": {"feature-gates": "SidecarContainers=true"}}}
    cluster.record = cluster.record.model_copy(
        update={"config": changed(cluster.record.config, kubernetes=old)}
    )
    edit_kubeadm_config(cluster, feature_gates="SidecarContainers=true")
    cluster.commands[cluster.masters[0], "kube-apiserver"].append("--feature-gates=SidecarContainers=true")
    assert cluster.upgrade(kubernetes={"apiServer": {}}) == []


def test_locked_gate_may_only_have_its_value(cluster):
    edit_kubeadm_config(cluster, feature_gates="InPlacePodVerticalScaling=true")
    assert cluster.upgrade() == []
    edit_kubeadm_config(cluster, feature_gates="InPlacePodVerticalScaling=false")
    assert_finds(cluster.upgrade(), ("arguments", "Error", "locked to true"))


def test_removed_flag_and_api_version_in_kubeadm_config_are_named(cluster):
    edit_kubeadm_config(cluster, cloud_provider="external", runtime_config="scheduling.k8s.io/v1alpha2=true")
    assert_finds(
        cluster.upgrade(), ("arguments", "Error", "v1alpha2"), ("arguments", "Error", "--cloud-provider")
    )


def test_hand_edited_manifest_is_refused_without_quoting_the_value(cluster):
    command = cluster.commands[cluster.masters[1], "kube-apiserver"]
    command += [
        "--secure-port=6443",
        "--authorization-mode=Node,RBAC",
        "--encryption-provider-config=/own.yaml",
    ]
    cluster.commands[cluster.masters[0], "kube-scheduler"].append("--bind-address=0.0.0.0")
    # wdrip's own key would not decrypt them either.
    findings = cluster.apply(kubernetes={"encryptSecrets": True})
    assert_finds(
        findings,
        ("manifests", "Error", "not decrypt", cluster.masters[1]),
        ("manifests", "Error", "--bind-address"),
    )
    assert "/own.yaml" not in str(findings)


def test_argument_that_a_recovery_has_added_is_no_edit(cluster):
    cluster.commands[cluster.masters[0], "kube-apiserver"].append("--enable-aggregator-routing=true")
    assert cluster.upgrade() == []


def test_edit_that_is_in_kubeadm_config_only_needs_its_file(cluster):
    cluster.commands[cluster.masters[1], "kube-apiserver"].append("--encryption-provider-config=/own.yaml")
    edit_kubeadm_config(cluster, encryption_provider_config="/own.yaml")
    assert_finds(cluster.upgrade(), ("arguments", "Warning", "names a file"))


def test_own_static_pod_is_a_warning_and_a_missing_mirror_pod_unknown(cluster):
    del cluster.server.lists[PODS][0]
    cluster.add_static_pod(cluster.workers[0], "agent")
    assert_finds(
        cluster.upgrade(),
        ("manifests", "Warning", "static pod agent"),
        ("manifests", "Unknown", "kube-apiserver"),
    )


def requested(release):
    labels = f'group="resource.k8s.io",removed_release="{release}",resource="deviceclasses",version="v1beta1"'
    return f"apiserver_requested_deprecated_apis{{{labels}}} 1"


def test_request_for_a_removed_api_counts_on_any_master(cluster, monkeypatch):
    machines, answer = cluster.cloud.machines, cluster.cloud.machines.command_result

    def answer_by_master(invocation, instance_id):
        result = answer(invocation, instance_id)
        if "process_start" not in result.output:
            return result
        texts = {"i-m0": metrics(requested("1.38")), "i-m1": "", "i-m2": metrics(requested("1.37"))}
        return type(result)(**vars(result) | {"output": texts[instance_id]})

    monkeypatch.setattr(machines, "command_result", answer_by_master)
    assert_finds(
        cluster.upgrade(),
        ("apis", "Error", "deviceclasses in resource.k8s.io/v1beta1 since", "1.37"),
        ("apis", "Unknown", "i-m1"),
        ("certificates", "Unknown", "i-m1"),
    )


def test_api_servers_that_just_started_prove_little(cluster):
    cluster.cloud.machines.outputs["read-api-metrics"] = metrics(age=timedelta(hours=1))
    assert_finds(cluster.upgrade(), ("apis", "Warning", "only since"))


def test_objects_of_a_removed_api_come_with_the_command_that_deletes_them(cluster):
    path = "/apis/scheduling.k8s.io/v1alpha2"
    cluster.server.objects["/apis"] = {
        "groups": [{"name": "scheduling.k8s.io", "versions": [{"version": "v1alpha2"}]}]
    }
    cluster.server.objects[path] = {
        "resources": [{"name": "podgroups", "kind": "PodGroup", "namespaced": True, "verbs": ["list"]}]
    }
    assert cluster.upgrade() == []
    cluster.server.add(f"{path}/podgroups", {"metadata": {"namespace": "ml", "name": "train"}})
    findings = cluster.upgrade()
    assert_finds(findings, ("apis", "Error", "PodGroup ml/train", "deletes every PodGroup"))

    _, resource, *selection = find_arguments(str(findings[0]), "kubectl delete")
    plural, version, group = resource.split(".", 2)
    assert selection == ["--all", "-A"]
    del cluster.server.lists[f"/apis/{group}/{version}/{plural}"]
    assert cluster.upgrade() == []


def test_weak_certificate_that_an_api_server_has_seen_is_an_error(cluster):
    counters = (
        "apiserver_webhooks_x509_insecure_sha1_total 3",
        "apiserver_kube_aggregator_x509_missing_san_total 0",
    )
    cluster.cloud.machines.outputs["read-api-metrics"] = metrics(*counters)
    assert_finds(cluster.upgrade(), ("certificates", "Error", "a webhook is signed with SHA-1"))


def test_authority_with_an_unknown_signature_does_not_end_the_preflight(cluster):
    der = ssl.PEM_cert_to_DER_cert(SecretsBundle.new("").cluster_ca.certificate)
    with_rsa = bytes.fromhex("2a864886f70d0101")
    pem = ssl.DER_cert_to_PEM_cert(der.replace(with_rsa + b"\x0b", with_rsa + b"\x02"))
    add_webhook(cluster, "deployments", clientConfig={"caBundle": base64.b64encode(pem.encode()).decode()})
    assert cluster.upgrade() == []


def test_crd_needs_its_conversion_webhook_and_its_stored_versions(cluster):
    conversion = {"webhook": {"clientConfig": {"service": {"namespace": "guard", "name": "guard"}}}}
    spec = {"versions": [{"name": "v1beta1"}, {"name": "v1"}], "conversion": conversion}
    crd = {
        "metadata": {"name": "apps.example.com"},
        "spec": spec,
        "status": {"storedVersions": ["v1beta1", "v1"]},
    }
    cluster.server.add(CRDS, crd)
    assert_finds(cluster.upgrade(), ("crds", "Error", "no ready pod", "guard/guard"))
    set_backends(cluster, cluster.workers[0])
    assert cluster.upgrade() == []
    crd["status"]["storedVersions"].append("v1alpha1")
    assert_finds(cluster.upgrade(), ("crds", "Error", "stored as v1alpha1"))


@pytest.mark.parametrize(
    ("resource", "blocked"),
    [("nodes", "new Nodes"), ("leases", "heartbeats"), ("pods", "its own pods"), ("*", "new Nodes")],
)
def test_closed_webhook_on_one_replaced_node_is_an_error(cluster, resource, blocked):
    add_webhook(cluster, resource)
    set_backends(cluster, cluster.workers[0], cluster.workers[0])
    assert_finds(cluster.upgrade(), ("webhooks", "Error", "guard.example.com", blocked, "kubectl edit"))
    set_backends(cluster, *cluster.workers)
    assert cluster.upgrade() == []


def test_webhook_that_is_edited_as_advised_no_longer_refuses_an_upgrade(cluster):
    add_webhook(cluster, "nodes")
    (finding,) = cluster.upgrade()
    assert "failurePolicy: Ignore" in finding.remedy and "admits requests unchecked" in finding.remedy
    _, kind, name = find_arguments(finding.remedy, "kubectl edit")
    (configuration,) = cluster.server.lists[
        f"/apis/admissionregistration.k8s.io/v1/{kind.removesuffix('s')}s"
    ]
    assert configuration["metadata"]["name"] == name
    configuration["webhooks"][0]["failurePolicy"] = "Ignore"
    assert cluster.upgrade() == []


@pytest.mark.parametrize(
    ("resource", "more", "severities"),
    [
        ("deployments", {}, []),
        (
            "nodes",
            {"rules": [{"apiGroups": [""], "resources": ["nodes"], "operations": ["UPDATE"]}]},
            ["Error"],
        ),
        ("pods", {"failurePolicy": "Ignore"}, []),
        ("pods", {"namespaceSelector": {"matchLabels": {"guarded": "yes"}}}, []),
        ("nodes", {"namespaceSelector": {"matchLabels": {"guarded": "yes"}}}, ["Error"]),
        ("pods", {"objectSelector": {"matchLabels": {"guarded": "yes"}}}, ["Warning"]),
    ],
)
def test_webhook_without_pods_counts_only_for_what_it_intercepts(cluster, resource, more, severities):
    add_webhook(cluster, resource, **more)
    assert [found.severity for found in cluster.upgrade()] == severities


def test_budget_that_allows_nothing_refuses_only_a_change_that_drains_its_pods(cluster):
    cluster.add_pod("web-1", cluster.workers[0], {"app": "web"})
    add_budget(cluster, "web")
    assert_finds(cluster.upgrade(), ("budgets", "Error", "default/web", "web-1", "add a replica"))
    assert cluster.apply() == []
    cluster.pool["spec"]["drain"] = {"onTimeout": "Delete"}
    assert_finds(cluster.upgrade(), ("budgets", "Warning"))


def test_ignoring_the_check_of_budgets_as_advised_lets_the_change_start(cluster):
    cluster.add_pod("web-1", cluster.workers[0], {"app": "web"})
    add_budget(cluster, "web")
    plan, findings = ChangePlan(cluster="c1", summary="Upgrade"), cluster.upgrade()
    refusal = with_findings(plan, findings, []).find_refusal(ChangeRequest())
    check = re.search(r"use --ignore-preflight (\w+)", refusal.remedy)[1]
    assert with_findings(plan, findings, [check]).find_refusal(ChangeRequest()) is None


def test_budget_of_an_operator_can_be_ignored_by_name(cluster):
    for name in ("storage", "web"):
        cluster.add_pod(f"{name}-1", cluster.workers[0], {"app": name})
        cluster.server.add("/apis/policy/v1/poddisruptionbudgets", budget_item(name, 0, app=name))
    cluster.pool["spec"]["drain"] = {"ignoreBudgets": ["default/storage"]}
    assert_finds(
        cluster.upgrade(), ("budgets", "Error", "operator", "default/web to spec.drain.ignoreBudgets")
    )


def test_budget_with_unhealthy_pods_is_a_warning_and_two_budgets_an_error(cluster):
    cluster.add_pod("web-1", cluster.workers[0], {"app": "web"})
    add_budget(cluster, "web", healthy=0)
    assert_finds(cluster.upgrade(), ("budgets", "Warning", "unhealthy"))
    add_budget(cluster, "other", allowed=1)
    assert_finds(cluster.upgrade(), ("budgets", "Error", "overlap"))
    cluster.pool["spec"]["drain"] = {"ignoreBudgets": ["default/web"]}
    assert_finds(cluster.upgrade(), ("budgets", "Error", "overlap"))


@pytest.mark.parametrize(
    ("spec", "check", "text"),
    [
        ({"imageId": "centos_7_9_x64"}, "pools", "has kernel 3.10, and Kubernetes 1.37 needs 4.19"),
        ({"imageId": "m-deleted"}, "pools", "no longer exists"),
        ({"tags": {"wdrip/role": "x"}}, "pools", "reserved"),
        ({"tags": dict.fromkeys("abcdefghijklmnop", "")}, "pools", "no room"),
        ({"instanceType": "ecs.none.large"}, "capacity", "no instance type"),
    ],
)
def test_pool_that_cannot_launch_a_machine_is_named(cluster, spec, check, text):
    cluster.pool["spec"]["infra"] |= spec
    assert_finds(cluster.upgrade(), (check, "Error", "NodePool p", text))


def test_a_stored_worker_count_stops_no_upgrade(cluster):
    config = changed(cluster.record.config, iaas={"workerCount": 5})
    cluster.record = cluster.record.model_copy(update={"config": config})
    assert_finds(cluster.upgrade())


def test_quota_and_stock_must_allow_one_more_machine(cluster, monkeypatch):
    monkeypatch.setattr(Plenty, "limits", lambda _: AccountLimits(23, 20, 5000, verified=True))
    monkeypatch.setattr(Plenty, "stock", lambda *_: {"cn-hangzhou-k": False})
    assert_finds(
        cluster.upgrade(),
        ("capacity", "Error", "out of stock"),
        ("capacity", "Error", "the masters needs 4 more"),
        ("capacity", "Error", "NodePool p needs 4 more"),
    )


@pytest.mark.parametrize(("new", "needed"), [(4, 4), (8, 16), (2, 2)])
def test_larger_masters_need_quota_for_the_last_overlap(new, needed):
    assert count_master_vcpus(new, [4, 4, 4]) == needed


def test_gate_that_a_user_appended_to_a_configured_argument_is_found(cluster):
    own = {"apiServer": {"extraArgs": {"feature-gates": "Other=true"}}}
    cluster.record = cluster.record.model_copy(
        update={"config": changed(cluster.record.config, kubernetes=own)}
    )
    edit_kubeadm_config(cluster, feature_gates="Other=true,SidecarContainers=true")
    assert_finds(cluster.upgrade(), ("arguments", "Error", REMOVED_GATE, "kubeadm-config"))
