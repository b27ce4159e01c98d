"""A create waits until the add-ons are stable; a recovery reports in time those that are not."""

from typing import Any

import pytest

from activities.create import addons as module
from activities.create.addons import Addons
from activities.support import waiting
from activities.tasks import AddonsTask
from tests.activities.conftest import Run
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import Recovery
from tests.activities.scripted import ScriptedApi, node_item
from tests.world.addons import addon_item, addon_pod_item, crashing
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.base.text import truncate
from wdrip.models.config.optional_addon import OPTIONAL_ADDONS
from wdrip.models.observation.addon import AddonHealth
from wdrip.planning.change.differences import with_value
from workflows.create import steps as plans

_REAL_PAUSE = waiting.pause


class Clock:
    """A monotonic clock that advances only by waiting. The real pauses are short."""

    def __init__(self) -> None:
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    def pause(self, seconds: float) -> None:
        self.now += seconds
        _REAL_PAUSE(0.01)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(module, "time", clock)
    monkeypatch.setattr(module, "pause", clock.pause)
    monkeypatch.setattr(waiting, "pause", clock.pause)
    return clock


@pytest.fixture
def api(recovery: Recovery, clock: Clock) -> ScriptedApi:
    """One Node with healthy kube-proxy and CoreDNS, and a master on which Services work."""
    recovery.add("i-1", names.ROLE_MASTER)
    recovery.cloud.machines.outputs["try-services"] = "wdrip-services ok"
    api = recovery.cloud.api
    api.node_items["n1"] = node_item("n1")
    api.system = {
        "daemonsets": {"kube-proxy": addon_item("kube-proxy")},
        "deployments": {"coredns": addon_item("coredns", wanted=2)},
    }
    api.system_pods = [
        addon_pod_item("kube-proxy-1", "kube-proxy"),
        addon_pod_item("coredns-1", "coredns"),
        addon_pod_item("coredns-2", "coredns"),
    ]
    return api


def check(recovery: Recovery, patience: float = 18.0) -> AddonHealth:
    task = AddonsTask(cluster=add_to_index(recovery.cloud, recovery.record), patience=patience)
    health: AddonHealth = recovery.run(Addons(recovery.cloud.clients()).check_addons, task)
    return health


def wait(recovery: Recovery, run: Run) -> list[str]:
    notes: list[str] = run(Addons(recovery.cloud.clients()).await_addons, recovery.record)
    return notes


def test_stable_add_ons_end_the_wait(recovery: Recovery, api: ScriptedApi, clock: Clock) -> None:
    wait(recovery, recovery.run)
    assert clock.now == 0, "a name that resolves proves both"
    del api.system["deployments"]["coredns"]
    wait(recovery, recovery.run)
    assert 3 <= clock.now < 4
    assert check(recovery).ok


def test_broken_services_fail_the_create_and_are_reported_after_a_recovery(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    problem = "the cluster's DNS at 172.19.0.10 does not answer"
    recovery.cloud.machines.outputs["try-services"] = f"wdrip-services {problem}"
    with pytest.raises(PermanentError, match=f"^Services: {problem}; create"):
        wait(recovery, run_late)
    health = check(recovery)
    assert (health.ok, health.reason, health.message) == (False, "AddOnsNotReady", f"Services: {problem}")


@pytest.mark.parametrize("output", ["wdrip-services none: there is no Service kube-dns", "wdrip-services ok"])
def test_services_are_healthy_if_the_check_passes_or_there_is_no_dns(
    recovery: Recovery, api: ScriptedApi, output: str
) -> None:
    recovery.cloud.machines.outputs["try-services"] = output
    wait(recovery, recovery.run)
    assert check(recovery).ok


def test_master_that_does_not_run_the_check_is_named(recovery: Recovery, api: ScriptedApi) -> None:
    recovery.cloud.machines.failing.add("try-services")
    assert "i-1 did not check" in check(recovery).message


def test_master_of_another_cluster_with_the_same_name_is_not_used(
    recovery: Recovery, api: ScriptedApi
) -> None:
    other = {**recovery.tags(), names.TAG_CLUSTER_UID: "another"}
    recovery.cloud.machines.machines.clear()
    recovery.cloud.machines.add("i-theirs", other, names.ROLE_MASTER)
    recovery.add("i-ours", names.ROLE_MASTER)
    assert check(recovery).ok
    assert recovery.operations() == [("i-ours", "try-services")]


@pytest.mark.parametrize(
    ("config", "actual"), [("mode: nftables", "nftables"), ('mode: ""', "iptables"), ("mode: ipvs", "")]
)
def test_kube_proxy_fallback_mode_is_noted(
    recovery: Recovery, api: ScriptedApi, config: str, actual: str
) -> None:
    text = f"apiVersion: kubeproxy.config.k8s.io/v1alpha1\n{config}\nnodePortAddresses: null\n"
    api.system["configmaps"] = {"kube-proxy": {"data": {"config.conf": text}}}
    note = f"network mode: ipvs was requested, {actual} runs: this version or kernel lacks ipvs"
    assert wait(recovery, recovery.run) == ([note] if actual else [])
    api.system_pods = []
    without_waiting = recovery.run(Addons(recovery.cloud.clients()).note_proxy_mode, recovery.record)
    assert without_waiting == ([note] if actual else [])


def test_coredns_is_optional_but_kube_proxy_is_required(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    del api.system["deployments"]
    wait(recovery, recovery.run)
    del api.system["daemonsets"]
    with pytest.raises(PermanentError, match=r"kube-proxy: does not exist.*--keep-on-failure"):
        wait(recovery, run_late)


def test_optional_add_ons_are_applied_and_awaited(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    for addon in OPTIONAL_ADDONS:
        recovery.record = with_value(recovery.record, f"config.addons.{addon.field}", value=True)
    with pytest.raises(PermanentError, match=r"metrics-server: does not exist.*network-policy"):
        wait(recovery, run_late)
    recovery.run(Addons(recovery.cloud.clients()).apply_addons, recovery.record)
    assert {("Deployment", "metrics-server"), ("DaemonSet", "network-policy")} <= set(api.objects)
    api.system["deployments"]["metrics-server"] = addon_item("metrics-server")
    api.system["daemonsets"]["network-policy"] = addon_item("network-policy")
    api.system_pods += [addon_pod_item(f"{name}-1", name) for name in ("metrics-server", "network-policy")]
    wait(recovery, recovery.run)


def test_a_crash_loop_fails_the_create_with_the_pod_and_its_last_line(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    api.system_pods[0] = addon_pod_item("kube-proxy-1", "kube-proxy", **crashing())
    api.logs["kube-proxy-1", "kube-proxy", True] = (
        "W1128 15:00:00.000001       1 server.go:1] deprecated\n"
        "F1128 15:00:00.000002       1 server.go:495] can't use the IPVS proxier\ngoroutine 1 [running]:\n"
    )
    with pytest.raises(PermanentError) as failed:
        wait(recovery, run_late)
    for named in ("kube-proxy-1", "CrashLoopBackOff", "exit code 1", "--keep-on-failure"):
        assert named in str(failed.value)
    assert ": server.go:495] can't use the IPVS proxier;" in str(failed.value)


def test_two_crashing_pods_are_both_shown_with_their_last_lines(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    """Even in the stored message, which follows the step's title and has at most 300 characters."""
    lines = {
        "kube-proxy-x7k2p": "can't use the IPVS proxier: the required kernel modules are not loaded " * 3,
        "coredns-74ff55c5b-9xq2z": "plugin/forward: no valid upstream addresses found",
    }
    api.system_pods = []
    for (pod, line), addon in zip(lines.items(), ("kube-proxy", "coredns"), strict=True):
        api.system_pods.append(addon_pod_item(pod, addon, **crashing()))
        api.logs[pod, addon, True] = line
    with pytest.raises(PermanentError) as failed:
        wait(recovery, run_late)
    shown = truncate(f"{plans.ADDONS.title}: {failed.value}")
    for pod, line in lines.items():
        assert f"pod {pod}: CrashLoopBackOff" in shown
        assert f"its last log line: {line[:30]}" in shown


def test_a_kubelet_that_refuses_its_logs_is_reported(
    recovery: Recovery, api: ScriptedApi, run_late: Run
) -> None:
    api.system_pods[1] = addon_pod_item("coredns-1", "coredns", **crashing())
    with pytest.raises(PermanentError, match="log of coredns-1: Forbidden"):
        wait(recovery, run_late)


def test_a_pod_that_is_ready_only_between_its_crashes_is_not_ready(
    recovery: Recovery, api: ScriptedApi, clock: Clock
) -> None:
    """kube-proxy has no readiness probe: it is Ready from its start to its crash, a second later."""

    def pods() -> list[dict[str, Any]]:
        run = int(clock.now)
        state = {"running": {"startedAt": f"{run}"}}
        return [addon_pod_item("kube-proxy-1", "kube-proxy", restartCount=run, state=state)]

    api.list_system_pods = pods  # type: ignore[method-assign]
    del api.system["deployments"]
    health = check(recovery)
    assert (health.ok, health.reason) == (False, "AddOnsUnknown")
    assert "stay Ready for 10 s" in health.message


def test_restarted_container_must_be_stable_for_longer(
    recovery: Recovery, api: ScriptedApi, clock: Clock
) -> None:
    api.system_pods[0] = addon_pod_item("kube-proxy-1", "kube-proxy", restartCount=1)
    wait(recovery, recovery.run)
    assert clock.now >= 10


def test_check_ends_in_time_and_names_each_unhealthy_add_on(
    recovery: Recovery, api: ScriptedApi, clock: Clock
) -> None:
    api.system["deployments"]["metrics"] = addon_item("metrics")
    api.system_pods[0] = addon_pod_item("kube-proxy-1", "kube-proxy", **crashing())
    api.logs["kube-proxy-1", "kube-proxy", True] = "no such mode\n"
    health = check(recovery)
    assert clock.now <= 19
    assert (health.ok, health.reason) == (False, "AddOnsNotReady")
    for named in ("kube-proxy-1", "CrashLoopBackOff", "no such mode", "Deployment metrics", "0 of 1"):
        assert named in health.message


def test_the_node_of_a_machine_that_a_recovery_has_stopped_needs_no_pod(
    recovery: Recovery, api: ScriptedApi
) -> None:
    old = recovery.add("i-old", names.ROLE_RETIRED, "Stopped")
    api.system["daemonsets"]["kube-proxy"] = addon_item("kube-proxy", wanted=2)
    api.system_pods.append(addon_pod_item("kube-proxy-2", "kube-proxy", ready=False))
    assert not check(recovery).ok
    api.system_pods[-1]["spec"]["nodeName"] = names.node_name(old.private_ip, old.instance_id)
    assert check(recovery).ok


def test_the_last_line_of_a_log_is_quoted_without_its_secrets(recovery: Recovery, api: ScriptedApi) -> None:
    """It goes into the workflow's history, the index and the MasterSet's status."""
    api.system["daemonsets"]["csi"] = addon_item("csi")
    api.system_pods.append(addon_pod_item("csi-1", "csi", **crashing()))
    api.logs["csi-1", "csi", True] = "no volume API: AccessKeySecret=hgbVkIjsDqWc8wU3 was refused\n"
    assert "AccessKeySecret=[hidden] was refused" in check(recovery).message


def test_unreachable_api_server_makes_health_unknown(recovery: Recovery, api: ScriptedApi) -> None:
    api.down = 10**6
    health = check(recovery)
    assert (health.ok, health.reason) == (False, "AddOnsUnknown")
    assert "cannot reach" in health.message
    api.down = 3
    assert check(recovery).ok
