"""A worker node joins with its pool's eviction threshold and the other defaults."""

from activities.machine.join import _identity
from activities.tasks import NodeTask
from tests.wdrip.planning.change.clusters import cluster
from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.record import MachineRecord


def test_the_flag_has_the_thresholds_of_the_pool_the_cluster_and_the_kubelet():
    record = cluster(edits={"kubernetes.kubelet": {"evictionHard": {"nodefs.available": "20%"}}})
    machine = MachineRecord(instance_id="i-1", private_ip="192.168.0.9", zone_id="z", role=names.ROLE_WORKER)
    own = {"eviction-hard": "memory.available<500Mi"}
    spec = NodePoolSpec.read({"infra": {"desiredCapacity": 1}, "kubeletArguments": own})

    flag = _identity(NodeTask(record=record, machine=machine), "p", spec).kubelet_arguments["eviction-hard"]

    assert {"memory.available<500Mi", "nodefs.available<20%", "imagefs.available<15%"} < set(flag.split(","))
