"""One observation of a cluster, from every source that answers."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from logging import getLogger
from typing import NamedTuple

from activities.api.session import cluster_api
from activities.machine.etcd_members import MasterReports, Membership, compare_members, query_masters
from activities.machine.lookup import listed_machines, look_up
from activities.observation.pools import outlooks
from activities.observation.workload import ApiView, read_api
from activities.support import clock
from activities.support.clients import Clients
from activities.support.load_balancer import find_incomplete_update, get_backends
from activities.support.parallel import run_both, run_parallel
from wdrip.clients.errors import EtcdCheckError, ThrottledError, UnreadableError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.ros import Stack
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.infrastructure.template import parse_stack_outputs
from wdrip.models.api.resources import MASTER_SET_CRD
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, MachineState, Observed
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.certificates import certificates_to_read
from wdrip.planning.etcd.consistency import needs_comparison
from wdrip.planning.healing.etcd_health import confirmed_members, must_query_masters
from wdrip.planning.machine_inventory import MachineInventory
from wdrip.planning.pools.scale import failed_removals

API_TRIES = 3
"""New connections to the API server before it counts as down: one unhealthy master of three behind the load
balancer fails every third, and waits for Nodes would start over each time."""

_log = getLogger(__name__)


class ApiObservation(NamedTuple):
    """What a query of the API server has shown."""

    health: Health
    view: ApiView | None = None
    """None unless it is healthy."""
    failure: str = ""
    """Why its health is unknown."""
    etcd_fails: bool = False
    """It answers, and reports that its check of etcd fails."""


def observe(clients: Clients, record: ClusterRecord, memory: Memory) -> Observed:
    """Observe everything; what cannot be read is None or unknown, never empty.

    Raises TemporaryError only when ECS does not list the machines: without them nothing can be judged.
    """
    ecs = clients.ecs(record.provider)
    listed = listed_machines(ecs, record)
    stack = _stack(clients, record)
    sightings = MachineInventory(
        at=clock.now(), record=record, memory=memory, listed=listed, nodes=None, members=None
    )
    looked_up = look_up(ecs, record, sightings.unlisted_ids())
    machines = sightings.machines(looked_up)
    unread = certificates_to_read(memory, machines, clock.now())
    also = [each.instance_id for each in machines] if memory.split else unread
    hear = partial(query_masters, ecs, machines, also, memory.joined)
    if must_query_masters(memory, clock.now()):
        # Each may wait for an answer that never comes.
        ((api, view, failure, _), at), heard = run_both(lambda: _api(clients, record, machines, memory), hear)
        confirmed = None
    else:
        (api, view, failure, _), at = _api(clients, record, machines, memory)
        confirmed = _confirmed(memory, at, machines, view) if view else None
        heard = (
            MasterReports(confirmed) if confirmed else hear(at_once=_misses_backend(view, stack, machines))
        )
    # Nodes and members may name machines that no other source knows.
    asked = frozenset(sightings.unlisted_ids())
    nodes = view.nodes if view else None
    sightings = replace(sightings, at=at, nodes=nodes, members=heard.members)
    more = [each for each in sightings.unlisted_ids() if each not in asked]
    looked_up = looked_up.merge(look_up(ecs, record, more))
    etcd = Membership(heard.members or (), tuple(machines))
    compare = needs_comparison(memory, etcd.members, at)
    different = compare_members(ecs, etcd) if compare else None
    observation = ClusterObservation(
        # Not the time when the masters answered: the Nodes' leases are judged by it.
        at=at,
        api=api,
        api_failure=failure,
        machines=sightings.machines(looked_up),
        nodes=nodes,
        members=heard.members,
        members_read=confirmed is None,
        different_members=different,
        comparison_failed=compare and different is None,
        certificates=dict(heard.certificates),
        responding_masters=heard.machines,
        disagreement=heard.disagreement,
        split=heard.split,
        commands_refused=heard.refused,
        lookup_failure="; ".join(sorted(set(looked_up.failed.values())))[:300],
        master_set=view.master_set if view else None,
        node_pools=view.node_pools if view else None,
        crds=view.crds if view else None,
        addons=view.addons if view else None,
        leaders=dict(view.leaders) if view and view.leaders is not None else None,
        api_servers=view.api_servers if view else None,
        join_problem=view.join_problem if view else "",
        unreadable=dict(view.unreadable) if view else {},
        backends=get_backends(stack) if stack else None,
        stack_failed=find_incomplete_update(stack) if stack else "",
    )
    return Observed(
        objects=view.objects if view else None,
        terminating_pools=view.terminating_pools if view else (),
        observation=observation,
        pools=outlooks(ecs, record, memory, observation, view) if view and nodes is not None else {},
        vswitch_ids=parse_stack_outputs(stack.stack_id, stack.outputs).vswitch_ids if stack else {},
    )


def _misses_backend(view: ApiView | None, stack: Stack | None, machines: Sequence[MachineState]) -> bool:
    """True if the API server of a master behind the load balancer has left the Service `kubernetes`."""
    listed, behind = view.api_servers if view else None, get_backends(stack) if stack else None
    if not listed or not behind:
        return False
    return any(machine.instance_id in behind and machine.private_ip not in listed for machine in machines)


def _confirmed(
    memory: Memory, at: datetime, machines: Sequence[MachineState], view: ApiView
) -> tuple[EtcdMember, ...] | None:
    nodes = view.nodes or ()
    return confirmed_members(memory, at, machines, nodes, view.master_set, view.ready_api_servers)


def _api(
    clients: Clients, record: ClusterRecord, machines: Sequence[MachineState], memory: Memory
) -> tuple[ApiObservation, datetime]:
    # Like etcd's members: each hour, and whenever anything is wrong.
    check_joins = bool(memory.first_seen) or must_query_masters(memory, clock.now())
    return observe_api(
        clients, record, machines, failed_removals(memory), check_joins=check_joins
    ), clock.now()


def _stack(clients: Clients, record: ClusterRecord) -> Stack | None:
    try:
        stack = clients.ros(record.provider).stack(record.stack_id)
    except WdripError:
        return None
    return None if stack is None or stack.deleted or not stack.outputs else stack


def observe_api(
    clients: Clients,
    record: ClusterRecord,
    machines: Sequence[MachineState] | None = None,
    stuck: Collection[str] = (),
    *,
    check_joins: bool = False,
) -> ApiObservation:
    """The API server's health, and what it returned. For the last three arguments, see `read_api`."""

    def read(api: ClusterApi) -> ApiView:
        return read_api(api, record.uid, machines, stuck, check_joins=check_joins)

    attempt = partial(_try_api, clients, record, read)
    found = [attempt()]
    if found[0].health is not Health.HEALTHY:
        # A server that hangs uses the whole timeout at each try.
        found += run_parallel([attempt] * (API_TRIES - 1), API_TRIES)
    if all(look.health is Health.UNHEALTHY for look in found) and any(look.etcd_fails for look in found):
        found.append(attempt(slow=True))
    # One server may refuse what the others accept, e.g. because its clock is wrong.
    return min(found, key=lambda look: (look.health is not Health.HEALTHY, look.health is Health.UNHEALTHY))


def _try_api(
    clients: Clients, record: ClusterRecord, read: Callable[[ClusterApi], ApiView], *, slow: bool = False
) -> ApiObservation:
    """One try, over a separate connection.

    slow: test etcd by an ordinary read. The server's own check allows it only two seconds, and restarting
    the masters of an overloaded etcd would make things worse.
    """
    try:
        with cluster_api(clients, record) as api:
            if slow:
                api.crd(MASTER_SET_CRD)
            else:
                api.check_health()
            return ApiObservation(Health.HEALTHY, read(api))
    except (PermanentError, UnreadableError, ThrottledError) as error:
        # It answers, but rejects the request, or the secrets are gone: that says nothing about its health.
        return ApiObservation(Health.UNKNOWN, failure=str(error))
    except TemporaryError as error:
        return ApiObservation(Health.UNHEALTHY, etcd_fails=isinstance(error, EtcdCheckError))
    except (ValueError, TypeError, LookupError, AttributeError):
        _log.exception("what the API server of %s answers cannot be understood", record.name)
        return ApiObservation(Health.UNKNOWN, failure="its answer is not understood; see the worker's log")
