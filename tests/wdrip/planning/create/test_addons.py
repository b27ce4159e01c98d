"""Which add-ons are unhealthy and why, and how a recovery adapts them."""

import pytest

from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.addon import Addon, AddonContainer, AddonPod
from wdrip.models.observation.workload import Requirement, Selector
from wdrip.planning.create.addons import (
    STEADY_AFTER_RESTART_SECONDS,
    STEADY_SECONDS,
    AddonProblem,
    choose_pod_to_move,
    exclude_nodes,
    find_exit_reason,
    find_problems,
    list_container_runs,
    replace_images,
    report_unhealthy,
    required_steady_seconds,
)

SOURCE, TARGET = "registry-vpc.cn-beijing.aliyuncs.com/acs", "registry-vpc.cn-hangzhou.aliyuncs.com/acs"


def selector(name: str) -> Selector:
    return Selector(requirements=(Requirement(key="k8s-app", operator="In", values=(name,)),))


PROXY = Addon(kind="DaemonSet", name="kube-proxy", selector=selector("kube-proxy"), wanted=1)
DNS = Addon(kind="Deployment", name="coredns", selector=selector("coredns"), wanted=2)


def pod(
    name: str,
    addon: str = "kube-proxy",
    *,
    ready: bool = True,
    node: str = "n1",
    unscheduled: str = "",
    deleting: bool = False,
    **container: str | int | bool,
) -> AddonPod:
    """It runs well unless said otherwise."""
    run = {"run": "start/0", "ready": True} if ready else {}
    containers = (AddonContainer.model_validate({"name": addon, **run, **container}),) if node else ()
    labels = {"k8s-app": addon}
    return AddonPod(
        name=name,
        labels=labels,
        node=node,
        ready=ready,
        unscheduled=unscheduled,
        deleting=deleting,
        containers=containers,
    )


def crashing(name: str, addon: str = "kube-proxy") -> AddonPod:
    """Between two crashes."""
    waiting = "CrashLoopBackOff: back-off 40s restarting failed container"
    return pod(name, addon, ready=False, restarts=3, waiting=waiting, ended="Error, exit code 1")


def test_add_ons_with_all_their_pods_are_healthy() -> None:
    pods = [pod("p"), pod("a", "coredns"), pod("b", "coredns", node="n2")]
    assert find_problems([PROXY, DNS], pods, {"n1", "n2"}) == ()


@pytest.mark.parametrize("deleting", [False, True])
def test_a_daemon_set_needs_no_pod_on_a_node_that_a_finalizer_holds(deleting):
    addons = [PROXY.model_copy(update={"wanted": 2}), DNS]
    pods = [pod("p"), pod("q", ready=False, node="held", deleting=deleting)]
    pods += [pod("a", "coredns"), pod("b", "coredns", node="held")]
    (found,) = find_problems(*exclude_nodes(addons, pods, {"held"}), {"n1"})
    assert found.addon == "Deployment coredns"


def test_missing_required_add_on_is_named() -> None:
    (found,) = find_problems([DNS.model_copy(update={"wanted": 0})], [], {"n1"}, {"kube-proxy": "DaemonSet"})
    assert found.describe() == "DaemonSet kube-proxy: does not exist"
    # Its controller has counted no Node yet: that is not "no Node wants it".
    none = PROXY.model_copy(update={"wanted": 0})
    assert find_problems([none], [], {"n1"}) == ()
    (found,) = find_problems([none], [], {"n1"}, {"kube-proxy": "DaemonSet"})
    assert found.describe() == "DaemonSet kube-proxy: has 0 of 1 pods"


@pytest.mark.parametrize(
    ("ill", "told", "log"),
    [
        (
            crashing("p"),
            "pod p: CrashLoopBackOff after Error, exit code 1",
            ("kube-proxy", True),
        ),
        (
            pod("p", ready=False, ended="Error, exit code 1"),
            "pod p: Error, exit code 1",
            ("kube-proxy", False),
        ),
        (
            pod("p", ready=False, waiting="ImagePullBackOff: Back-off pulling image"),
            "pod p: ImagePullBackOff: Back-off pulling image",
            ("", False),
        ),
        (pod("p", ready=False, run="start/0"), "pod p: runs but is not Ready", ("kube-proxy", False)),
        (pod("p", ready=False), "pod p: has not started yet", ("", False)),
        (
            pod("p", ready=False, node="", unscheduled="0/1 nodes are available"),
            "pod p: 0/1 nodes are available",
            ("", False),
        ),
        # What a restored cluster says of a pod on a Node that is away is of the time of the backup.
        (pod("p", node="n9"), "pod p: its node n9 is not Ready", ("", False)),
        (pod("p", deleting=True), "has 0 of 1 pods", ("", False)),
    ],
)
def test_problem_names_the_pod_its_reason_and_its_log(
    ill: AddonPod, told: str, log: tuple[str, bool]
) -> None:
    (found,) = find_problems([PROXY], [ill], {"n1"})
    assert found.describe() == f"DaemonSet kube-proxy: {told}"
    assert (found.container, found.previous) == log


def test_pod_with_its_own_problem_is_named_before_one_whose_node_is_down() -> None:
    away, crashes = pod("a", "coredns", node="n9"), crashing("b", "coredns")
    (found,) = find_problems([DNS], [away, crashes], {"n1"})
    assert found.pod == "b"


def test_workload_not_observed_by_its_controller_is_unhealthy() -> None:
    (found,) = find_problems([PROXY.model_copy(update={"observed": False})], [pod("p")], {"n1"})
    assert "has not observed it" in found.problem


def test_restart_starts_a_new_run_and_needs_a_longer_steady_time() -> None:
    before, after = pod("p"), pod("p", run="later/1", restarts=1)
    assert list_container_runs([PROXY], [before]) != list_container_runs([PROXY], [after])
    assert list_container_runs([PROXY], [before]) == list_container_runs([PROXY], [before, pod("x", "other")])
    assert required_steady_seconds([PROXY], [before]) == STEADY_SECONDS
    assert (
        required_steady_seconds([PROXY], [after])
        == required_steady_seconds([PROXY, DNS], [after])
        == STEADY_AFTER_RESTART_SECONDS
    )


def test_proxy_and_dns_alone_need_no_steady_time() -> None:
    well = [pod("p"), pod("d", "coredns")]
    assert required_steady_seconds([PROXY, DNS], well) == 0
    assert (
        required_steady_seconds([PROXY, DNS, PROXY.model_copy(update={"name": "kube-router"})], well)
        == STEADY_SECONDS
    )


@pytest.mark.parametrize(
    ("log", "line"),
    [
        ("", ""),
        ("one\n\nplugin/forward: no valid upstream addresses found\n\n", "plugin/forward: no valid upstream"),
        (
            "I1128 15:00:00.000001       1 flags.go:59] FLAG\n"
            "F1128 15:00:00.123456       1 server.go:495] can't use the IPVS proxier\n"
            "goroutine 1 [running]:\nmain.main()\n\t/go/src/main.go:1\n",
            "server.go:495] can't use the IPVS proxier",
        ),
        ("panic: nil map\n\ngoroutine 1 [running]:\nmain.main()\n", "panic: nil map"),
    ],
)
def test_exit_reason_is_found_before_goroutine_stacks(log: str, line: str) -> None:
    assert find_exit_reason(log).startswith(line)
    assert bool(find_exit_reason(log)) == bool(line)


def test_short_message_names_every_add_on() -> None:
    told = [
        AddonProblem(f"Deployment d{number}", "x" * 400, "pod").describe("y" * 400) for number in range(5)
    ]
    assert all(len(item) <= MAX_TEXT_LENGTH for item in told)
    health = report_unhealthy(told)
    assert (health.ok, health.reason) == (False, "AddOnsNotReady")
    assert len(health.message) <= MAX_TEXT_LENGTH
    assert all(f"Deployment d{number}: pod pod" in health.message for number in range(3))
    assert health.message.endswith("; 2 more")


@pytest.mark.parametrize(
    ("image", "becomes"),
    [
        # Of another region's registry, or of a package of another version.
        (f"{SOURCE}/kube-proxy:v1.20.2", f"{TARGET}/kube-proxy:v1.20.2"),
        (f"{SOURCE}/coredns:v1.8.0", f"{TARGET}/coredns:1.7.0"),
        (f"{TARGET}/coredns:1.8.0", f"{TARGET}/coredns:1.7.0"),
        # Available, a user's own choice, or one that this package does not hold.
        (f"{TARGET}/kube-proxy:v1.20.2", None),
        ("registry.example.com/mine/kube-proxy:v1", None),
        (f"{SOURCE}/etcd:3.4.13", None),
        # In the registry's public name space, which wdrip's images are named after, too.
        (f"{SOURCE}/kube-proxy:v1.20.4", None),
        (f"{TARGET}/coredns:1.8.4", None),
        (f"{SOURCE}/kube-proxy@sha256:abc", None),
        (f"{SOURCE}/coredns", None),
    ],
)
def test_missing_image_is_replaced_by_an_available_one(image: str, becomes: str | None) -> None:
    carried = {
        f"{TARGET}/kube-proxy:v1.20.2",
        f"{TARGET}/coredns:1.7.0",
        f"{TARGET}/pause:3.2",
        "wdrip.local/kube-proxy:v1.20.2",
    }
    brought = {"kube-proxy": "1.20.2", "coredns": "1.8.0", "etcd": "3.4.13"}
    containers = [{"name": "main", "image": image, "args": ["--v=2"]}]
    found = replace_images(containers, brought, {SOURCE, TARGET}, carried)
    assert found == (None if becomes is None else [{"name": "main", "image": becomes, "args": ["--v=2"]}])


def test_newest_available_version_is_chosen_and_unknown_images_stay() -> None:
    containers = [{"name": "main", "image": f"{TARGET}/kube-proxy:v1.37.0"}]
    carried = {f"{TARGET}/kube-proxy:v1.37.{patch}" for patch in (2, 9, 10)}
    brought = {"kube-proxy": "1.37.0"}
    (found,) = replace_images(containers, brought, {TARGET}, carried) or []
    assert found["image"] == f"{TARGET}/kube-proxy:v1.37.10"
    assert replace_images(containers, brought, {TARGET}, set()) is None


A, B = pod("a", "coredns"), pod("b", "coredns")


@pytest.mark.parametrize(
    ("pods", "free", "moved"),
    [
        ([A, B, pod("p", node="n2")], {"n1", "n2"}, "a"),
        ([A, pod("b", "coredns", node="n2")], {"n1", "n2", "n3"}, ""),
        ([A, B], {"n1"}, ""),
        ([A, pod("b", "coredns", ready=False)], {"n1", "n2"}, ""),
        ([A, pod("b", "coredns", deleting=True)], {"n1", "n2"}, ""),
    ],
    ids=["on one node", "spread", "no other node", "one does not serve", "one is going"],
)
def test_dns_moves_a_pod_only_off_a_node_that_has_them_all(
    pods: list[AddonPod], free: set[str], moved: str
) -> None:
    assert choose_pod_to_move(DNS, pods, free) == moved
