"""Updating the memory from an observation: which symptoms exist since when, and which machines are known.

The values of the symptom constants are stored in the bucket, so they must not change.
"""

from collections.abc import Iterable, Iterator, Mapping, Sized
from datetime import datetime, timedelta
from hashlib import sha256
from types import MappingProxyType

from wdrip import names
from wdrip.models.observation.cluster import ClusterObservation, Discovery
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.consistency import last_comparison, update_comparisons
from wdrip.planning.facts import leases
from wdrip.planning.facts.known_machines import forget_locked_attempts, update_machines
from wdrip.planning.facts.local_data import update_local_data
from wdrip.planning.facts.network_check import update_network_check
from wdrip.planning.facts.overload import update_loads
from wdrip.planning.facts.pool_memory import update_pools
from wdrip.planning.facts.topology import (
    is_node_healthy,
    list_masters,
    members_without_machine,
    nodes_by_name,
    nodes_without_machine,
    runs_on,
)

API_DOWN = "api-away"
STOPPED = "stopped"
STOPPED_WITHOUT_NODE = "stopped-without-node"
UNREADY = "unready"
NODE_MISSING = "node-missing"
MEMBER_UNHEALTHY = "member-ill"
LEARNER = "learner"
MEMBER_WITHOUT_MACHINE = "member-without-machine"
NODE_WITHOUT_MACHINE = "node-without-machine"
GONE = "gone"
"""A machine that had a Node no longer exists, and wdrip did not delete it. Spot instances do not count."""
UNLISTED = "unlisted"
"""ECS no longer lists a machine of a deleted pool, and wdrip did not delete it."""
UNTAGGED = "untagged"
CRD_MISSING = "definition-missing"
API_UNLISTED = "api-unlisted"
"""The Endpoints of the Service `kubernetes` list another master's API server, but not this master's."""
JOINS_DAMAGED = "joins-damaged"
"""Objects that `kubeadm join` needs are damaged. The symptom makes the next observation check them again."""


_MAX_CLOCK_SKEW = timedelta(minutes=1)
"""A stored time that is further in the future than this came from a wrong clock."""


def symptom(kind: str, subject: str = "") -> str:
    """Return the key of a symptom in `Memory.first_seen`."""
    return f"{kind}/{subject}"


def since(memory: Memory, kind: str, subject: str = "") -> datetime | None:
    """Return since when the subject has had the symptom; None if the last observation did not show it."""
    return memory.first_seen.get(symptom(kind, subject))


def refresh_memory(
    memory: Memory,
    observation: ClusterObservation,
    pools: Mapping[str, PoolObservation] = MappingProxyType({}),
    setup_time: timedelta = timedelta(),
) -> Memory:
    """Return the memory updated with an observation. Call it before every decision.

    A symptom that the observation does not show is dropped, even if its source could not be read: when the
    API server returns, its Nodes need time to recover too. Entries dated in the future are dropped as well,
    since they came from a wrong clock and would block everything until then.

    pools: the observations of the pools that could be read, by name.
    setup_time: see `NodeSetup.extra_time`.
    """
    memory = _record_starts(_drop_future_entries(memory, observation.at), observation)
    machines = update_machines(memory, observation, setup_time)
    if (unlocked := forget_locked_attempts(memory, machines)) is not memory:
        memory, machines = unlocked, update_machines(unlocked, observation, setup_time)
    first_seen = _update_first_seen(memory, observation, machines)
    differing_ids, compared_at, comparison_failed = _update_last_comparison(memory, observation)
    return memory.at(observation.at).model_copy(
        update={
            "machines": machines,
            "local_data": update_local_data(memory, observation, machines),
            "survey": observation.survey or memory.survey,
            "masters_scaled_from": _update_scaled_from(memory, observation),
            "masters_reached": _update_masters_reached(memory, observation),
            "system_events": observation.system_events or memory.system_events,
            "first_seen": first_seen,
            "unelected": leases.find_unelected(memory, first_seen, observation),
            "last_members": observation.members or memory.last_members,
            "members_read": _members_read(memory, observation),
            "split": bool(observation.split) or (memory.split and not _is_one_cluster(observation)),
            "different_members": differing_ids,
            "data_compared": compared_at,
            "comparison_failed": comparison_failed,
            "comparisons": update_comparisons(memory, observation),
            "certificates": _update_certificates(memory, observation, machines),
            "loads": update_loads(memory, observation),
            "network_check": update_network_check(memory.network_check, observation),
            "addons": _update_addons(memory, observation),
            "pools": update_pools(memory, observation, pools),
        }
    )


def _update_last_comparison(
    memory: Memory, observation: ClusterObservation
) -> tuple[tuple[str, ...], datetime | None, bool]:
    """Return the etcd members whose data differs, when they were last compared, and whether that failed."""
    if observation.different_members is not None:
        return observation.different_members, observation.at, False
    differing_ids, compared_at = last_comparison(memory, observation.members or ())
    if observation.comparison_failed:
        return differing_ids, observation.at, True
    return differing_ids, compared_at, memory.comparison_failed


def _update_certificates(
    memory: Memory, observation: ClusterObservation, machines: Mapping[str, KnownMachine]
) -> dict[str, CertificateEnd]:
    """Return the latest known certificate expiry of each master that still exists."""
    return {
        machine: certificate
        for machine, certificate in {**memory.certificates, **observation.certificates}.items()
        if machine in machines and machines[machine].seen == observation.at
    }


def _update_addons(memory: Memory, observation: ClusterObservation) -> dict[str, bool]:
    """Return every add-on that the cluster has had, and whether it still exists."""
    if observation.addons is None:
        return memory.addons
    return {name: name in observation.addons for name in sorted({*memory.addons, *observation.addons})}


def _update_first_seen(
    memory: Memory,
    observation: ClusterObservation,
    machines: Mapping[str, KnownMachine],
) -> dict[str, datetime]:
    """Return each current symptom with the time at which it was first observed."""

    def with_times(keys: Iterable[str]) -> dict[str, datetime]:
        return {key: memory.first_seen.get(key, observation.at) for key in sorted(set(keys))}

    restored = {id_ for id_, known in machines.items() if known.lost_volumes or known.unseen_since_recovery}
    old_leases = list(leases.lease_symptoms(observation, restored))
    # This is a hash of all Node leases. Its first-seen time shows how long no lease has been renewed, which
    # reveals an API server with stale data.
    lease_digest = _lease_digest_symptom(observation)
    # Before looking for other symptoms, mark the Nodes that no longer renew their leases as not Ready.
    marked_observation = leases.mark_stopped(observation, with_times([*old_leases, *lease_digest]))
    current = [
        *old_leases,
        *_find_symptoms(
            marked_observation, frozenset(id_ for id_, known in machines.items() if known.joined)
        ),
        *_gone_symptoms(observation, machines),
    ]
    # The hash changes with every renewal, so remember it only while something may need healing.
    if current or _has_machine_without_node(observation):
        current += lease_digest
    return with_times(current)


def _update_scaled_from(memory: Memory, observation: ClusterObservation) -> int:
    """Return the MasterSet's `replicas` from before the running scale-down, or else its current value."""
    if observation.master_set is None:
        return memory.masters_scaled_from
    desired = observation.master_set.replicas
    masters = list_masters(observation)
    if len(masters) <= desired:
        return desired
    if memory.masters_scaled_from:
        return max(memory.masters_scaled_from, desired)
    # The earlier value is unknown, so estimate it from the serving masters. Subtract one, because a planned
    # replacement adds an extra master, which must not look like a scale-down.
    serving = sum(bool(master.is_backend and master.node and master.node.is_ready) for master in masters)
    return max(serving - 1, desired)


def _update_masters_reached(memory: Memory, observation: ClusterObservation) -> int:
    """Return the highest number of masters since the last scale-down, capped at the desired number.

    Up to this number, a new master replaces a lost one. Beyond it, a new master is a scale-up.
    """
    if observation.master_set is None:
        return memory.masters_reached
    desired = observation.master_set.replicas
    # After a recovery the stored number is 0. Assume the desired number, so missing masters count as lost.
    reached_before = memory.masters_reached or desired
    serving_now = len(observation.backends or ())
    return min(desired, max(reached_before, serving_now))


def _members_read(memory: Memory, observation: ClusterObservation) -> datetime | None:
    """Return when etcd's members were last read from the masters; None forces another read."""
    if observation.split:
        # Between reads, ready API servers count as proof of a healthy etcd, which would hide the split.
        return None
    return observation.at if observation.members and observation.members_read else memory.members_read


def _is_one_cluster(observation: ClusterObservation) -> bool:
    """True if every master responded and has a healthy etcd member, which rules out a split."""
    healthy = [member for member in observation.members or () if member.health is Health.HEALTHY]
    return bool(healthy) and all(
        machine.instance_id in observation.responding_masters
        and any(runs_on(member, machine) for member in healthy)
        for machine in observation.machines
        if machine.role == names.ROLE_MASTER
    )


def _drop_future_entries(memory: Memory, at: datetime) -> Memory:
    """Drop the entries that are dated in the future, as happens when the clock is set back."""
    latest = at + _MAX_CLOCK_SKEW
    memory = memory.forget(lambda attempt: attempt.finished > latest)
    if memory.masters_worked and memory.masters_worked > latest:
        memory = memory.model_copy(update={"masters_worked": None})
    changes: dict[str, Sized] = {
        "first_seen": {key: since for key, since in memory.first_seen.items() if since <= latest},
        "certificates": {
            key: certificate for key, certificate in memory.certificates.items() if certificate.read <= latest
        },
    }
    has_future_entries = any(len(retained) < len(getattr(memory, name)) for name, retained in changes.items())
    return memory.model_copy(update=changes) if has_future_entries else memory


def _record_starts(memory: Memory, observation: ClusterObservation) -> Memory:
    """Record a successful start for each machine that is running although its last start failed.

    Otherwise those failures would count against the machine when it stops again.
    """
    running = {machine.instance_id for machine in observation.machines if machine.status == "Running"}
    last_starts = {one.subject: one for one in memory.attempts if one.step is StepKind.START_MACHINE}
    for subject, last in last_starts.items():
        if last.outcome is Outcome.FAILED and subject in running:
            at = max(observation.at, last.finished)
            start = Attempt(subject=subject, step=last.step, started=at, finished=at, outcome=Outcome.DONE)
            memory = memory.record(start)
    return memory


def _gone_symptoms(
    observation: ClusterObservation,
    machines: Mapping[str, KnownMachine],
) -> Iterator[str]:
    """Yield the symptoms of the machines that have vanished, although wdrip did not remove them."""
    existing = {machine.instance_id for machine in observation.machines}
    deleted_pools = {pool.name for pool in observation.node_pools or () if pool.deleting}
    for instance, known in machines.items():
        if instance in existing or known.steps.removed:
            continue
        if known.joined and not known.spot:
            yield symptom(GONE, instance)
        if known.node_pool in deleted_pools:
            yield symptom(UNLISTED, instance)


def _find_symptoms(observation: ClusterObservation, joined: frozenset[str]) -> Iterator[str]:
    if observation.api is not Health.HEALTHY:
        yield symptom(API_DOWN)
    if observation.join_problem:
        yield symptom(JOINS_DAMAGED)
    yield from _machine_symptoms(observation, joined)
    yield from _member_symptoms(observation)
    yield from _api_server_symptoms(observation)
    for node in nodes_without_machine(observation):
        yield symptom(NODE_WITHOUT_MACHINE, node.name)
    for crd in observation.crds or ():
        if not crd.uid:
            yield symptom(CRD_MISSING, crd.name)


def _has_machine_without_node(observation: ClusterObservation) -> bool:
    """True if a running machine has no Node: it is joining, or the API server's data is stale."""
    nodes = nodes_by_name(observation)
    running = (machine for machine in observation.machines if machine.status == "Running")
    return observation.nodes is not None and any(machine.node_name not in nodes for machine in running)


def _lease_digest_symptom(observation: ClusterObservation) -> list[str]:
    """Return a digest of all Node leases as a symptom. An unchanged digest means that API data is stale."""
    renewed = [f"{node.name} {node.lease_renewed}" for node in observation.nodes or () if node.lease_renewed]
    digest = sha256("; ".join(sorted(renewed)).encode()).hexdigest()[:16]
    return [symptom(leases.API_AS_OF, digest)] if renewed else []


def _machine_symptoms(observation: ClusterObservation, joined: frozenset[str]) -> Iterator[str]:
    nodes = nodes_by_name(observation)
    for machine in observation.machines:
        if machine.discovery is Discovery.BY_ID:
            yield symptom(UNTAGGED, machine.instance_id)
        node = nodes.get(machine.node_name)
        if machine.status == "Stopped":
            yield symptom(STOPPED, machine.instance_id)
            if node is None and observation.nodes is not None:
                yield symptom(STOPPED_WITHOUT_NODE, machine.instance_id)
        elif machine.status == "Running" and observation.nodes is not None:
            if node is not None and not is_node_healthy(node, observation.at):
                yield symptom(UNREADY, machine.instance_id)
            if node is None and machine.instance_id in joined:
                yield symptom(NODE_MISSING, machine.instance_id)


def _api_server_symptoms(observation: ClusterObservation) -> Iterator[str]:
    """Flag the masters missing from the API server's endpoints, provided that some master is listed."""
    listed = observation.api_servers or ()
    masters = [machine for machine in observation.machines if machine.role == names.ROLE_MASTER]
    if any(machine.private_ip in listed for machine in masters):
        for machine in masters:
            if machine.private_ip not in listed:
                yield symptom(API_UNLISTED, machine.instance_id)


def _member_symptoms(observation: ClusterObservation) -> Iterator[str]:
    for member in members_without_machine(observation):
        yield symptom(MEMBER_WITHOUT_MACHINE, member.id)
    for machine in observation.machines:
        if machine.role != names.ROLE_MASTER:
            continue
        for member in observation.members or ():
            if not runs_on(member, machine):
                continue
            if member.learner:
                yield symptom(LEARNER, member.id)
            elif member.health is not Health.HEALTHY:
                yield symptom(MEMBER_UNHEALTHY, machine.instance_id)
