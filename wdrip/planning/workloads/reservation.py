"""The CPU and memory that `kubernetes.reserveResources` keeps from pods.

Each machine computes its own reservation from these tiers (`reserve-resources.sh`). This module predicts the
result for machines that do not exist yet.

Source of TIERS and MIN_MEMORY: https://cloud.google.com/kubernetes-engine/docs/concepts/plan-node-sizes
"""

import re
from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Self

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.config.software import Kubernetes
from wdrip.models.observation.workload import Amounts
from wdrip.planning.workloads.scheduling import CPU, MEMORY

Tiers = tuple[tuple[int, int], ...]
"""Each tier's width, in millicores or MiB, and how many ten-thousandths of it are reserved."""

_REST = 10**9

TIERS: Mapping[str, Tiers] = MappingProxyType(
    {
        CPU: ((1000, 600), (1000, 100), (2000, 50), (_REST, 25)),
        MEMORY: ((4096, 2500), (4096, 2000), (8192, 1000), (114688, 600), (_REST, 200)),
    }
)

ETCD_TIERS: Mapping[str, Tiers] = MappingProxyType({CPU: ((4000, 1000),), MEMORY: ((16384, 1000),)})
"""What a master reserves in addition, because etcd is not a pod and has no requests."""

MIN_MEMORY = 255
"""In MiB."""

EVICTION_RESERVE = 100 * 2**20
"""Bytes that the kubelet reserves by default (`--eviction-hard`, memory.available<100Mi)."""

_UNITS = {CPU: 1, MEMORY: 2**20}
_EVICTION = {CPU: 0, MEMORY: EVICTION_RESERVE}


def compute_reserved(resource: str, capacity: int, *, master: bool) -> int:
    """Return what a machine reserves of its capacity; both are in millicores or MiB."""
    reserved = max(_sum_tiers(capacity, TIERS[resource]), MIN_MEMORY * 10_000 if resource == MEMORY else 0)
    if master:
        reserved += _sum_tiers(capacity, ETCD_TIERS[resource])
    # The smallest machines must still be able to run pods.
    return min(reserved // 10_000, capacity // 2)


def _sum_tiers(capacity: int, tiers: Tiers) -> int:
    """Return the reserved amount in ten-thousandths."""
    total = 0
    for width, share in tiers:
        total += min(capacity, width) * share
        capacity = max(capacity - width, 0)
    return total


def list_own_reservations(kubernetes: Kubernetes, pool: NodePoolSpec | None = None) -> dict[str, list[str]]:
    """Return the quantities of CPU and memory that the user's kubelet settings reserve, by resource.

    A resource is missing if the settings say nothing about it.
    """
    flags, fields = pool.kubelet_arguments if pool else {}, kubernetes.kubelet
    own: dict[str, list[str]] = {}
    for flag, field in (("kube-reserved", "kubeReserved"), ("system-reserved", "systemReserved")):
        # A flag replaces the whole field.
        entries = dict(re.findall(r"(\w+)=([^,]*)", flags[flag])) if flag in flags else fields.get(field)
        for resource in TIERS:
            if isinstance(entries, dict) and resource in entries:
                own.setdefault(resource, []).append(str(entries[resource]))
    if cpus := flags.get("reserved-cpus") or fields.get("reservedSystemCPUs"):
        # The kubelet then ignores all other reservations of CPU.
        ranges = re.findall(r"(\d{1,5})(?:-(\d{1,5}))?", str(cpus))
        own[CPU] = [str(sum(int(last or first) - int(first) + 1 for first, last in ranges))]
    if flags.get("reserved-memory") or fields.get("reservedMemory"):
        # The kubelet does not start if the reservations differ from this setting's total.
        own.setdefault(MEMORY, [])
    return own


@dataclass(frozen=True)
class Reservation:
    """The effect of `kubernetes.reserveResources` on the masters, or on the machines of one pool."""

    is_enabled: bool
    resources: frozenset[str]
    """The resources that the user's own settings do not reserve."""
    master: bool

    @classmethod
    def of(cls, kubernetes: Kubernetes, pool: NodePoolSpec | None) -> Self:
        """Return the reservation of the pool's new machines, or of new masters if `pool` is None."""
        resources = frozenset(TIERS.keys() - list_own_reservations(kubernetes, pool).keys())
        return cls(bool(kubernetes.reserve_resources), resources, master=pool is None)

    def predict(self, allocatable: Amounts, *, is_reserved: bool = False) -> dict[str, int]:
        """Return the allocatable resources of a new Node, given those of another Node of the same size.

        is_reserved: that other Node has the reservation.
        """
        if is_reserved == self.is_enabled:
            return dict(allocatable)
        if is_reserved:
            return self.add_back(allocatable)
        return {name: self._subtract(name, amount) for name, amount in allocatable.items()}

    def add_back(self, allocatable: Amounts) -> dict[str, int]:
        """Return the allocatable resources that a Node with the reservation would have without it."""
        return {name: self._add_back(name, amount) for name, amount in allocatable.items()}

    def adjust_growth(self, allocatable: Amounts, growth: Amounts, *, is_reserved: bool) -> dict[str, int]:
        """Return the allocatable resources that a Node's replacement gains; they may be negative.

        growth: the difference between the two instance types. is_reserved: the old Node has the reservation.
        """
        unreserved = self.add_back(allocatable) if is_reserved else allocatable
        new = self.predict({name: amount + growth.get(name, 0) for name, amount in unreserved.items()})
        return {**growth, **{name: new[name] - amount for name, amount in allocatable.items()}}

    def _subtract(self, resource: str, amount: int) -> int:
        if resource not in self.resources:
            return amount
        capacity = (amount + _EVICTION[resource]) // _UNITS[resource]
        return max(amount - self._compute(resource, capacity) * _UNITS[resource], 0)

    def _add_back(self, resource: str, amount: int) -> int:
        if resource not in self.resources:
            return amount
        left = (amount + _EVICTION[resource]) // _UNITS[resource]
        # Find the largest capacity that leaves this much. At most half of it is reserved.
        sizes = range(2 * left + 1)
        capacity = bisect_right(sizes, left, key=lambda size: size - self._compute(resource, size)) - 1
        return amount + (capacity - left) * _UNITS[resource]

    def _compute(self, resource: str, capacity: int) -> int:
        return compute_reserved(resource, capacity, master=self.master)
