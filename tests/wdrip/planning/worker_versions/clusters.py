"""Builds clusters that use some features."""

from datetime import UTC, datetime

from tests.world.examples import example_config
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.planning.worker_versions.features import StoredCluster

NOW = datetime(2026, 1, 1, tzinfo=UTC)
FIXED = {"infra": {"desiredCapacity": 0}}


def cluster(spec=FIXED, phase=Phase.RUNNING, **objects):
    record = ClusterRecord(
        name="c1",
        uid="u",
        provider="p",
        region="r",
        phase=phase,
        config=example_config("c1"),
        asked=Versions(kubernetes="1", etcd="1", runtime="1"),
        created=NOW,
        updated=NOW,
    )
    pools, masters = (StoredObject(name="p", spec=spec),), StoredObject(name="m", spec={})
    return StoredCluster(
        record, StoredObjects(cluster_uid="u", seen=NOW, master_set=masters, node_pools=pools, **objects)
    )
