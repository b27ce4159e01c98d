"""Asks the cloud for a cluster's hourly price.

The command asks, not the worker, so a price is never part of a plan's digest or of a workflow's history.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import replace
from functools import cache, partial
from time import monotonic

from activities.machine.lookup import machines_in_service
from activities.observation.prices import read_billed_disks
from activities.store.index import read_stored_objects
from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip.clients.alibaba import import_sdks
from wdrip.clients.ecs import EcsClient
from wdrip.errors import TemporaryError, WdripError
from wdrip.infrastructure.template import BILLED_RESOURCES, stack_parameters, stack_template
from wdrip.models.change.plan import ChangePlan
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import MachineState
from wdrip.planning.change.machines import PlannedRollouts, list_pools
from wdrip.planning.change.price import (
    BilledDisk,
    BilledMachine,
    Fleet,
    HourlyPrice,
    Quote,
    add_up,
    plan_fleet,
    unknown_price,
)
from wdrip.planning.pools.instance_types import choose_types

DEADLINE_SECONDS = 5.0
"""How long a command waits for all answers together."""

_THREADS = 8


def estimate_new_cluster(
    clients: Clients, provider: str, config: ClusterConfig, image_id: str
) -> HourlyPrice:
    """Return the price of what a create buys: the first master and the network. Never raises."""
    master = replace(BilledMachine.of_master(config.iaas, config.iaas.zoneid), image_id=image_id)
    return _estimate(clients, provider, config, lambda _: Fleet(Counter([master]), Counter([master])))


def estimate_cluster(
    clients: Clients, provider: str, record: ClusterRecord, plan: ChangePlan | None = None
) -> HourlyPrice:
    """Return the price of a running cluster, before and after the plan. Never raises."""
    # The record has the worker's name for the provider, which may differ from the user's.
    record = record.model_copy(update={"provider": provider})
    return _estimate(clients, provider, record.config, partial(_read_fleet, clients, record, plan))


def _estimate(
    clients: Clients, provider: str, config: ClusterConfig, read_fleet: Callable[[Executor], Fleet]
) -> HourlyPrice:
    """Add up the prices of the machines and the network, which are requested in parallel. Never raises."""
    import_sdks()
    threads, deadline = ThreadPoolExecutor(_THREADS), monotonic() + DEADLINE_SECONDS
    try:
        network = threads.submit(_quote_network, clients, provider, config)
        fleet = threads.submit(read_fleet, threads).result(deadline - monotonic())
        answers = threads.map(clients.offers(provider).quote, fleet.kinds, timeout=deadline - monotonic())
        quotes = dict(zip(fleet.kinds, answers, strict=True))
        try:
            parts = network.result(deadline - monotonic())
        except Exception as error:  # noqa: BLE001 - the machines' price is useful on its own
            parts = {f"the network ({_describe(error)})": None}
        return add_up(fleet, quotes, parts)
    except Exception as error:  # noqa: BLE001 - not even a malformed answer may stop a create or a change
        return unknown_price(_describe(error))
    finally:
        threads.shutdown(wait=False, cancel_futures=True)


def _describe(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return f"the cloud did not answer within {DEADLINE_SECONDS:g} s"
    return str(error) if isinstance(error, WdripError) else f"unexpected answer ({type(error).__name__})"


def _quote_network(clients: Clients, provider: str, config: ClusterConfig) -> Mapping[str, Quote | None]:
    """Return the price of each billed resource of the ROS stack, by title; None where ROS gives none."""
    template = stack_template(config)
    quotes = clients.ros(provider).quote(template, stack_parameters(config.clusterid))
    return {
        title: quotes.get(name) for name, title in BILLED_RESOURCES.items() if name in template["Resources"]
    }


def _read_fleet(clients: Clients, record: ClusterRecord, plan: ChangePlan | None, threads: Executor) -> Fleet:
    """Return the cluster's billed machines with their disks, as they are now and after the plan."""
    ecs = clients.ecs(record.provider)
    machines = machines_in_service(ecs, record)
    if not machines:
        raise TemporaryError(f"ECS lists no machine of {record.name}")
    pools, memory = dict(list_pools(read_stored_objects(clients, record))), read_memory(clients, record.key)
    rollouts = (
        PlannedRollouts.of(record, plan.stages, plan.template) if plan else PlannedRollouts.of(record, ())
    )
    zones = cache(ecs.zones)

    @cache
    def choose_type(pool: str, zone: str) -> str:
        default = rollouts.final.config.iaas.instance
        return choose_types(pools[pool].infra, [zone], zones(), ecs.instance_types(), default)[0].type_id

    disks = _read_disks(ecs, machines, threads)
    return plan_fleet(machines, disks, pools, rollouts, memory.memory, choose_type)


def _read_disks(
    ecs: EcsClient, machines: Sequence[MachineState], threads: Executor
) -> dict[str, tuple[BilledDisk, ...]]:
    """Return the disks by instance id. To save calls, read only one machine for each pool and spec."""
    # The last machine of each group becomes its sample, so a running one is preferred.
    running_last = sorted(machines, key=lambda machine: machine.status == "Running")
    samples = {(machine.node_pool, machine.spec): machine.instance_id for machine in running_last}
    disks = dict(zip(samples, threads.map(partial(read_billed_disks, ecs), samples.values()), strict=True))
    return {machine.instance_id: disks[machine.node_pool, machine.spec] for machine in machines}
