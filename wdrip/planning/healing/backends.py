"""Taking masters out of the load balancer. That destroys nothing, so it needs little evidence.

The load balancer checks only the port, and an API server without etcd still accepts connections.
`plan_masters` adds a master back when it is healthy again.
"""

from collections.abc import Sequence
from datetime import timedelta

from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import LEASE_OVERDUE, ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import Master, describe_masters


def take_out_of_service(plane: ControlPlane) -> Act | Wait | None:
    """Remove the masters whose API server probably fails all requests, if another master serves."""
    backends = [master for master in plane.masters if master.is_backend and master.running]
    unhealthy = [master for master in backends if _is_probably_down(plane, master)]
    if not plane.serving_masters:
        return None
    if unhealthy:
        return _remove_backends(plane, unhealthy)
    for master in backends:
        since = plane.since(symptoms.API_UNLISTED, master.id)
        # Wait only briefly: a webhook may keep a healthy master out of the Endpoints.
        if since is not None and plane.at - since < LEASE_OVERDUE:
            return Wait(
                message=f"the API server of {master.id} is not an endpoint of the Service kubernetes",
                until=plane.at + timedelta(seconds=3),
            )
    return None


def remove_unhealthy_backends(plane: ControlPlane) -> Act | None:
    """Remove the masters with an unhealthy etcd member. For when etcd has a quorum but the API server did not
    respond: every request may have gone to these masters."""
    unhealthy = [
        master
        for master in plane.masters
        if master.is_backend and master.member is not None and master.member.health is Health.UNHEALTHY
    ]
    return _remove_backends(plane, unhealthy) if unhealthy else None


def _is_probably_down(plane: ControlPlane, master: Master) -> bool:
    if plane.is_cut_off_from_etcd(master):
        return True
    if not master.etcd_healthy:
        return plane.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, CONFIRM_AFTER)
    # If many are NotReady together, suspect the kubelets: their API servers may be needed.
    return plane.has_symptom_for(symptoms.UNREADY, master.id, CONFIRM_AFTER) and not plane.is_tripped(master)


def _remove_backends(plane: ControlPlane, unhealthy: Sequence[Master]) -> Act | None:
    if plane.pause_until("", StepKind.SET_BACKENDS) is not None:
        # A stack that rejects updates must not delay remediation.
        return None
    remaining = tuple(master.id for master in plane.masters if master.is_backend and master not in unhealthy)
    reason = f"etcd or the kubelet on {describe_masters(unhealthy)} is down, and probably the API server too"
    return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=remaining), reason=reason)
