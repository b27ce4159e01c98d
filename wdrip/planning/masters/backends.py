"""Taking masters out of the load balancer. That destroys nothing, so it needs little evidence.

The load balancer checks only the port, and an API server without etcd still accepts connections. A master
that is healthy again is put back by `plan_masters`.
"""

from collections.abc import Sequence
from datetime import timedelta

from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import LEASE_OVERDUE, ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER
from wdrip.planning.topology import Master, in_words


def take_out_of_service(plane: ControlPlane) -> Act | Wait | None:
    """Remove the masters whose API server probably answers nobody, while another one serves."""
    behind = [master for master in plane.masters if master.behind and master.running]
    sick = [master for master in behind if _serves_nobody(plane, master)]
    if not plane.serving:
        return None
    if sick:
        return _remove(plane, sick)
    for master in behind:
        since = plane.since(symptoms.API_UNLISTED, master.id)
        # Only briefly: a webhook may keep the Endpoints from listing a healthy master.
        if since is not None and plane.at - since < LEASE_OVERDUE:
            return Wait(
                message=f"the API server of {master.id} has left the Endpoints of the Service kubernetes",
                until=plane.at + timedelta(seconds=3),
            )
    return None


def remove_unhealthy_backends(plane: ControlPlane) -> Act | None:
    """While etcd has its quorum and no API server answered: every request may have gone to these masters."""
    sick = [
        master
        for master in plane.masters
        if master.behind and master.member is not None and master.member.health is Health.UNHEALTHY
    ]
    return _remove(plane, sick) if sick else None


def _serves_nobody(plane: ControlPlane, master: Master) -> bool:
    if plane.is_cut_off(master):
        return True
    if not master.etcd_healthy:
        return plane.shows(symptoms.MEMBER_ILL, master.id, CONFIRM_AFTER)
    # If many are NotReady together, suspect the kubelets: their API servers may be needed.
    return plane.shows(symptoms.UNREADY, master.id, CONFIRM_AFTER) and not plane.is_tripped(master)


def _remove(plane: ControlPlane, sick: Sequence[Master]) -> Act | None:
    if plane.pause_until("", StepKind.SET_BACKENDS) is not None:
        # A stack that takes no updates must not delay the remedies.
        return None
    left = tuple(master.id for master in plane.masters if master.behind and master not in sick)
    reason = f"the etcd member or the kubelet of {in_words(sick)} is silent, and so may be its API server"
    return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=left), reason=reason)
