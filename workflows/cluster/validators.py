"""Validators of the short updates, and the checks that the long operations share with them.

Each raises ApplicationError of type InvalidInput to reject a request, and changes nothing.
"""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.errors import InvalidInput
    from wdrip.models.cluster.record import Phase
    from wdrip.models.cluster.reference import ClusterRef, find_mismatch, find_missing_field
    from wdrip.models.cluster.requests import AdoptRequest, ScaleRequest
    from wdrip.models.cluster.settings import ConfigureRequest
    from wdrip.models.config.mistakes import require_no_new_mistakes
    from wdrip.models.reconcile.master_replicas import check_replicas
    from wdrip.models.recovery.plan import ApproveRequest, RecoverRequest
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.ownership import explain_how_to_continue
from workflows.common.failures import invalid_request, reject_if


def require_same_cluster(cluster: ManagedCluster, request: ClusterRef) -> None:
    """Reject a request unless it identifies this cluster, and not merely a cluster of the same name."""
    if cluster.state.record is None:
        raise invalid_request("name", f"there is no cluster {cluster.name}", "see `wdrip get`")
    reject_if(find_missing_field(cluster.name, request) or find_mismatch(cluster.name, request, cluster.ref))


def require_running(cluster: ManagedCluster) -> None:
    """Reject a request unless the cluster is Running and no delete or recovery is under way."""
    phase = Phase.DELETING if cluster.state.delete else cluster.record.phase
    if cluster.state.progress.phase is Phase.RECOVERING:
        phase = Phase.RECOVERING
    elif phase is Phase.RECOVERING:
        # The record says Recovering, but no recovery runs: its workflow is gone. Allow a new request.
        return
    if phase is not Phase.RUNNING:
        raise invalid_request(
            "name", f"cluster {cluster.name} is {phase}", f"wait until it is {Phase.RUNNING}"
        )


def require_replaceable(cluster: ManagedCluster, request: RecoverRequest) -> None:
    """Reject restoring another cluster's backup onto a protected cluster, whose data would be destroyed."""
    name = cluster.name
    if request.source and cluster.record.config.deletion_protection:
        raise invalid_request(
            "from",
            f"cluster {name} is protected from deletion, and this would replace its identity and data",
            f"`wdrip protect {name} --off` removes the protection; to use its own backups, omit --from",
        )


def validate_scale(cluster: ManagedCluster, request: ScaleRequest) -> None:
    require_same_cluster(cluster, request)
    check = check_replicas(request.target)
    if not check.accepted:
        raise invalid_request("target-count", check.message, "ask for 1 or more")
    require_running(cluster)


def validate_configure(cluster: ManagedCluster, request: ConfigureRequest) -> None:
    require_same_cluster(cluster, request)
    require_running(cluster)
    try:
        require_no_new_mistakes(request.settings.apply_to(cluster.record.config), cluster.record.config)
    except InvalidInput as error:
        reject_if(error)
    observed = cluster.state.reconcile.looked
    if request.settings.certificates_after and observed and not observed.quorum:
        raise invalid_request(
            "name",
            f"etcd of {cluster.name} may have no quorum, so restarting API servers is not safe",
            f"wait until `wdrip status {cluster.name}` is healthy",
        )


def validate_adopt(cluster: ManagedCluster, request: AdoptRequest) -> None:
    """Reject adopting an unmanaged cluster that is not Running, unless the request is a takeover."""
    require_same_cluster(cluster, request)
    phase = cluster.record.phase
    is_unmanaged = cluster.state.progress.phase is Phase.PENDING
    if is_unmanaged and phase is not Phase.RUNNING and not request.take_over:
        raise invalid_request("name", f"cluster {cluster.name} is {phase}", explain_how_to_continue(cluster))


def validate_approve(cluster: ManagedCluster, request: ApproveRequest) -> None:
    """Reject an approval unless it is for exactly the offer that is waiting."""
    require_same_cluster(cluster, request)
    offer, name = cluster.state.offer, cluster.name
    if cluster.state.delete or offer is None or offer.approved_by:
        raise invalid_request(
            "name", f"no recovery of {name} waits for approval", f"see `wdrip watch --name {name}`"
        )
    remedy = f"review it with `wdrip approve {name}`"
    if offer.plan.backup.date != request.restores:
        problem = f"backup {offer.plan.backup.date} is offered now, not {request.restores}"
        raise invalid_request("restores", problem, remedy)
    if request.offered != offer.at:
        problem = f"another recovery is offered now, planned at {offer.at.isoformat()}"
        raise invalid_request("offered", problem, f"{remedy}; set `offered` to the offer's `at`")
    # The cluster may have been protected after the offer was made.
    require_replaceable(cluster, offer.request)
    reject_if(offer.plan.check_sharing(allowed=request.allow_shared_resources))
