"""Leases that are no longer renewed: those of kubelets, kube-controller-manager and kube-scheduler.

A lease's timestamp comes from its holder's clock, which may be hours off in either direction. So a lease
counts as stopped only when a later observation shows the same renewal time. The symptom's key contains that
time, so `Memory.first_seen` tells how long the lease has been unchanged.
"""

from collections.abc import Container, Iterator, Mapping
from datetime import datetime, timedelta
from statistics import median_low

from wdrip.models.observation.cluster import LEADER_LEASES, ClusterObservation, NodeState
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import LEASE_FRESH, has_fresh_lease, instance_of, is_alive

API_AS_OF = "api-as-of"
"""A digest of all kubelets' leases, recorded while anything is wrong or a machine has no Node. If it stays
the same, the API server's data is stale."""
LEASE_AS_OF = "lease-as-of"
"""A Ready Node's lease looks older or newer than the others, or an Unknown Node's lease looks fresh."""
LEASE_UNPROVEN = "lease-unproven"
"""A Node's status may come from a backup, and its lease does not look fresh. It comes with LEASE_AS_OF."""
LEADER_OLD = "leader-old"
"""A leader lease looks old, is dated in the future, or has no holder."""
LEADER_AS_OF = "leader-as-of"
"""Like LEADER_OLD, but the key contains the renewal time, so each renewal restarts the timer."""

KINDS = frozenset({API_AS_OF, LEASE_AS_OF, LEASE_UNPROVEN, LEADER_OLD, LEADER_AS_OF})

STALLED_AFTER = timedelta(seconds=30)
"""How long a leader lease that looks old must stay unchanged. A leader renews it every 2 s, and a standby
takes over after 15 s."""

_FirstSeen = Mapping[str, datetime]


def lease_symptoms(observation: ClusterObservation, restored: Container[str] = ()) -> Iterator[str]:
    """Yield a symptom for each lease that may have stopped.

    restored: the ids of the machines for which `is_renewed` is asked.
    """
    renewals = [node.lease_renewed for node in observation.nodes or () if node.lease_renewed]
    # Compare with the newest lease, capped at now so that one fast clock does not make all others look old.
    newest = min(max(renewals, default=observation.at), observation.at)
    # If most leases are in the future, it is wdrip's own clock that is wrong.
    present = max(median_low(renewals or [observation.at]), observation.at)
    for node in observation.nodes or ():
        renewed = node.lease_renewed
        is_odd = node.is_ready and renewed and max(newest - renewed, renewed - present) >= LEASE_FRESH
        # A lease that cannot be read has not changed.
        is_stale = renewed is not None and not has_fresh_lease(node, observation.at)
        is_unproven = is_stale and instance_of(node.name) in restored
        if is_unproven:
            yield f"{LEASE_UNPROVEN}/{node.name}"
        if is_odd or is_unproven or (node.ready is Health.UNKNOWN and is_alive(node, observation.at)):
            yield _key(LEASE_AS_OF, node.name, renewed)
    for name, renewed in (observation.leaders or {}).items():
        if renewed is None or abs(observation.at - renewed) >= LEASE_FRESH:
            yield f"{LEADER_OLD}/{name}"
            yield _key(LEADER_AS_OF, name, renewed)


def unchanged_since(first_seen: _FirstSeen) -> datetime | None:
    """Return when wdrip last saw any Node renew its lease. None if all is well: it is then not tracked."""
    return next((at for key, at in first_seen.items() if key.startswith(f"{API_AS_OF}/")), None)


def has_stopped(node: NodeState, first_seen: _FirstSeen) -> bool:
    """True if the Node's lease has stayed the same while other Nodes renewed theirs."""
    since = first_seen.get(_key(LEASE_AS_OF, node.name, node.lease_renewed))
    if since is None:
        return False
    last_renewal = unchanged_since(first_seen)
    return last_renewal is not None and last_renewal - since >= CONFIRM_AFTER


def is_renewed(node: NodeState, first_seen: _FirstSeen, at: datetime) -> bool:
    """True if the kubelet of a restored Node certainly runs: its lease is fresh, or has changed."""
    since = first_seen.get(f"{LEASE_UNPROVEN}/{node.name}", at)
    changed = first_seen.get(_key(LEASE_AS_OF, node.name, node.lease_renewed), since)
    return has_fresh_lease(node, at) or changed > since


def correct_renewal(node: NodeState, first_seen: _FirstSeen) -> NodeState:
    """Date the last renewal of the Node's lease no later than when wdrip first saw it.

    Otherwise a dead machine would look alive for as long as its clock was ahead.
    """
    seen = first_seen.get(_key(LEASE_AS_OF, node.name, node.lease_renewed))
    if seen is None or node.lease_renewed is None or node.lease_renewed <= seen:
        return node
    return node.model_copy(update={"lease_renewed": seen})


def mark_stopped(observation: ClusterObservation, first_seen: _FirstSeen) -> ClusterObservation:
    """Mark Ready Nodes whose lease has stopped as Unknown, as kube-controller-manager would.

    The Nodes that are not Ready get the result of `correct_renewal`.
    """
    if not observation.nodes or not any(key.startswith(LEASE_AS_OF) for key in first_seen):
        return observation
    unknown = {"ready": Health.UNKNOWN, "not_ready": "its kubelet no longer renews the Node's lease"}

    def mark(node: NodeState) -> NodeState:
        if node.is_ready and not has_stopped(node, first_seen):
            return node
        return correct_renewal(node.model_copy(update=unknown) if node.is_ready else node, first_seen)

    return observation.model_copy(update={"nodes": tuple(map(mark, observation.nodes))})


def stalls_at(name: str, observation: ClusterObservation, memory: Memory) -> datetime | None:
    """Return when the component counts as stalled if its leader lease is not renewed until then.

    Returns None if the lease is fresh or still being renewed, or the component runs without leader election.
    """
    renewed = (observation.leaders or {}).get(name)
    renewal_seen_at = memory.first_seen.get(_key(LEADER_AS_OF, name, renewed))
    if renewal_seen_at is None or name in memory.unelected:
        return None
    due = renewal_seen_at + STALLED_AFTER
    looks_old_since = memory.first_seen.get(f"{LEADER_OLD}/{name}", renewal_seen_at)
    if renewal_seen_at > looks_old_since and observation.at < due:
        # The lease has just been renewed. Only its leader's clock is wrong.
        return None
    return due


def find_stalled(observation: ClusterObservation, memory: Memory) -> tuple[str, ...]:
    """Return the components that have no active instance on any master."""
    times = {name: stalls_at(name, observation, memory) for name in LEADER_LEASES}
    return tuple(name for name, due in times.items() if due is not None and due <= observation.at)


def describe_stalled(observation: ClusterObservation, memory: Memory) -> str:
    """Say which components have no active instance; empty if all have one."""
    names = find_stalled(observation, memory)
    if not names:
        return ""
    renewals = [renewed for name in names if (renewed := (observation.leaders or {}).get(name))]
    since = f" since {max(renewals):%H:%M:%S} UTC" if renewals else ""
    return f"no instance of {' or '.join(names)} has held its leader lease{since}"


def find_unelected(
    memory: Memory, first_seen: _FirstSeen, observation: ClusterObservation
) -> tuple[str, ...]:
    """Return the components that run without leader election, except those whose lease is renewed again."""
    if observation.leaders is None:
        return memory.unelected

    def is_unelected(name: str) -> bool:
        """True if the lease is old because the component runs without leader election."""
        since = first_seen.get(f"{LEADER_OLD}/{name}")
        if since is None:
            return False
        # The step that restarts stalled components reports those that have leader election turned off.
        return name in memory.unelected or any(
            name in attempt.cause.unelected
            for attempt in memory.attempts
            if attempt.step is StepKind.RESTART_CONTROLLERS and attempt.finished > since
        )

    return tuple(filter(is_unelected, LEADER_LEASES))


def _key(kind: str, name: str, renewed: datetime | None) -> str:
    return f"{kind}/{name}@{renewed.timestamp() if renewed else ''}"
