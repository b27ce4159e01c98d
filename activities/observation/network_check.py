"""Starts probes of the pod network, and reads their results. It never waits for a machine."""

from contextlib import suppress
from datetime import datetime, timedelta
from uuid import uuid4

from wdrip.clients.ecs import EcsClient
from wdrip.errors import WdripError
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.network_check import NetworkCheck
from wdrip.nodes.network_probe import PROBE_POD_NETWORK, parse_blocked, probe_pod_network
from wdrip.planning.facts.network_check import Probe, plan_probe, record_result

TIMEOUT = timedelta(seconds=90)


def with_network_check(
    ecs: EcsClient, check: NetworkCheck | None, observation: ClusterObservation
) -> ClusterObservation:
    """Read the pending probe, and start one if it is due. Return the observation with its `network_check`."""
    if check is not None and check.invocation:
        check = _read(ecs, check, observation.at)
    if probe := plan_probe(check, observation):
        check = _start(ecs, check, probe, observation.at)
    return observation.model_copy(update={"network_check": check})


def _read(ecs: EcsClient, check: NetworkCheck, at: datetime) -> NetworkCheck:
    with suppress(WdripError):
        result = ecs.command_result(check.invocation, check.instance_id)
        if result is not None and result.finished:
            return record_result(check, parse_blocked(result.output) if result.exit_code == 0 else None)
    return check if abs(at - check.requested) < TIMEOUT else record_result(check, None)


def _start(ecs: EcsClient, earlier: NetworkCheck | None, probe: Probe, at: datetime) -> NetworkCheck:
    check = NetworkCheck(requested=at, instance_id=probe.instance_id)
    if earlier is not None:
        check = check.model_copy(update={"failures": earlier.failures, "between": earlier.between})
    try:
        invocation = ecs.run_command(
            probe.instance_id,
            probe_pod_network(probe.masters),
            name=PROBE_POD_NETWORK,
            timeout_seconds=int(TIMEOUT.total_seconds()),
            client_token=uuid4().hex,
        )
    except WdripError:
        return record_result(check, None)
    return check.model_copy(update={"invocation": invocation})
