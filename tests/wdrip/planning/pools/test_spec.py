"""What the schema cannot reject in a pool's spec is reported field by field."""

from typing import Any

import pytest

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.planning.pools.spec import find_name_problems, find_spec_problems

ZONES = ("cn-hangzhou-k", "cn-hangzhou-h")


def problems(version: str = "1.37.3", **spec: Any) -> list[str]:
    infra = {"desiredCapacity": 1, **spec.pop("infra", {})}
    return [
        str(problem)
        for problem in find_spec_problems(NodePoolSpec.read({"infra": infra, **spec}), ZONES, version)
    ]


def test_good_spec_has_no_problem() -> None:
    assert not problems(
        infra={"zones": ["cn-hangzhou-h"], "tags": {"team": "a"}},
        labels={"team": "a", "example.com/tier": "x", "node.kubernetes.io/kind": "y"},
        taints=[{"key": "a", "effect": "NoSchedule"}, {"key": "a", "effect": "NoExecute"}],
        kubeletArguments={"max-pods": "64", "v": "4", "eviction-hard": "memory.available<5%"},
        autoscaling={"min": 2, "max": 2},
    )


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"autoscaling": {"min": 3, "max": 2}}, "spec.autoscaling: min 3 is above max 2"),
        (
            {"infra": {"zones": ["cn-hangzhou-x"]}},
            "spec.infra.zones: the cluster has no vSwitch in cn-hangzhou-x",
        ),
        ({"infra": {"tags": {"wdrip/role": "x"}}}, "wdrip/role is reserved for wdrip"),
        ({"infra": {"tags": {"aliyun-x": "x"}}}, "Alibaba Cloud reserves"),
        ({"infra": {"tags": {"ACS:x": "x"}}}, "Alibaba Cloud reserves"),
        ({"infra": {"tags": {"a": "see https://x"}}}, "contains a URL"),
        ({"infra": {"tags": {"": "x"}}}, "0 characters"),
        ({"infra": {"tags": {"k" * 129: "x"}}}, "129 characters"),
        ({"labels": {"node-role.kubernetes.io/worker": ""}}, "may not set the label"),
        ({"labels": {"kubernetes.io/os": "x"}}, "may not set the label"),
        ({"labels": {"a.k8s.io/os": "x"}}, "may not set the label"),
        ({"labels": {"node-restriction.kubernetes.io/x": "x"}}, "may not set the label"),
        ({"labels": {"wdrip/nodepool": "x"}}, "reserved for wdrip"),
        ({"labels": {"a b": "x"}}, "'a b' is not a label"),
        ({"labels": {"/x": "x"}}, "'/x' is not a label"),
        ({"kubeletArguments": {"--max-pods": "1"}}, "'--max-pods' is not a flag that a pool may set"),
        ({"kubeletArguments": {"node-labels": "a=b"}}, "use spec.labels"),
    ],
)
def test_each_problem_is_named_once(spec: dict[str, Any], message: str) -> None:
    (problem,) = problems(**spec)
    assert message in problem
    assert ";" in problem, "the remedy"


@pytest.mark.parametrize(
    "name",
    [
        *("manifest-url", "pod-manifest-path", "volume-plugin-dir", "config", "kubeconfig", "client-ca-file"),
        *("authorization-mode", "anonymous-auth", "hostname-override", "provider-id", "cgroup-driver"),
        *("root-dir", "resolv-conf", "node-ip", 'v" --manifest-url "http://x', "v\nExecStartPre", "V" * 5000),
    ],
)
def test_flag_that_runs_something_or_that_wdrip_sets_is_refused(name: str) -> None:
    (problem,) = problems(kubeletArguments={name: "x"})[:1]
    assert "a pool may set" in problem
    assert "\n" not in problem
    assert len(problem) < 200


@pytest.mark.parametrize("name", ["seccomp-default", "memory-manager-policy", "reserved-memory"])
def test_flag_unknown_to_kubelet_1_20_is_refused_for_that_version(name: str) -> None:
    (problem,) = problems("1.20.4-aliyun.1", kubeletArguments={name: "x"})
    assert "1.20.4-aliyun.1" in problem
    assert f"no flag {name}" in problem
    assert not problems("1.34.2", kubeletArguments={name: "x"})


def test_name_too_long_for_a_label_is_refused() -> None:
    assert find_name_problems("a" * 63) == ()
    assert "has 64 characters" in str(find_name_problems("a" * 64)[0])


def test_duplicate_taint_is_reported() -> None:
    twice = [{"key": "a", "effect": "NoSchedule"}, {"key": "a", "value": "b", "effect": "NoSchedule"}]
    assert len(problems(taints=twice)) == 1


def test_all_problems_are_reported_together() -> None:
    assert len(problems(labels={"wdrip/x": "", "kubernetes.io/x": ""}, autoscaling={"min": 2, "max": 1})) == 3


def test_labels_and_taints_have_no_limit_on_their_total_length() -> None:
    labels = {f"example.com/{number:050}": "v" * 60 for number in range(64)}
    taints = [{"key": f"k{number:040}", "value": "v" * 60, "effect": "NoSchedule"} for number in range(32)]
    assert not problems(labels=labels, taints=taints)
