"""Observing a cluster through every source that responds."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from logging import getLogger
from typing import NamedTuple

from activities.api.session import cluster_api, report_pods
from activities.machine.etcd_members import MasterReports, Membership, compare_members, query_masters
from activities.machine.lookup import list_by_tags, look_up
from activities.observation.cache import WorkloadCache
from activities.observation.dependents import observe_dependents
from activities.observation.load import check_loads
from activities.observation.mounts import Mounts, with_mounts
from activities.observation.network_check import with_network_check
from activities.observation.node_data import with_held_data, with_node_data
from activities.observation.pool_volumes import with_pool_volumes
from activities.observation.pools import observe_pools
from activities.observation.prices import with_prices
from activities.observation.workload import ApiView, read_api
from activities.store.secrets import read_session_bundle
from activities.support import clock
from activities.support.clients import Clients
from activities.support.load_balancer import find_incomplete_update, get_backends
from activities.support.parallel import run_both, run_parallel
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import EtcdCheckError, ThrottledError, UnreadableError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.stream import Connect
from wdrip.clients.ros import Stack
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.infrastructure.template import parse_stack_outputs
from wdrip.models.api.resources import MASTER_SET_CRD
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, MachineState, MasterSetState, Observed
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.system_events import SystemEvents
from wdrip.planning.etcd.consistency import needs_comparison
from wdrip.planning.facts.etcd_health import confirmed_members, has_joining_master, must_query_masters
from wdrip.planning.facts.load_checks import EtcdQueries, confirm_only_member, plan_etcd_queries
from wdrip.planning.facts.machine_inventory import MachineInventory
from wdrip.planning.facts.system_events import must_read_events
from wdrip.planning.facts.topology import with_retired
from wdrip.planning.masters.certificates import certificates_to_read
from wdrip.planning.pools.backoff import find_failed_removals

API_TRIES = 3
"""How many new connections must fail before the API server counts as down. With one unhealthy master of three
behind the load balancer, every third connection fails, and that would restart the timers of the Nodes."""

SLOW_AFTER = timedelta(seconds=2)
"""An API server that needs this long for its health check may be overloaded."""

_log = getLogger(__name__)

MAX_EVENTS = 200
"""How many of ECS's system events the memory retains, the earliest first."""


class ApiObservation(NamedTuple):
    """The result of querying the API server."""

    health: Health
    view: ApiView | None = None
    """None unless it is healthy."""
    failure: str = ""
    """Why its health is unknown."""
    etcd_fails: bool = False
    """True if it responds, and reports that its etcd check fails."""
    is_slow: bool = False
    """True if it is healthy, but has answered late or not at the first try."""


def observe(clients: Clients, record: ClusterRecord, memory: Memory) -> Observed:
    """Gather the facts for a decision. Whatever cannot be read is None or unknown, never empty.

    Raises TemporaryError only if ECS does not list the machines: nothing can be decided without them.
    """
    mounts = Mounts(memory)
    with report_pods(mounts.note_listed):
        observed = _observe(clients, record, memory, mounts)
    return with_prices(clients, record, memory, with_mounts(clients, record, memory, observed, mounts))


def _observe(clients: Clients, record: ClusterRecord, memory: Memory, mounts: Mounts) -> Observed:
    ecs = clients.ecs(record.provider)
    listed = list_by_tags(ecs, record)
    stack = _read_stack(clients, record)
    inventory = MachineInventory(
        at=clock.now(), record=record, memory=memory, listed=listed.found, nodes=None, members=None
    )
    # The inventory already has the listed machines. Look up the other known ones, which may have lost tags.
    looked_up = replace(listed, found=()).merge(look_up(ecs, record, inventory.unlisted_ids()))
    machines = inventory.machines(looked_up)
    overload = plan_etcd_queries(memory, record, machines, clock.now())
    answer, at, etcd, members_read = _observe_api_and_etcd(clients, record, memory, machines, stack, overload)
    api, view = answer.health, answer.view
    is_slow = answer.is_slow or (api is Health.HEALTHY and etcd.members is None)
    if api is Health.HEALTHY and (confirmed := confirm_only_member(memory, machines, etcd.members, at)):
        members_read = members_read and etcd.members is not None
        etcd = replace(etcd, members=confirmed)
    mounts.note_cached(view.pods if view else ())
    # Nodes and etcd members may name machines that no other source knows, so look those up too.
    asked_ids = looked_up.foreign.union(inventory.unlisted_ids())
    nodes = view.nodes if view else None
    inventory = replace(inventory, at=at, nodes=nodes, members=etcd.members)
    new_ids = [instance_id for instance_id in inventory.unlisted_ids() if instance_id not in asked_ids]
    looked_up = looked_up.merge(look_up(ecs, record, new_ids))
    membership = Membership(etcd.members or (), tuple(machines))
    must_compare = needs_comparison(memory, membership.members, at) and not overload.overloaded
    different = compare_members(ecs, membership) if must_compare else None
    observation = ClusterObservation(
        # When the API server responded, not the masters: the age of the Node leases is measured from it.
        at=at,
        api=api,
        api_failure=answer.failure,
        machines=inventory.machines(looked_up),
        nodes=nodes,
        members=etcd.members,
        members_read=members_read,
        different_members=different,
        comparison_failed=must_compare and different is None,
        certificates=dict(etcd.certificates),
        responding_masters=etcd.machines,
        load_checks=check_loads(ecs, memory, machines, at, is_slow=is_slow, etcd=overload),
        disagreement=etcd.disagreement,
        split=etcd.split,
        commands_refused=etcd.refused,
        lookup_failure="; ".join(sorted(set(looked_up.failed.values())))[:300],
        master_set=_with_accepted_replicas(view.master_set, memory, machines) if view else None,
        node_pools=view.node_pools if view else None,
        crds=view.crds if view else None,
        addons=view.addons if view else None,
        unenforced_policies=view.unenforced_policies if view else (),
        failing_firewall=view.failing_firewall if view else "",
        leaders=dict(view.leaders) if view and view.leaders is not None else None,
        api_servers=view.api_servers if view else None,
        join_problem=view.join_problem if view else "",
        unreadable=dict(view.unreadable) if view else {},
        backends=get_backends(stack) if stack else None,
        system_events=read_system_events(ecs, machines, memory, at) if api is Health.HEALTHY else None,
        dependents=observe_dependents(clients, record, memory, at) if view and not is_slow else None,
        stack_failed=find_incomplete_update(stack) if stack else "",
    )
    observation = with_held_data(clients, record, memory, with_retired(observation, looked_up.retired))
    if record.config.network.is_ours:
        observation = with_network_check(ecs, memory.network_check, observation)
    pools, workload = (
        observe_pools(ecs, record, memory, observation, view) if view and nodes is not None else ({}, None)
    )
    observed = Observed(
        observation=observation,
        pools=pools,
        workload=workload,
        objects=view.objects if view else None,
        terminating_pools=view.terminating_pools if view else (),
        vswitch_ids=parse_stack_outputs(stack.stack_id, stack.outputs).vswitch_ids if stack else {},
    )
    observed = with_pool_volumes(clients, record, memory, observed)
    return with_node_data(clients, record, memory, observed, mounts)


def _with_accepted_replicas(
    master_set: MasterSetState | None, memory: Memory, machines: Sequence[MachineState]
) -> MasterSetState | None:
    """Give a MasterSet that cannot be parsed the last accepted number, so that healing continues."""
    if master_set is None or not master_set.problem:
        return master_set
    existing = sum(machine.role == names.ROLE_MASTER for machine in machines)
    return master_set.model_copy(update={"replicas": memory.masters_scaled_from or existing or 1})


def _observe_api_and_etcd(
    clients: Clients,
    record: ClusterRecord,
    memory: Memory,
    machines: Sequence[MachineState],
    stack: Stack | None,
    overload: EtcdQueries,
) -> tuple[ApiObservation, datetime, MasterReports, bool]:
    """Return the API server's answer and its time, etcd's members, and whether the masters were queried.

    The cloud limits the commands on machines, so remembered members are used if the API server confirms them.
    """
    certificates_due = certificates_to_read(memory, machines, clock.now())
    # After a split brain, query every master, because each knows only its own side.
    ids_to_query = [machine.instance_id for machine in machines] if memory.split else certificates_due
    ecs = clients.ecs(record.provider)
    joined = memory.select(lambda known: known.joined)
    query_etcd = partial(query_masters, ecs, machines, ids_to_query, joined, overload=overload)
    query_api = partial(_observe_api_with_time, clients, record, machines, memory, bool(overload.overloaded))
    if must_query_masters(memory, clock.now()) or has_joining_master(memory, machines):
        # In parallel, because each may wait for a response that never comes.
        (api, at), etcd = run_both(query_api, query_etcd)
        return api, at, etcd, True
    api, at = query_api()
    if view := api.view:
        ready = view.ready_api_servers
        remembered = confirmed_members(memory, at, machines, view.nodes or (), view.master_set, ready)
    else:
        remembered = None
    if remembered:
        return api, at, MasterReports(remembered), False
    # A master whose API server has left the Service `kubernetes` may be down, so do not wait for it first.
    etcd = query_etcd(at_once=_is_backend_unlisted(view, stack, machines))
    return api, at, etcd, remembered is None


def _is_backend_unlisted(view: ApiView | None, stack: Stack | None, machines: Sequence[MachineState]) -> bool:
    """True if the API server of a master behind the load balancer has left the Service `kubernetes`."""
    listed = view.api_servers if view else None
    backends = get_backends(stack) if stack else None
    if not listed or not backends:
        return False
    return any(machine.instance_id in backends and machine.private_ip not in listed for machine in machines)


def _observe_api_with_time(
    clients: Clients, record: ClusterRecord, machines: Sequence[MachineState], memory: Memory, patient: bool
) -> tuple[ApiObservation, datetime]:
    # Check the join configuration as often as the etcd members: every hour, and whenever anything is wrong.
    has_symptoms = bool(memory.first_seen)
    check_joins = has_symptoms or must_query_masters(memory, clock.now())
    removals = find_failed_removals(memory)
    result = observe_api(clients, record, machines, removals, check_joins=check_joins, patient=patient)
    return result, clock.now()


def _read_stack(clients: Clients, record: ClusterRecord) -> Stack | None:
    """Return the cluster's ROS stack; None if it is unreadable, is deleted or has no outputs."""
    try:
        stack = clients.ros(record.provider).stack(record.stack_id)
    except WdripError:
        return None
    return None if stack is None or stack.deleted or not stack.outputs else stack


def observe_api(
    clients: Clients,
    record: ClusterRecord,
    machines: Sequence[MachineState] | None = None,
    failed_removals: Collection[str] = (),
    *,
    check_joins: bool = False,
    patient: bool = False,
) -> ApiObservation:
    """Check the API server's health, and read from it.

    machines, failed_removals, check_joins: see `read_api`.
    patient: a master is overloaded, so each try gets more time, and a single master gets only one.
    """

    def prepare_watch() -> Connect:
        server = names.api_server(record.endpoints.address)
        return partial(clients.stream, server, read_session_bundle(clients, record))

    def read(api: ClusterApi) -> ApiView:
        cache = WorkloadCache(record.uid, prepare_watch)
        return read_api(
            api,
            record.uid,
            machines,
            failed_removals,
            check_joins=check_joins,
            cache=cache,
            enforces_policies=bool(record.config.addons.network_policy),
        )

    try_once = partial(_try_api, clients, record, read, slow=patient)
    tries = [try_once()]
    has_one_master = sum(machine.role == names.ROLE_MASTER for machine in machines or ()) == 1
    if tries[0].health is not Health.HEALTHY and not (patient and has_one_master):
        # In parallel, because a hung server uses up the whole timeout of each try.
        tries += run_parallel([try_once] * (API_TRIES - 1), API_TRIES)
    all_unhealthy = all(result.health is Health.UNHEALTHY for result in tries)
    if all_unhealthy and any(result.etcd_fails for result in tries):
        # etcd may only be overloaded, so try once more with a read that allows it more time.
        tries.append(try_once(slow=True))
    # One server may refuse what the others accept, e.g. because its clock is wrong.
    best_first = (Health.HEALTHY, Health.UNKNOWN, Health.UNHEALTHY)
    best = min(tries, key=lambda result: best_first.index(result.health))
    return best._replace(is_slow=True) if best.health is Health.HEALTHY and len(tries) > 1 else best


def _try_api(
    clients: Clients, record: ClusterRecord, read: Callable[[ClusterApi], ApiView], *, slow: bool = False
) -> ApiObservation:
    """Check the API server's health and read from it, once and over a new connection.

    slow: test etcd with an ordinary read. The server's own check allows only two seconds, and restarting the
    masters of an overloaded etcd would make things worse.
    """
    try:
        with cluster_api(clients, record) as api:
            began = clock.now()
            if slow:
                api.crd(MASTER_SET_CRD)
            else:
                api.check_health()
            is_slow = clock.now() - began >= SLOW_AFTER
            return ApiObservation(Health.HEALTHY, read(api), is_slow=is_slow)
    except (PermanentError, UnreadableError, ThrottledError) as error:
        # It rejects the request, or wdrip's credentials are missing: that says nothing about its health.
        return ApiObservation(Health.UNKNOWN, failure=str(error))
    except TemporaryError as error:
        return ApiObservation(Health.UNHEALTHY, etcd_fails=isinstance(error, EtcdCheckError))
    except (ValueError, TypeError, LookupError, AttributeError):
        _log.exception("cannot parse the response of the API server of %s", record.name)
        return ApiObservation(Health.UNKNOWN, failure="cannot parse its response; see the worker's log")


def read_system_events(
    ecs: EcsClient, machines: Sequence[MachineState], memory: Memory, at: datetime
) -> SystemEvents | None:
    """Read ECS's system events if that is due, else return None. An error is returned, not raised."""
    if not must_read_events(memory, at):
        return None
    try:
        events = ecs.system_events([machine.instance_id for machine in machines])
    except WdripError as error:
        known = memory.system_events.events if memory.system_events else ()
        return SystemEvents(read=at, events=known, error=str(error))
    events.sort(key=lambda event: (event.not_before is None, event.not_before or at, event.instance_id))
    return SystemEvents(read=at, events=tuple(events[:MAX_EVENTS]))
