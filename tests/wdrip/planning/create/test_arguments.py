"""Component arguments that a version lacks, or that wdrip sets itself, are rejected by name."""

from typing import Any

import pytest

from tests.world.examples import example_config
from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.arguments import require_arguments, require_kubelet_fields

KNOWN = {
    "kube-apiserver": ["etcd-servers", "max-requests-inflight", "profiling", "runtime-config"],
    "kube-controller-manager": ["terminated-pod-gc-threshold"],
    "kube-scheduler": ["leader-elect", "v"],
}


def configured(**kubernetes: Any) -> ClusterConfig:
    """The example configuration with this added to `kubernetes`."""
    document = example_config("c1").model_dump(mode="json", exclude_defaults=True)
    return ClusterConfig.model_validate({**document, "kubernetes": {**document["kubernetes"], **kubernetes}})


def refusal(config: ClusterConfig, version: str = "v1.37.3") -> InvalidInput:
    """Why the configuration is refused."""
    with pytest.raises(InvalidInput) as refused:
        require_arguments(config, version, KNOWN)
        require_kubelet_fields(config, version)
    return refused.value


def test_known_arguments_are_accepted() -> None:
    config = configured(
        apiServer={"extraArgs": {"max-requests-inflight": 800, "runtime-config": "api/all=true"}},
        controllerManager={"extraArgs": {"terminated-pod-gc-threshold": 50}},
        scheduler={"extraArgs": {"v": 4}},
        kubelet={"maxPods": 60, "failSwapOn": False, "systemReserved": {"cpu": "100m"}},
    )
    require_arguments(config, "v1.37.3", KNOWN)
    require_kubelet_fields(config, "v1.37.3")


@pytest.mark.parametrize(
    ("component", "name", "words"),
    [
        ("apiServer", "max-request-inflight", "did you mean `max-requests-inflight`?"),
        ("controllerManager", "profiling", "kube-controller-manager v1.37.3 has no such argument"),
        ("apiServer", "etcd-servers", "cannot be set here"),
        ("apiServer", "anonymous-auth", "checks the API server's health without logging in"),
        ("apiServer", "service-cluster-ip-range", "use network.svccidr"),
        ("apiServer", "audit-policy-file", "use kubernetes.auditPolicy"),
        ("apiServer", "encryption-provider-config", "use kubernetes.encryptSecrets"),
        ("scheduler", "leader-elect", "cannot be set here"),
        ("scheduler", "config", "names a file"),
    ],
)
def test_others_are_refused_with_field_and_remedy(component: str, name: str, words: str) -> None:
    refused = refusal(configured(**{component: {"extraArgs": {name: "1"}}}))
    assert refused.field == f"kubernetes.{component}.extraArgs.{name}"
    assert words in str(refused)


def test_an_admission_plugin_that_needs_a_registry_for_every_image_is_refused() -> None:
    plugins = {"enable-admission-plugins": "LimitRanger,AlwaysPullImages"}
    with pytest.raises(InvalidInput, match=r"enable-admission-plugins: AlwaysPullImages prevents kube-proxy"):
        require_arguments(
            configured(apiServer={"extraArgs": plugins}), "v1.37.3", {"kube-apiserver": list(plugins)}
        )


def test_package_without_an_argument_list_must_be_rebuilt() -> None:
    with pytest.raises(InvalidInput, match=r"wdrip build --upload --kubernetes v1\.20\.2"):
        require_arguments(configured(scheduler={"extraArgs": {"v": 4}}), "v1.20.2", {})


@pytest.mark.parametrize(
    ("field", "value", "version", "words"),
    [
        ("maxPod", 60, "v1.37.3", "did you mean `maxPods`?"),
        ("maxPods", "60", "v1.37.3", "must be a whole number"),
        ("maxPods", True, "v1.37.3", "must be a whole number"),
        ("maxPods", 126, "v1.37.3", "a node has addresses for 125 pods; choose 1 to 125"),
        ("seccompDefault", True, "v1.20.2", "the KubeletConfiguration of v1.20.2 has no such field"),
        ("clusterDomain", "x.test", "v1.37.3", "use network.domain"),
        ("cgroupsPerQOS", False, "v1.37.3", "cannot be set here"),
        ("serverTLSBootstrap", True, "v1.37.3", "each kubelet has a certificate"),
        ("tlsCertFile", "/etc/own.crt", "v1.37.3", "each kubelet has a certificate"),
        ("registerNode", False, "v1.37.3", "cannot be set here"),
        ("imageMaximumGCAge", "7d", "v1.37.3", "is not a duration"),
        ("shutdownGracePeriod", "30", "v1.20.2", "is not a duration"),
        ("featureGates", ["A"], "v1.37.3", "must be a mapping of names to true or false"),
    ],
)
def test_a_field_that_the_kubelet_would_ignore_or_reject_is_refused(
    field: str, value: object, version: str, words: str
) -> None:
    refused = refusal(configured(kubelet={field: value}), version)
    assert refused.field == f"kubernetes.kubelet.{field}"
    assert words in str(refused)


@pytest.mark.parametrize(
    ("field", "name", "value", "words"),
    [
        ("crashLoopBackOff", "maxContainerRestartPeriod", 30, "such as 30s or 168h"),
        ("kubeReserved", "cpu", 1, "must be text; write it in quotes"),
        ("evictionHard", "memory.available", 0.5, "must be text; write it in quotes"),
        ("featureGates", "NodeSwap", "true", "must be true or false; write it without quotes"),
    ],
)
def test_a_value_that_kubeadm_would_reject_on_the_machine_is_refused(
    field: str, name: str, value: object, words: str
) -> None:
    refused = refusal(configured(kubelet={field: {name: value}}))
    assert (refused.field, str(refused).endswith(words)) == (f"kubernetes.kubelet.{field}.{name}", True)


def test_a_misspelt_part_is_refused_at_any_depth() -> None:
    parts = {"authentication": {"anonymous": {"enabled": False}}, "logging": {"options": {"json": {}}}}
    require_kubelet_fields(configured(kubelet=parts), "v1.37.3")
    refused = refusal(configured(kubelet={"authentication": {"anonymus": {"enabled": False}}}))
    assert refused.field == "kubernetes.kubelet.authentication.anonymus.enabled"
    assert "did you mean `authentication.anonymous.enabled`?" in str(refused)


def test_another_pod_network_may_have_more_addresses() -> None:
    config = configured(kubelet={"maxPods": 250})
    network = config.network.model_copy(update={"plugin": "none"})
    require_kubelet_fields(config.model_copy(update={"network": network}), "v1.37.3")


def test_unresolved_audit_policy_file_is_rejected() -> None:
    assert refusal(configured(auditPolicyFile="audit.yaml")).field == "kubernetes.auditPolicyFile"


@pytest.mark.parametrize("duration", ["0", "100ms", "1.5h", "2m30s"])
def test_durations_are_accepted_as_go_reads_them(duration: str) -> None:
    require_kubelet_fields(configured(kubelet={"syncFrequency": duration}), "v1.37.3")


def audited(*rules: dict[str, Any]) -> ClusterConfig:
    """The example configuration with an audit policy of these rules."""
    whole = [{"level": "Metadata", **rule} for rule in rules]
    return configured(auditPolicy={"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": whole})


@pytest.mark.parametrize(
    ("rule", "place"),
    [
        ({"nonResourceURLs": ["/healthz"], "namespaces": ["default"]}, ""),
        ({"nonResourceURLs": ["healthz"]}, ".nonResourceURLs"),
        ({"nonResourceURLs": ["/apis/*/v1"]}, ".nonResourceURLs"),
        ({"resources": [{"group": "apps/v1"}]}, ".resources[0].group"),
        ({"resources": [{"resourceNames": ["ccm"]}]}, ".resources[0]"),
    ],
)
def test_an_audit_rule_with_which_no_api_server_starts_is_refused(rule: dict[str, Any], place: str) -> None:
    paths = {"nonResourceURLs": ["*", "/api*", "/version"]}
    groups = {"resources": [{"group": item} for item in ("", "*", "apps", "rbac.authorization.k8s.io")]}
    assert refusal(audited(paths, groups, rule)).field == f"kubernetes.auditPolicy.rules[2]{place}"


@pytest.mark.parametrize("issuer", ["login.test/v2?p=signin", "login.test/#/realm", "me@login.test"])
def test_an_issuer_with_which_no_api_server_starts_is_refused(issuer: str) -> None:
    oidc = {"issuerUrl": f"https://{issuer}", "clientId": "k8s"}
    assert refusal(configured(oidc=oidc)).field == "kubernetes.oidc.issuerUrl"


def test_an_argument_of_oidc_needs_an_issuer_and_a_client() -> None:
    server, known = {"extraArgs": {"oidc-signing-algs": "ES256"}}, {"kube-apiserver": ["oidc-signing-algs"]}
    oidc = {"issuerUrl": "https://login.test:8443/realms/k8s", "clientId": "k8s"}
    require_arguments(configured(apiServer=server, oidc=oidc), "v1.37.3", known)
    with pytest.raises(InvalidInput, match=r"oidc-signing-algs: .*issuer"):
        require_arguments(configured(apiServer=server), "v1.37.3", known)


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"kubelet": {"healthzPort": 99999}}, "kubelet.healthzPort"),
        ({"kubelet": {"port": 65536}}, "kubelet.port"),
        (
            {"apiServer": {"extraArgs": {"service-node-port-range": "30000-99999"}}},
            "apiServer.extraArgs.service-node-port-range",
        ),
    ],
)
def test_a_port_above_65535_is_refused(settings, field):
    error = refusal(configured(**settings))
    assert (error.field, error.problem) == (f"kubernetes.{field}", "has a port above 65535")
