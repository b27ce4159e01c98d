"""Checks that health, version skew and quota allow a cluster's machines to be replaced."""

from collections.abc import Iterator, Mapping, Sequence

from wdrip import names
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding, Status, failed_if
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.planning.change.preflight.nodes import NodeFacts
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.facts.topology import runs_on

MAX_KUBELET_SKEW = 3
"""Minor versions by which a kubelet may be older than an API server (Kubernetes' version skew policy)."""

_HEAL_FIRST = "wait until `wdrip status` shows a healthy cluster"


def check_nodes_ready(scope: Scope, nodes: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Report Nodes that are not Ready or are paused."""
    nodes = [node for node in nodes if not node.held]
    for role in (names.ROLE_MASTER, names.ROLE_WORKER):
        if down := [node.name for node in nodes if node.role == role and not node.node.ready]:
            # Only an upgrade is blocked. Another change, such as a new instance type, may be the repair.
            is_upgrade = bool(scope.packages)
            status = failed_if(is_upgrade and role == names.ROLE_MASTER)
            yield Finding(f"{role} {abbreviate_list(down)} is not Ready", _HEAL_FIRST, status)
    if paused := [node.name for node in nodes if node.replaced and node.paused]:
        text = f"Node {abbreviate_list(paused)} is paused, so the change will wait before replacing it"
        yield Finding(text, f"remove its annotation {names.ANNOTATION_PAUSED}", Status.WARNING)


def check_members(
    scope: Scope, members: Sequence[EtcdMember], masters: Sequence[MachineState], disagreement: str
) -> Iterator[Finding]:
    """Check that etcd's members are healthy and match the masters. A rehearsal cannot test this."""
    texts = [f"the masters disagree about the members: {disagreement}"] if disagreement else []
    for member in members:
        name = member.name or member.peer_url
        if not any(runs_on(member, master) for master in masters):
            texts.append(f"member {name} has no machine")
        elif member.learner:
            texts.append(f"member {name} is still a learner")
        elif member.full or member.corrupt:
            texts.append(f"member {name} has the alarm {'NOSPACE' if member.full else 'CORRUPT'}")
        elif member.health is not Health.HEALTHY:
            texts.append(f"member {name} is not healthy")
    texts += [
        f"master {master.instance_id} has no member"
        for master in masters
        if not any(runs_on(member, master) for member in members)
    ]
    # Only an upgrade is blocked. Another change, such as a new instance type, may be the repair.
    is_upgrade = bool(scope.packages)
    return (Finding(text, _HEAL_FIRST, failed_if(is_upgrade)) for text in texts)


def check_skew(scope: Scope, nodes: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Report the Nodes that are too old for an upgrade, and warn of those that it will not upgrade."""
    yield from _check_node_versions(scope, nodes)
    if held := [node.name for node in nodes if node.held]:
        text = f"Node {abbreviate_list(held)} is held because of its local data, and is not upgraded"
        yield Finding(text, "see `wdrip status`", Status.WARNING)
    if foreign := [node.name for node in nodes if not node.role and not node.held]:
        text = f"Node {abbreviate_list(foreign)} is not managed by wdrip, and is not upgraded"
        yield Finding(text, "upgrade it yourself, and give it the new kube-proxy image", Status.WARNING)


def _check_node_versions(scope: Scope, nodes: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Report the Nodes that would violate the version skew policy at some point of the upgrade."""
    current_minor, final_minor = minor(scope.record.kubernetes_version)[1], minor(scope.version)[1]
    # An upgrade advances one minor version at a time.
    next_minor = min(current_minor + 1, final_minor)
    outdated: dict[tuple[str, str, str], list[str]] = {}
    for node in (node for node in nodes if not node.held):
        try:
            node_minor = minor(node.kubelet)[1]
        except ValueError:
            # A virtual kubelet may report a version that cannot be parsed.
            continue
        # A Node that the upgrade replaces must work with the next minor, any other with the final one.
        newest_api_server = next_minor if node.replaced else final_minor
        # A master's API server has the same version as its kubelet.
        if node.role == names.ROLE_MASTER and next_minor - node_minor > 1:
            limit = "API servers can be at most one minor version apart"
            remedy = "finish the earlier upgrade first"
        elif newest_api_server - node_minor > MAX_KUBELET_SKEW:
            limit = f"a kubelet can be at most {MAX_KUBELET_SKEW} minor versions behind"
            remedy = "replace the Node first"
        else:
            continue
        outdated.setdefault((node.kubelet, limit, remedy), []).append(node.name)
    for (version, limit, remedy), node_names in sorted(outdated.items()):
        text = (
            f"Node {abbreviate_list(node_names)} runs {version}, "
            f"too old for Kubernetes {scope.version}: {limit}"
        )
        yield Finding(text, remedy)


def count_master_vcpus(new: int, old: list[int]) -> int:
    """Return the peak of extra vCPUs while masters of `new` vCPUs replace those of the sizes in `old`."""
    extra = peak = 0
    # Each new master starts before an old one is deleted. At worst, the smallest are deleted first.
    for size in sorted(old):
        peak = max(peak, extra + new)
        extra += new - size
    return peak


def check_quota(needs: Mapping[str, int], used: int, quota: int) -> Iterator[Finding]:
    """Report what would exceed the vCPU quota. needs: additional vCPUs by consumer, e.g. `the masters`."""
    for subject, vcpus in needs.items():
        if vcpus and used + vcpus > quota:
            yield Finding(
                f"{used} of the account's {quota} pay-as-you-go vCPUs in this region are used, and replacing "
                f"{subject} needs {vcpus} more",
                "request more quota in the Quota Center, or release machines",
            )
