"""Brakes: when many machines show a symptom at once, the cause is probably not the machines themselves."""

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER
from wdrip.planning.healing.retries import RECENT
from wdrip.planning.topology import instance_of, members_without_machine, nodes_without_machine

TRIP_THRESHOLD = 0.4
"""Above this share of a pool, nothing destructive is done. Cluster API has no such limit by default."""

ZONE_BRAKE = 0.55
"""Above this share of a zone while most other workers are healthy, the zone is disrupted, as by
`--unhealthy-zone-threshold` of Kubernetes' controller manager."""

BRAKED = "Brake"
"""Condition of a step that waits because a brake is on."""

BELIEVED_AFTER = timedelta(minutes=10)
"""How long many machines must be gone before that is believed: a fault of the source is mostly over then."""

FEWEST_REPLACEMENTS = 3
"""Machines of a group that may be replaced in an hour; a tenth of the group if that is more."""


def is_tripped(ill: int, size: int, share: float = TRIP_THRESHOLD) -> bool:
    """Whether the brake is on. Never for one machine alone: a pool of one could not be healed."""
    return ill > 1 and ill > share * size


def find_affected(
    memory: Memory, instance_ids: Sequence[str], kinds: Collection[str], at: datetime
) -> tuple[str, ...]:
    """The machines that show one of the symptoms, and those whose services were restarted recently, since the
    first of them did: healing some of many must not make the rest look like few."""
    began = {
        instance: min(since)
        for instance in instance_ids
        if (since := [seen for kind in kinds if (seen := symptoms.since(memory, kind, instance)) is not None])
    }
    first = min(began.values(), default=None)
    if first is None:
        return ()
    return tuple(
        each
        for each in instance_ids
        if each in began or memory.tried(each, (StepKind.RESTART_SERVICES,), max(first, at - RECENT))
    )


class Gone(NamedTuple):
    """A machine that had a Node or a vote and no longer exists."""

    pool: str
    """Empty for a master."""
    since: datetime
    zone: str = ""
    """Empty when it is not known."""


def gone(observation: ClusterObservation, memory: Memory) -> dict[str, Gone]:
    """The machines that disappeared within `BELIEVED_AFTER` and were not deleted by wdrip, by instance id."""
    found: dict[str, Gone] = {}
    for instance, known in memory.machines.items():
        since = symptoms.since(memory, symptoms.GONE, instance)
        if since is not None:
            found[instance] = Gone(known.node_pool, since, known.zone_id)
    for node in nodes_without_machine(observation):
        # A machine that disappeared before this memory began is known from its Node.
        instance = instance_of(node.name)
        since = symptoms.since(memory, symptoms.NODE_WITHOUT_MACHINE, node.name)
        if since is not None and instance not in found and not symptoms.removed_by_us(memory, instance):
            found[instance] = Gone(node.node_pool, since)
    for member in members_without_machine(observation):
        instance = instance_of(member.name) or member.id
        since = symptoms.since(memory, symptoms.MEMBER_WITHOUT_MACHINE, member.id)
        if since is not None and not member.learner and not symptoms.removed_by_us(memory, instance):
            found.setdefault(instance, Gone("", since))
    recent = observation.at - BELIEVED_AFTER
    return {instance: each for instance, each in found.items() if each.since > recent}


def disrupted_zones(
    observation: ClusterObservation, memory: Memory, found: Mapping[str, Gone]
) -> dict[str, str]:
    """Why a zone, and not its machines, is probably at fault, by zone. found: see `gone`."""
    zones = {each.instance_id: each.zone_id for each in observation.machines if each.node_pool}
    zones |= {instance: each.zone for instance, each in found.items() if each.pool}

    def lost(instance_ids: Sequence[str]) -> int:
        kinds = (symptoms.UNREADY, symptoms.STOPPED)
        ill = find_affected(memory, instance_ids, kinds, observation.at)
        return len({*ill, *(found.keys() & set(instance_ids))})

    disrupted = {}
    for zone in sorted(set(zones.values()) - {""}):
        inside = [each for each in zones if zones[each] == zone]
        ill = lost(inside)
        if not is_tripped(ill, len(inside), ZONE_BRAKE):
            continue
        others = [each for each in zones if zones[each] != zone]
        if others and not is_tripped(lost(others), len(others)):
            disrupted[zone] = (
                f"{ill} of {len(inside)} workers of zone {zone} failed or disappeared at once, and most "
                "others are healthy: the zone is probably disrupted"
            )
    return disrupted


def circuit_breaker_for_gone(
    found: Mapping[str, Gone], observation: ClusterObservation, disrupted: Mapping[str, str], pool: str
) -> Wait | None:
    """The wait while too many machines of the pool, of a zone, or of all pools, have just disappeared at
    once; else None.

    disrupted: see `disrupted_zones`. pool: empty for the masters. Removing their members, deleting their
    Nodes and launching replacements wait until it ends.
    """
    own = [each for each in found.values() if each.pool == pool]
    if not own:
        return None
    for each in own:
        if pool and each.zone in disrupted:
            return _kept(disrupted[each.zone], "Nodes", each.since)
    scopes: list[tuple[str, Callable[[str], bool]]] = [
        (f"pool {pool}" if pool else "the masters", lambda group: group == pool)
    ]
    if pool:
        scopes.append(("all pools", bool))
    for scope, counts in scopes:
        since = [each.since for each in found.values() if counts(each.pool)]
        first = min(since)
        # Replacements count as well, so that the missing machines do not look like few of many.
        there = [each for each in observation.machines if counts(each.node_pool) and each.created < first]
        size = len(there) + len(since)
        if is_tripped(len(since), size):
            why = f"{len(since)} of {size} machines of {scope} disappeared at once, more than {TRIP_THRESHOLD:.0%}"
            return _kept(why, "Nodes" if pool else "members and Nodes", first)
    return None


def _kept(why: str, what: str, since: datetime) -> Wait:
    until = since + BELIEVED_AFTER
    return Wait(
        message=f"{why}; their {what} are kept, and they are not replaced, until {until:%H:%M:%S} UTC",
        until=until,
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def wait_to_confirm_gone(found: Mapping[str, Gone], at: datetime, pool: str) -> Wait | None:
    """The wait for a second look at machines of the pool that are missing since this look; None when none
    are."""
    just = {
        instance: each.since
        for instance, each in found.items()
        if each.pool == pool and at - each.since < CONFIRM_AFTER
    }
    if not just:
        return None
    until = max(just.values()) + CONFIRM_AFTER
    return Wait(message=f"{', '.join(sorted(just)[:3])} is no longer listed", until=until)


def throttled_until(memory: Memory, group: str, size: int, besides: str, at: datetime) -> datetime | None:
    """When the next machine of the group may be replaced; None: now.

    besides: the machine to replace, whose own earlier steps do not count against it.
    """
    newest: dict[str, datetime] = {}
    for each in memory.attempts:
        if each.group == group and each.step.traits.replaces and each.subject and each.finished > at - RECENT:
            newest[each.subject] = each.finished
    newest.pop(besides, None)
    allowed = max(FEWEST_REPLACEMENTS, size // 10)
    if len(newest) < allowed:
        return None
    return sorted(newest.values())[-allowed] + RECENT
