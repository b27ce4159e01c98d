"""Circuit breakers: when many machines show a symptom at once, the cause is probably not in the machines."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation, NodeState
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.known_machines import was_removed_by_wdrip
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.topology import instance_of, members_without_machine, nodes_without_machine

TRIP_THRESHOLD = 0.4
"""If more than this share of a pool fails, no destructive step runs. Cluster API has no default limit."""

ZONE_TRIP_THRESHOLD = 0.55
"""If more than this share of a zone fails while most other workers are healthy, the zone counts as disrupted.
The value is that of kube-controller-manager's `--unhealthy-zone-threshold`."""


CONFIRM_GONE_AFTER = timedelta(minutes=10)
"""How long many machines must be missing before they count as gone. A fault of ECS is usually over by then.
"""

REPLACEMENTS_PER_HOUR = 3
"""Machines of a group that may be replaced per hour, or a tenth of the group if that is more."""


def is_tripped(affected: int, size: int, share: float = TRIP_THRESHOLD) -> bool:
    """True if more than `share` of the machines are affected. A single failure never trips the breaker.

    Otherwise a pool with only one machine would never be healed.
    """
    return affected > 1 and affected > share * size


def find_affected(
    memory: Memory, instance_ids: Sequence[str], kinds: Collection[str], at: datetime
) -> tuple[str, ...]:
    """Return the machines that show one of the symptoms, or were restarted since the symptoms began.

    Counting the restarted ones keeps the circuit breaker tripped while some of many are being healed.
    """
    first_symptom_at: dict[str, datetime] = {}
    for instance in instance_ids:
        onsets = (symptoms.since(memory, kind, instance) for kind in kinds)
        if earliest := min(filter(None, onsets), default=None):
            first_symptom_at[instance] = earliest
    if not first_symptom_at:
        return ()
    restarts_since = max(min(first_symptom_at.values()), at - RECENT)
    return tuple(
        instance
        for instance in instance_ids
        if instance in first_symptom_at
        or memory.tried(instance, (StepKind.RESTART_SERVICES,), restarts_since)
    )


def may_have_lost_node(node: NodeState | None, at: datetime) -> bool:
    """True if a machine has no Node, or one so new that a recent restart may have registered it again.

    A machine with an older Node was restarted for another reason, and does not count as having lost it.
    """
    # The time is doubled because the API server's clock sets `created`, and may be behind.
    return node is None or node.created is None or node.created > at - 2 * RECENT


class GoneMachine(NamedTuple):
    """A machine that had a Node or was a voting etcd member, and no longer exists."""

    pool: str
    """Empty for a master."""
    since: datetime
    zone: str = ""
    """Empty when it is not known."""


def find_gone(observation: ClusterObservation, memory: Memory) -> dict[str, GoneMachine]:
    """Return the machines that disappeared within CONFIRM_GONE_AFTER without wdrip deleting them.

    Such a machine is known from the memory, or else from the Node or the etcd member that it left behind.
    """
    gone: dict[str, GoneMachine] = {}
    for instance, known in memory.machines.items():
        since = symptoms.since(memory, symptoms.GONE, instance)
        if since is not None:
            gone[instance] = GoneMachine(known.node_pool, since, known.zone_id)
    for instance, machine in _find_gone_by_node(observation, memory):
        gone.setdefault(instance, machine)
    for instance, machine in _find_gone_by_member(observation, memory):
        gone.setdefault(instance, machine)
    recent = observation.at - CONFIRM_GONE_AFTER
    return {instance: machine for instance, machine in gone.items() if machine.since > recent}


def _find_gone_by_node(observation: ClusterObservation, memory: Memory) -> Iterator[tuple[str, GoneMachine]]:
    """Yield the machines that left a Node behind and that wdrip did not delete, with their instance ids.

    Spot instances never count. ECS may have reclaimed them while wdrip was down and missed the notice.
    """
    spot_pools = {pool.name for pool in observation.node_pools or () if pool.spec.infra.spot is not None}
    for node in nodes_without_machine(observation):
        instance = instance_of(node.name)
        remembered = memory.machines.get(instance)
        is_spot = remembered.spot if remembered else node.node_pool in spot_pools
        if is_spot:
            continue
        since = symptoms.since(memory, symptoms.NODE_WITHOUT_MACHINE, node.name)
        if since is not None and not was_removed_by_wdrip(memory, instance):
            yield instance, GoneMachine(node.node_pool, since)


def _find_gone_by_member(
    observation: ClusterObservation, memory: Memory
) -> Iterator[tuple[str, GoneMachine]]:
    """Yield the masters that left a voting etcd member behind and that wdrip did not delete, with ids."""
    for member in members_without_machine(observation):
        instance = instance_of(member.name) or member.id
        since = symptoms.since(memory, symptoms.MEMBER_WITHOUT_MACHINE, member.id)
        if since is not None and not member.learner and not was_removed_by_wdrip(memory, instance):
            yield instance, GoneMachine(pool="", since=since)


def disrupted_zones(
    observation: ClusterObservation, memory: Memory, gone: Mapping[str, GoneMachine]
) -> dict[str, str]:
    """Return a message for each zone that is probably disrupted.

    A zone is disrupted if most of its workers have failed, while those in the other zones mostly work.
    gone: the machines that have recently disappeared, by instance id.
    """
    zone_of = {
        machine.instance_id: machine.zone_id
        for machine in observation.machines
        if machine.node_pool and not memory.machine(machine.instance_id).held and not machine.is_reclaimed
    }
    zone_of |= {instance: machine.zone for instance, machine in gone.items() if machine.pool}

    def count_lost(instance_ids: Sequence[str]) -> int:
        """Count those of the machines that are not Ready, are stopped or have disappeared."""
        kinds = (symptoms.UNREADY, symptoms.STOPPED)
        affected = find_affected(memory, instance_ids, kinds, observation.at)
        return len({*affected, *(gone.keys() & set(instance_ids))})

    disrupted = {}
    for zone in sorted(set(zone_of.values()) - {""}):
        inside = [instance for instance in zone_of if zone_of[instance] == zone]
        affected = count_lost(inside)
        if not is_tripped(affected, len(inside), ZONE_TRIP_THRESHOLD):
            continue
        others = [instance for instance in zone_of if zone_of[instance] != zone]
        if others and not is_tripped(count_lost(others), len(others)):
            disrupted[zone] = (
                f"{affected} of {len(inside)} workers of zone {zone} failed or disappeared at once, and most "
                "others are healthy: the zone is probably disrupted"
            )
    return disrupted


def circuit_breaker_for_gone(
    gone: Mapping[str, GoneMachine], observation: ClusterObservation, disrupted: Mapping[str, str], pool: str
) -> Wait | None:
    """Return a wait if too many machines of the pool, of a zone, or of all pools have just disappeared.

    The wait delays removing their etcd members, deleting their Nodes and launching replacements.
    disrupted: a message for each zone in which most workers have failed.
    pool: empty for the masters.
    """
    gone_in_pool = [machine for machine in gone.values() if machine.pool == pool]
    if not gone_in_pool:
        return None
    if not pool:
        return _wait_if_many_gone(
            gone, observation, "the masters", "members and Nodes", lambda name: not name
        )
    for machine in gone_in_pool:
        if machine.zone in disrupted:
            return _tripped_wait(disrupted[machine.zone], "Nodes", machine.since)
    if wait := _wait_if_many_gone(gone, observation, f"pool {pool}", "Nodes", lambda name: name == pool):
        return wait
    return _wait_if_many_gone(gone, observation, "all pools", "Nodes", lambda name: name != "")


def _wait_if_many_gone(
    gone: Mapping[str, GoneMachine],
    observation: ClusterObservation,
    group: str,
    kept_objects: str,
    includes_pool: Callable[[str], bool],
) -> Wait | None:
    """Return a wait if too many machines of a group have disappeared. Call it only if at least one has.

    group, kept_objects: how the message names the group, and the objects that are not deleted yet.
    includes_pool: tells from the name of a machine's pool whether the machine belongs to the group.
    """
    loss_times = [machine.since for machine in gone.values() if includes_pool(machine.pool)]
    first_loss = min(loss_times)
    # Do not count replacements: they would lower the share of missing machines.
    existing = [
        machine
        for machine in observation.machines
        if includes_pool(machine.node_pool) and machine.created < first_loss
    ]
    size = len(existing) + len(loss_times)
    if not is_tripped(len(loss_times), size):
        return None
    why = (
        f"{len(loss_times)} of {size} machines of {group} disappeared at once, more than {TRIP_THRESHOLD:.0%}"
    )
    return _tripped_wait(why, kept_objects, first_loss)


def _tripped_wait(why: str, what: str, since: datetime) -> Wait:
    until = since + CONFIRM_GONE_AFTER
    return Wait(
        message=f"{why}; wdrip does not remove their {what} or replace them until {until:%H:%M:%S} UTC",
        until=until,
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def wait_to_confirm_gone(gone: Mapping[str, GoneMachine], at: datetime, pool: str) -> Wait | None:
    """Return a wait if machines of the pool have only just disappeared: the ECS list may lag."""
    just_gone = {
        instance: machine.since
        for instance, machine in gone.items()
        if machine.pool == pool and at - machine.since < CONFIRM_AFTER
    }
    if not just_gone:
        return None
    until = max(just_gone.values()) + CONFIRM_AFTER
    return Wait(message=f"ECS no longer lists {', '.join(sorted(just_gone)[:3])}", until=until)


def throttled_until(
    memory: Memory, group: str, size: int, besides: Collection[str], at: datetime
) -> datetime | None:
    """Return when the next machine of the group may be replaced; None means now.

    besides: machines whose steps do not count, such as the one to replace.
    """
    replaced_at: dict[str, datetime] = {}
    for attempt in memory.attempts:
        is_replacement = attempt.group == group and attempt.step.traits.replaces and attempt.subject
        if is_replacement and attempt.finished > at - RECENT and attempt.subject not in besides:
            replaced_at[attempt.subject] = attempt.finished
    allowed = max(REPLACEMENTS_PER_HOUR, size // 10)
    if len(replaced_at) < allowed:
        return None
    latest = sorted(replaced_at.values())[-allowed:]
    # The count falls below the limit when the oldest of these replacements is no longer recent.
    return latest[0] + RECENT
