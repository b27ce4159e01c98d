"""One observation of a cluster, from every source that answers."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from logging import getLogger
from typing import NamedTuple

from activities.machine.etcd_members import Heard, Membership, different_members, hear_masters
from activities.machine.lookup import listed_machines, look_up
from activities.reconcile.outlooks import outlooks
from activities.reconcile.workload import ApiView, read_api
from activities.support import clock
from activities.support.clients import Clients
from activities.support.cluster_api import cluster_api
from activities.support.load_balancer import backends_of, incomplete_update
from activities.support.parallel import both, side_by_side
from wdrip.clients.errors import UnreadableError
from wdrip.clients.ros import Stack
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.infrastructure.template import outputs_of
from wdrip.models.cluster import ClusterRecord
from wdrip.models.members import EtcdMember, Health
from wdrip.models.memory import Memory
from wdrip.models.observation import ClusterObservation, MachineState, Observed
from wdrip.planning.certificates import certificates_to_read
from wdrip.planning.etcd_data import needs_comparison
from wdrip.planning.etcd_health import confirmed_members, needs_masters
from wdrip.planning.evidence import Sightings
from wdrip.planning.pools.scale import failed_removals

API_TRIES = 3
"""New connections to the API server before it counts as down: one unhealthy master of three behind the load
balancer fails every third, and waits for Nodes would start over each time."""

_log = getLogger(__name__)


class ApiLook(NamedTuple):
    """What a query of the API server has shown."""

    health: Health
    view: ApiView | None = None
    """None unless it is healthy."""
    failure: str = ""
    """Why its health is unknown."""


def observe(clients: Clients, record: ClusterRecord, memory: Memory) -> Observed:
    """Observe everything; what cannot be read is None or unknown, never empty.

    Raises TemporaryError only when ECS does not list the machines: without them nothing can be judged.
    """
    ecs = clients.ecs(record.provider)
    listed = listed_machines(ecs, record)
    stack = _stack(clients, record)
    sightings = Sightings(
        at=clock.now(), record=record, memory=memory, listed=listed, nodes=None, members=None
    )
    looked_up = look_up(ecs, record, sightings.to_look_up())
    machines = sightings.machines(looked_up)
    unread = certificates_to_read(memory, machines, clock.now())
    also = [each.instance_id for each in machines] if memory.split else unread
    hear = partial(hear_masters, ecs, machines, also, memory.joined)
    if needs_masters(memory, clock.now()):
        # Each may wait for an answer that never comes.
        ((api, view, failure), at), heard = both(lambda: _api(clients, record, machines, memory), hear)
        confirmed = None
    else:
        (api, view, failure), at = _api(clients, record, machines, memory)
        confirmed = _confirmed(memory, at, machines, view) if view else None
        heard = Heard(confirmed) if confirmed else hear()
    # Nodes and members may name machines that no other source knows.
    asked = frozenset(sightings.to_look_up())
    nodes = view.nodes if view else None
    sightings = replace(sightings, at=at, nodes=nodes, members=heard.members)
    more = [each for each in sightings.to_look_up() if each not in asked]
    looked_up = looked_up.and_also(look_up(ecs, record, more))
    etcd = Membership(heard.members or (), tuple(machines))
    compare = needs_comparison(memory, etcd.members, at)
    different = different_members(ecs, etcd) if compare else None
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
        heard=heard.machines,
        disagreement=heard.disagreement,
        split=heard.split,
        commands_refused=heard.refused,
        lookup_failure="; ".join(sorted(set(looked_up.silent.values())))[:300],
        master_set=view.master_set if view else None,
        node_pools=view.node_pools if view else None,
        definitions=view.definitions if view else None,
        addons=view.addons if view else None,
        backends=backends_of(stack) if stack else None,
        stack_failed=incomplete_update(stack) if stack else "",
    )
    return Observed(
        objects=view.objects if view else None,
        ending=view.ending if view else (),
        observation=observation,
        outlooks=outlooks(ecs, record, memory, observation, view) if view else {},
        vswitch_ids=outputs_of(stack.stack_id, stack.outputs).vswitch_ids if stack else {},
    )


def _confirmed(
    memory: Memory, at: datetime, machines: Sequence[MachineState], view: ApiView
) -> tuple[EtcdMember, ...] | None:
    return confirmed_members(memory, at, machines, view.nodes, view.master_set, view.ready_api_servers)


def _api(
    clients: Clients, record: ClusterRecord, machines: Sequence[MachineState], memory: Memory
) -> tuple[ApiLook, datetime]:
    return look_at_api(clients, record, machines, failed_removals(memory)), clock.now()


def _stack(clients: Clients, record: ClusterRecord) -> Stack | None:
    try:
        stack = clients.ros(record.provider).stack(record.stack_id)
    except WdripError:
        return None
    return None if stack is None or stack.deleted or not stack.outputs else stack


def look_at_api(
    clients: Clients,
    record: ClusterRecord,
    machines: Sequence[MachineState] | None = None,
    stuck: Collection[str] = (),
) -> ApiLook:
    """The API server's health, and what it returned. machines, stuck: see `read_api`."""
    look = partial(_try_api, clients, record, machines, stuck)
    found = [look()]
    if found[0] is None or found[0].health is not Health.HEALTHY:
        # A server that hangs uses the whole timeout at each try.
        found += side_by_side([look] * (API_TRIES - 1), API_TRIES)
    answers = [each for each in found if each is not None]
    # One server may refuse what the others accept, e.g. because its clock is wrong.
    well = next((each for each in answers if each.health is Health.HEALTHY), None)
    return well or next(iter(answers), ApiLook(Health.UNHEALTHY))


def _try_api(
    clients: Clients, record: ClusterRecord, machines: Sequence[MachineState] | None, stuck: Collection[str]
) -> ApiLook | None:
    """Over a separate connection; None when there was no answer.

    Whatever is wrong with an answer, the masters behind the API server are cared for all the same.
    """
    try:
        with cluster_api(clients, record) as api:
            api.reach()
            return ApiLook(Health.HEALTHY, read_api(api, record.uid, machines, stuck))
    except (PermanentError, UnreadableError) as error:
        # It answers, but rejects the request, or the secrets are gone: that says nothing about its health.
        return ApiLook(Health.UNKNOWN, failure=str(error))
    except TemporaryError:
        return None
    except (ValueError, TypeError, LookupError, AttributeError):
        _log.exception("what the API server of %s answers cannot be understood", record.name)
        return ApiLook(Health.UNKNOWN, failure="its answer is not understood; see the worker's log")
