"""A cluster that is kept: its record is in the index, and activities get its key."""

from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.models.cluster.record import ClusterKey, ClusterRecord


def kept(cloud: MemoryCloud, record: ClusterRecord) -> ClusterKey:
    """The cluster's key, once the index has this record."""
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    return record.key
