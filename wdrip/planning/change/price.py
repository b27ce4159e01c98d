"""Determines what a cluster pays for, before and after a change, and adds up the cloud's prices for it."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import NamedTuple, Self

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.config.disk import Disk
from wdrip.models.config.iaas import Iaas
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.machines import PlannedRollouts
from wdrip.planning.pools.outdated import select_outdated
from wdrip.planning.pools.spec import zones_for

_NEVER_INCLUDED = "traffic, capacity units, the bucket, temporary machines, and what your workloads create"


class Quote(NamedTuple):
    """The cloud's price of something for one hour."""

    amount: Decimal
    currency: str


class BilledDisk(NamedTuple):
    category: str
    gigabytes: int
    level: str
    """The performance level of an ESSD; empty for other categories."""

    @classmethod
    def of(cls, category: str, gigabytes: int, level: str | None) -> "BilledDisk":
        return cls(category, gigabytes, (level or "PL1") if category == "cloud_essd" else "")


@dataclass(frozen=True)
class BilledMachine:
    """Everything that determines a machine's price."""

    type_id: str
    zone_id: str
    image_id: str
    disks: tuple[BilledDisk, ...]
    """The system disk, then the data disks in sorted order."""
    spot: bool = False

    @classmethod
    def of_master(cls, iaas: Iaas, zone_id: str) -> Self:
        return cls(iaas.instance, zone_id, iaas.image, _list_disks(iaas.disks_by_field.values()))


@dataclass(frozen=True)
class Fleet:
    """The machines that are billed by the hour, before and after a change."""

    present: Counter[BilledMachine] = field(default_factory=Counter)
    desired: Counter[BilledMachine] = field(default_factory=Counter)
    subscriptions: int = 0
    """The number of machines that are not in `present`, because they are paid in advance."""

    @property
    def kinds(self) -> list[BilledMachine]:
        """The distinct machine configurations that need a price quote."""
        return list(self.present | self.desired)


@dataclass(frozen=True)
class HourlyPrice:
    """A cluster's price before and after a change. If the amounts are None, the notes say why."""

    currency: str | None = None
    present: float | None = None
    desired: float | None = None
    notes: tuple[str, ...] = ()


def plan_fleet(
    machines: Sequence[MachineState],
    disks: Mapping[str, tuple[BilledDisk, ...]],
    pools: Mapping[str, NodePoolSpec],
    rollouts: PlannedRollouts,
    memory: Memory,
    choose_type: Callable[[str, str], str],
) -> Fleet:
    """Return the machines as they are, and as they will be after the rollouts.

    disks: by instance id. choose_type: returns the type that a pool would buy in a zone, given both names.
    """
    iaas = rollouts.final.config.iaas
    fleet = Fleet(subscriptions=sum(machine.subscribed_until is not None for machine in machines))

    def replacement(machine: MachineState, pool: NodePoolSpec) -> BilledMachine:
        """Return the machine that the pool would buy in place of this one."""
        infra, zones = pool.infra, zones_for(pool, iaas.all_zones)
        zone = machine.zone_id if machine.zone_id in zones else zones[0]
        pool_memory = memory.pool(machine.node_pool)
        if infra.instance_type:
            type_id = infra.instance_type
        elif not (infra.cpu or infra.memory):
            type_id = iaas.instance
        elif select_outdated([machine], pool, pool_memory, specs=None):
            # The pool asks only for CPU or memory, and its spec has changed, so it may get another type.
            type_id = choose_type(machine.node_pool, zone)
        else:
            type_id = machine.instance_type
        new_disks = _list_disks([infra.disk or iaas.disk, *infra.data_disks])
        return BilledMachine(type_id, zone, infra.image_id or iaas.image, new_disks, infra.spot is not None)

    for machine in machines:
        pool, zone = pools.get(machine.node_pool), machine.zone_id
        existing = BilledMachine(
            machine.instance_type, zone, machine.image_id, disks[machine.instance_id], machine.spot
        )
        is_billed_hourly = machine.subscribed_until is None
        if is_billed_hourly:
            fleet.present[existing] += 1
        if not memory.machine(machine.instance_id).held and rollouts.replaces(machine, pool, memory):
            # A replacement is billed by the hour, even if the old machine had a subscription.
            new = replacement(machine, pool) if pool else BilledMachine.of_master(iaas, zone)
            fleet.desired[new] += 1
        elif is_billed_hourly:
            fleet.desired[existing] += 1
    return fleet


def add_up(
    fleet: Fleet, quotes: Mapping[BilledMachine, Quote], network: Mapping[str, Quote | None]
) -> HourlyPrice:
    """Return the price of the machines and the network.

    network: the quote of each network resource, by display name; None if it has no price. These resources
        are the same before and after a change.
    """
    network_quotes = [quote for quote in network.values() if quote]
    currencies = {quote.currency for quote in (*quotes.values(), *network_quotes)}
    if len(currencies) != 1:
        return unknown_price(
            "the cloud quotes several currencies" if currencies else "the cloud quotes no prices"
        )

    def total(machines: Counter[BilledMachine]) -> float:
        amounts = [quotes[kind].amount * count for kind, count in machines.items()]
        return float(round(sum([*amounts, *(quote.amount for quote in network_quotes)], Decimal()), 3))

    notes = tuple(_list_notes(fleet, [name for name, quote in network.items() if quote is None]))
    return HourlyPrice(currencies.pop(), total(fleet.present), total(fleet.desired), notes)


def unknown_price(cause: str) -> HourlyPrice:
    return HourlyPrice(notes=(f"the price is not shown: {cause}",))


def _list_notes(fleet: Fleet, unquoted: Sequence[str]) -> Iterator[str]:
    yield f"the price leaves out {_NEVER_INCLUDED}"
    if unquoted:
        yield f"ROS gave no hourly price, so the price also leaves out {', '.join(unquoted)}"
    if count := fleet.subscriptions:
        are_replaced = fleet.desired.total() > fleet.present.total()
        replacements = ", but includes the planned replacements" if are_replaced else ""
        yield f"the price leaves out {count} machine{'s' * (count != 1)} with a subscription{replacements}"
    if any(kind.spot for kind in fleet.kinds):
        yield "spot instances count at the current market price, which varies"


def _list_disks(disks: Iterable[Disk]) -> tuple[BilledDisk, ...]:
    """Return the system disk, which comes first, and then the data disks in a comparable order."""
    system, *data = (BilledDisk.of(disk.type, disk.gigabytes, disk.performance_level) for disk in disks)
    return system, *sorted(data)
