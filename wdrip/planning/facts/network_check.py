"""When the pod network is probed across Nodes, and what the user is told if it is blocked.

A failure is not a symptom of a machine: another machine would be behind the same firewall.
"""

from datetime import timedelta
from typing import NamedTuple

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.network_check import NetworkCheck

VXLAN_PORT = 4789
"""As in pod-network.sh."""

NEW_FOR = timedelta(hours=1)
"""Only a Node this new begins the check, so that probes without a result do not go on forever."""

REPEAT_AFTER = timedelta(minutes=2)

FAILURES_TO_REPORT = 2
"""The first probe may run before a master has its route to the new Node."""


class Probe(NamedTuple):
    """A probe to start."""

    instance_id: str
    masters: tuple[str, ...]
    """Their addresses."""


def plan_probe(check: NetworkCheck | None, observation: ClusterObservation) -> Probe | None:
    """Return the probe that is due, if any. It runs only between machines whose Nodes are Ready."""
    if check is not None:
        is_recent = abs(observation.at - check.requested) < REPEAT_AFTER
        if check.passed or check.invocation or (is_recent and not _is_unconfirmed(check)):
            return None
    nodes = {node.name: node for node in observation.nodes or () if node.is_ready}
    failed_on = check.between[0] if check and check.failures else ""
    masters, workers = [], []
    for machine in observation.machines:
        if machine.status != "Running" or (node := nodes.get(machine.node_name)) is None:
            continue
        is_new = observation.at - (node.created or machine.created) < NEW_FOR
        if machine.role == names.ROLE_MASTER:
            masters.append(machine.private_ip)
        elif machine.is_confirmed and not node.paused and (is_new or failed_on):
            workers.append(machine)
    if not masters or not workers:
        return None
    # Stay with the machine that failed: one in another zone may be behind other rules.
    first = min(workers, key=lambda one: (one.instance_id != failed_on, one.created, one.instance_id))
    return Probe(first.instance_id, tuple(sorted(masters)))


def record_result(check: NetworkCheck, blocked: tuple[str, ...] | None) -> NetworkCheck:
    """Return the check after its probe has ended.

    blocked: see `parse_blocked`. A probe without a result neither begins nor ends a report.
    """
    update: dict[str, object] = {"invocation": ""}
    if blocked:
        update |= {"failures": check.failures + 1, "between": (check.instance_id, blocked[0])}
    elif blocked is not None or _is_unconfirmed(check):
        update |= {"failures": 0, "passed": blocked is not None}
    return check.model_copy(update=update)


def update_network_check(check: NetworkCheck | None, observation: ClusterObservation) -> NetworkCheck | None:
    """Return the check to remember. Without worker nodes nothing could end a report, so it is dropped."""
    check = observation.network_check or check
    has_workers = any(machine.role == names.ROLE_WORKER for machine in observation.machines)
    return check if check and (check.passed or has_workers) else None


def is_probing(check: NetworkCheck | None) -> bool:
    return check is not None and bool(check.invocation)


def report_blocked_network(check: NetworkCheck | None) -> list[Wait]:
    """Return the wait that tells the user to open the port, if the probes have failed."""
    if check is None or check.failures < FAILURES_TO_REPORT:
        return []
    worker, master = check.between
    message = (
        f"pods do not reach each other across Nodes: {worker} reaches master {master}, but not through the "
        f"pod network; allow UDP port {VXLAN_PORT} between all machines of the cluster, in security groups, "
        "network ACLs and the machines' firewalls"
    )
    return [Wait(message=message, reason_code=Reason.POD_NETWORK_BLOCKED, subject="pod network")]


def _is_unconfirmed(check: NetworkCheck) -> bool:
    return 0 < check.failures < FAILURES_TO_REPORT
