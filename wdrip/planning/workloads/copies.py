"""Whether a replicated workload has its data elsewhere, so that one replica's local volume can be deleted."""

from collections.abc import Collection, Sequence
from string import digits

from wdrip.models.observation.workload import PodState
from wdrip.planning.workloads.removal import is_serving, must_move
from wdrip.planning.workloads.scheduling import needs_eviction


def find_replicated(claims: Collection[str], pods: Sequence[PodState]) -> dict[str, list[str]]:
    """Return those of the claims (`namespace/name`) that belong to a workload, by `PodState.workload`."""
    found: dict[str, list[str]] = {}
    for claim in sorted(claims):
        for workload in {pod.workload for pod in pods if _is_replica(pod) and _replicates(pod, claim)}:
            found.setdefault(workload, []).append(claim)
    return found


def why_last_copy(
    node: str, claims: Sequence[str], replicas: Sequence[PodState], desired: int, ready_nodes: Collection[str]
) -> str:
    """Return why the Node's volumes of one workload's claims may have the only good copy; empty if not.

    desired: the number of replicas, including those that have no pod at the moment; 0 if unknown.
    """
    # Only a claim from a template belongs to one replica. Any other may be shared by all of them.
    from_templates = [claim for claim in claims if _belongs_to_one_replica(claim, replicas)]
    claims = from_templates or claims

    def has_other_copy(pod: PodState) -> bool:
        # A shared hostPath volume is another directory on each Node.
        return _list_claims(pod).isdisjoint(claims) or (not from_templates and pod.node not in ("", node))

    others = [pod for pod in replicas if _is_replica(pod) and has_other_copy(pod)]
    stays = f"the local volume of claim {claims[0]} stays while"
    if unready := [pod.name for pod in others if not is_serving(pod, ready_nodes)]:
        return f"{stays} the replica {unready[0]} is not Ready"
    ordinals = {claim.rpartition("-")[2] for claim in claims}
    is_short = from_templates and len(others) + len(ordinals) < desired
    return f"{stays} another replica has no pod" if is_short else ""


def _belongs_to_one_replica(claim: str, replicas: Sequence[PodState]) -> bool:
    mounted = (own for pod in replicas for own in _list_claims(pod))
    alike = [own for own in mounted if own.rstrip(digits) == claim.rstrip(digits)]
    is_shared = len(alike) > 1 and set(alike) == {claim}
    return not is_shared and any(_shares_template(pod, claim) for pod in replicas)


def _is_replica(pod: PodState) -> bool:
    is_replaced = pod.deleting and pod.owner == "ReplicaSet"
    return bool(pod.workload) and needs_eviction(pod) and must_move(pod) and not is_replaced


def _replicates(pod: PodState, claim: str) -> bool:
    return claim in _list_claims(pod) or _shares_template(pod, claim)


def _shares_template(pod: PodState, claim: str) -> bool:
    """True if the claim comes from a volume claim template of the pod's StatefulSet.

    A StatefulSet does not recreate an evicted pod while an earlier one is not Ready, so the claim may have
    no pod.
    """
    prefix = claim.rstrip(digits)
    is_named_alike = pod.owner == "StatefulSet" and prefix.endswith(f"-{pod.name.rstrip(digits)}")
    return is_named_alike and prefix in {own.rstrip(digits) for own in _list_claims(pod)}


def _list_claims(pod: PodState) -> set[str]:
    return {f"{pod.namespace}/{claim}" for claim in pod.claims}
