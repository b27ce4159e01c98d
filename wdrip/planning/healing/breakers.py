"""The circuit breakers of the pools, which stop healing when too many worker nodes fail at once."""

from collections.abc import Collection
from dataclasses import dataclass
from functools import cached_property

from wdrip import names
from wdrip.models.observation.cluster import ApiRead, MachineState
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.circuit_breakers import TRIP_THRESHOLD, is_tripped
from wdrip.planning.facts.control_plane import ControlPlane


def list_pools_without_nodes(plane: ControlPlane) -> Collection[str]:
    """Return the pools whose circuit breaker is tripped by missing Nodes."""
    return CircuitBreakers(plane, list_healed_pools(plane)).node_missing.keys()


def list_healed_pools(plane: ControlPlane) -> tuple[str, ...]:
    """Return the names of the pools whose machines are healed."""
    if ApiRead.NODE_POOLS in plane.observation.unreadable:
        # Starting a machine or restarting its services does not need the pool's spec.
        return tuple(sorted(plane.memory.pools or ()))
    return tuple(sorted({pool.name for pool in plane.observation.node_pools or () if not pool.deleting}))


@dataclass(frozen=True)
class CircuitBreakers:
    """Each property maps the pools in which too many machines have the same symptoms to a message."""

    plane: ControlPlane
    pools: tuple[str, ...]

    @cached_property
    def not_ready(self) -> dict[str, str]:
        """The message of each pool whose circuit breaker is tripped by NotReady or missing Nodes."""
        return self._find_tripped({symptoms.UNREADY, symptoms.NODE_MISSING})

    @cached_property
    def node_missing(self) -> dict[str, str]:
        """The message of each pool whose circuit breaker is tripped by missing Nodes alone.

        NotReady Nodes do not count, so that a user can delete one of many to have its machine replaced.
        """
        return self._find_tripped({symptoms.NODE_MISSING})

    @cached_property
    def stopped(self) -> dict[str, str]:
        """Like `not_ready`, but stopped machines count too. It only blocks replacing a stopped machine."""
        return self._find_tripped({symptoms.UNREADY, symptoms.NODE_MISSING, symptoms.STOPPED})

    def _find_tripped(self, kinds: Collection[str]) -> dict[str, str]:
        """Return, by pool, why these symptoms trip the pool's or the cluster's circuit breaker."""
        workers = {pool: self._list_workers(pool) for pool in self.pools}
        cluster = self._why_tripped(
            "the cluster", [worker for machines in workers.values() for worker in machines], kinds
        )
        messages = {
            pool: self._why_tripped(f"pool {pool}", machines, kinds) or cluster
            for pool, machines in workers.items()
        }
        return {pool: message for pool, message in messages.items() if message}

    def _list_workers(self, pool: str) -> list[MachineState]:
        """Return the pool's machines that count for a breaker: not held, and not in a disrupted zone."""
        return [
            machine
            for machine in self.plane.machines_by_pool.get(pool, ())
            if machine.role == names.ROLE_WORKER
            and machine.zone_id not in self.plane.disrupted_zones
            and not self.plane.is_held(machine.instance_id)
        ]

    def _why_tripped(self, scope: str, workers: list[MachineState], kinds: Collection[str]) -> str:
        """Return a message if so many workers have these symptoms that the breaker trips; else empty."""
        unhealthy = len(self.plane.find_affected(workers, kinds))
        if not is_tripped(unhealthy, len(workers)):
            return ""
        share = f"{unhealthy} of {len(workers)} workers of {scope}"
        return f"{share} are unhealthy at once, more than {TRIP_THRESHOLD:.0%}"
