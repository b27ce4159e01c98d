"""Puts a running cluster into the simulated world without the thirty activities of a create.

tests/workflows/test_create.py checks that the result is what a real create leaves.
"""

from datetime import UTC, datetime
from uuid import uuid4

from tests.world.activities import VERSIONS
from tests.world.machines import ZONES
from tests.world.stocked import PACKAGE
from tests.world.world import World
from wdrip import names
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Endpoints, MachineRecord, Phase
from wdrip.models.config.cluster import ClusterConfig
from workflows.cluster.state import ClusterState


def add_running_cluster(
    world: World, config: ClusterConfig, provider: str = "alibaba.test", masters: int = 1, workers: int = 0
) -> ClusterState:
    """Return the state from which the cluster's workflow continues. Workers are in the pool `blue`."""
    name, uid, now, cluster = config.clusterid, uuid4().hex, datetime.now(UTC), world.cluster
    first = MachineRecord(
        instance_id=f"i-{uid[:8]}", private_ip="192.168.0.77", zone_id=ZONES[0], role=names.ROLE_MASTER
    )
    cluster.adopt(first)
    cluster.found(first.instance_id)
    cluster.define()
    cluster.add_masters(masters - 1)
    if workers:
        cluster.add_workers("blue", workers)
    cluster.set_backends([host.id for host in cluster.masters()])
    record = ClusterRecord(
        name=name,
        uid=uid,
        provider=provider,
        region=config.iaas.region,
        phase=Phase.RUNNING,
        config=config,
        asked=VERSIONS,
        actual=VERSIONS,
        package=PACKAGE.name,
        software=PACKAGE,
        stack_id=f"stack-{uid}",
        vpc_id="vpc-1",
        endpoints=Endpoints(public="127.47.0.1", private="192.168.0.75"),
        machines=[host.record for host in cluster.masters()],
        created=now,
        updated=now,
        notes=["a note"],
    )
    world.index[name] = record
    world.owners[uid] = Owner(epoch=record.epoch, installation=world.installation, run="first", since=now)
    world.secrets.add(name)
    world.objects.add(name)
    world.stacks[name] = record.stack_id
    world.backends[record.stack_id] = list(cluster.backends)
    world.machines.update({host.id: (uid, host.record) for host in cluster.hosts.values()})
    world.schedules[name] = config.backup
    return ClusterState(cluster=name, record=record, progress=Progress(phase=Phase.RUNNING), has_owner=True)
