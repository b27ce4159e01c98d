"""Whether a replicated workload has its data elsewhere, so that one replica's local volume can be deleted."""

from collections.abc import Collection, Iterable
from string import digits

from wdrip.models.observation.workload import PodState
from wdrip.planning.workloads.removal import is_serving, must_move
from wdrip.planning.workloads.scheduling import needs_eviction


def why_last_copy(claims: Collection[str], pods: Iterable[PodState], ready_nodes: Collection[str]) -> str:
    """Return why the claims' volumes may have the only good copy of some data; empty if they do not.

    A pod that uses one of the claims (`namespace/name`) is no other copy, wherever it runs.
    """
    replicas = [
        pod
        for pod in pods
        if pod.workload and needs_eviction(pod) and must_move(pod)
        if not (pod.deleting and pod.owner == "ReplicaSet")
    ]
    for claim in sorted(claims):
        workloads = {pod.workload for pod in replicas if _replicates(pod, claim)}
        for pod in replicas:
            is_other = pod.workload in workloads and claim not in _list_claims(pod)
            if is_other and not is_serving(pod, ready_nodes):
                return f"the local volume of claim {claim} stays while the replica {pod.name} is not Ready"
    return ""


def _replicates(pod: PodState, claim: str) -> bool:
    """True if the pod uses the claim, or another one from the same template of a StatefulSet.

    A StatefulSet does not recreate an evicted pod while an earlier one is not Ready, so the claim may have
    no pod.
    """
    if pod.owner == "StatefulSet" and claim.rstrip(digits).endswith(f"-{pod.name.rstrip(digits)}"):
        return claim.rstrip(digits) in {own.rstrip(digits) for own in _list_claims(pod)}
    return claim in _list_claims(pod)


def _list_claims(pod: PodState) -> set[str]:
    return {f"{pod.namespace}/{claim}" for claim in pod.claims}
