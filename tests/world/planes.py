"""What planners are given in tests."""

from datetime import datetime
from functools import cache, reduce

from tests.world.examples import example_config
from tests.world.machines import ZONES
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase, Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.machine import NEVER, KnownMachine, Steps
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.control_plane import ControlPlane


@cache
def config() -> ClusterConfig:
    """Return the example configuration with three zones."""
    guide = example_config("kubernetes-id-001")
    iaas = guide.iaas.model_copy(update={"zoneid": ZONES[0], "zones": list(ZONES[1:])})
    return guide.model_copy(update={"iaas": iaas})


def plane(observation: ClusterObservation, memory: Memory | None = None) -> ControlPlane:
    """Return the observed cluster. Without `memory`, it is empty and was not refreshed."""
    return ControlPlane(observation, memory or Memory(), config())


def record(created: datetime, machines: tuple[MachineRecord, ...] = ()) -> ClusterRecord:
    """A running cluster, as the index has it."""
    return ClusterRecord(
        name="c1",
        uid="uid-1",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=config(),
        asked=Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd"),
        machines=list(machines),
        created=created,
        updated=created,
    )


def marked(memory: Memory | None = None, **ids) -> Memory:
    """Return the memory in which the machines' records have these marks, e.g. `joined=["i-1"]`."""
    memory = memory or Memory()
    for mark, instance_ids in ids.items():
        assert mark in KnownMachine.model_fields
        update = {mark: NEVER if mark == "held" else True}
        memory = memory.with_machines(
            {one: memory.machine(one).model_copy(update=update) for one in instance_ids}
        )
    return memory


def with_attempts(memory: Memory, attempts) -> Memory:
    """Return the memory of a cluster in which these steps have run, in place of the real ones."""
    blank = {id_: known.model_copy(update={"steps": Steps()}) for id_, known in memory.machines.items()}
    return reduce(Memory.record, attempts, memory.model_copy(update={"attempts": (), "machines": blank}))


def list_joined(memory: Memory) -> set[str]:
    return memory.select(lambda known: known.joined)
