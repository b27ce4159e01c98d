"""Which disks and tags a pool or a cluster may have, and which of them outdate a machine."""

import pytest

from tests.wdrip.planning.change.clusters import cluster
from tests.wdrip.planning.pools.observations import ZONES, a_pool, machine, removed, seen
from tests.world.networks import config_with
from tests.world.planes import marked
from tests.world.planners import plan_pool
from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.digests import pool_digest
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.decision import Wait
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.spec import find_spec_problems, find_tag_count_problems

ESSD = {"size": "40G", "type": "cloud_essd"}
DATA, CONTAINERS = {"mountPath": "/data"}, {"containerStorage": True}


def pool(*disks, **infra):
    return NodePoolSpec.read(
        {"infra": {"desiredCapacity": 1, "dataDisks": [ESSD | disk for disk in disks], **infra}}
    )


def tags(count, prefix="t"):
    return {f"{prefix}{number}": "x" for number in range(count)}


@pytest.mark.parametrize(
    ("disks", "field"),
    [
        (
            [
                DATA | {"size": "4000G"},
                {"mountPath": "/data2"},
                {"mountPath": "/var/lib/longhorn"},
                CONTAINERS,
            ],
            None,
        ),
        ([DATA | {"size": "1G", "performanceLevel": "PL0"}], None),
        *(
            ([{"mountPath": path}], "[0].mountPath")
            for path in ("/", "//etc", "/a/../etc", "/./usr/x", "/var", "/var/lib/kubelet")
        ),
        ([DATA, {"mountPath": "/data/"}], "[1].mountPath"),
        ([{"mountPath": "/data/a"}, DATA], "[1].mountPath"),
        ([CONTAINERS, CONTAINERS], "[1].containerStorage"),
        ([{}], "[0]"),
        ([DATA | CONTAINERS], "[0]"),
        ([DATA | {"size": "19G"}], "[0].size"),
        ([DATA | {"size": "70000G"}], "[0].size"),
        ([DATA | {"size": "460G", "performanceLevel": "PL2"}], "[0].size"),
        ([DATA | {"type": "cloud_ssd", "performanceLevel": "PL1"}], "[0].performanceLevel"),
        ([DATA | {"type": "ephemeral_ssd"}], "[0].type"),
        ([DATA | {"kmsKeyId": "key-1"}], "[0].kmsKeyId"),
    ],
)
def test_a_pools_unusable_disk_is_named(disks, field):
    found = [problem.field for problem in find_spec_problems(pool(*disks), (), "1.37.3")]
    assert found == ([f"spec.infra.dataDisks{field}"] if field else [])


@pytest.mark.parametrize(
    ("iaas", "error"),
    [
        ({"etcdDisk": ESSD | {"performanceLevel": "PL3"}}, "iaas.etcdDisk.size: 40G is too small for PL3"),
        ({"disk": ESSD | {"performanceLevel": "PL9"}}, "iaas.disk.performanceLevel: "),
        ({"tags": tags(11)}, "iaas.tags: has too many"),
        ({"tags": {"wdrip/role": "master"}}, "iaas.tags: wdrip/role is reserved"),
        ({"tags": {"cloud": "aliyun"}}, "iaas.tags: the value of cloud"),
        ({"keyPairName": "ssh-rsa AAAA"}, "iaas.keyPairName: "),
    ],
)
def test_a_clusters_unusable_setting_is_named(iaas, error):
    with pytest.raises(InvalidInput, match=error):
        config_with(iaas=iaas)


def test_a_pool_shares_the_room_for_tags_with_the_cluster():
    assert not find_tag_count_problems(pool(tags=tags(16)), {})
    assert not find_tag_count_problems(pool(tags=tags(15)), tags(10))
    assert find_tag_count_problems(pool(tags=tags(6)), tags(10, "c"))[0].remedy == "remove 1"
    assert find_tag_count_problems(pool(DATA, tags=tags(15)), {})


def test_only_a_real_change_of_disks_outdates_machines():
    edits = ({}, {"size": "50G"}, {"encrypted": True}, {"performanceLevel": "PL0"}, {"mountPath": "/b"})
    assert len({pool_digest(pool()), *(pool_digest(pool(DATA | edit)) for edit in edits)}) == len(edits) + 1
    assert pool_digest(pool(DATA, CONTAINERS)) == pool_digest(
        pool(CONTAINERS, {"mountPath": "/data/", "size": "40"})
    )


def test_rollout_without_surge_removes_no_machine_for_a_spec_that_cannot_be_launched():
    pool = a_pool(2, strategy={"maxSurge": 0, "maxUnavailable": 2})
    outdated = [machine(number).model_copy(update={"spec": "cluster.earlier"}) for number in (1, 2)]
    record = cluster()
    plane = ControlPlane(seen([pool], outdated), marked(joined=("i-1", "i-2")), record.config, record)
    assert removed(plan_pool(plane, pool, PoolObservation(), ZONES)) == ["i-1", "i-2"]
    refusal = "spec.infra.disk.kmsKeyId: the region has no KMS key key-2"
    decision = plan_pool(plane, pool, PoolObservation(refusal=refusal), ZONES)
    assert decision == Wait(message=refusal, reason_code=Reason.REFUSED)
