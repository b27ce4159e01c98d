"""Reading and releasing local data on the simulated world, where a test sets `Host.local_data`."""

from collections.abc import Callable, Sequence

from temporalio import activity

from tests.world.world import World
from wdrip.models.cluster.local_data import LocalData, MachinesTask
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.planning.workloads.losses import list_losses, select_machines

DATABASE = NodeData(volumes=(LocalVolume(name="pv-db", claim="shop/data-db-0", pods=("shop/db-0",)),))


def list_world_losses(world: World, machines: Sequence[MachineState]) -> LocalData:
    data = {host.node_name: host.local_data for host in world.cluster.hosts.values()}
    return list_losses(machines, data, {}, {})


def local_data_activities(world: World) -> list[Callable[[MachinesTask], object]]:
    def list_machines() -> list[MachineState]:
        return [host.state for host in world.cluster.hosts.values()]

    @activity.defn(no_thread_cancel_exception=True)
    def read_local_data(task: MachinesTask) -> LocalData:
        with world.look("read_local_data"):
            machines = list_machines()
            named = select_machines(task.record.name, machines, task.machines)
            return list_world_losses(world, named or machines)

    @activity.defn(no_thread_cancel_exception=True)
    def release_machines(task: MachinesTask) -> None:
        with world.call("release_machines"):
            for machine in select_machines(task.record.name, list_machines(), task.machines):
                world.cluster.hosts[machine.instance_id].released = True

    return [read_local_data, release_machines]
