"""Puts a cluster's record into the index, so that activities can read it by its key."""

from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.models.cluster.record import ClusterKey, ClusterRecord


def add_to_index(cloud: MemoryCloud, record: ClusterRecord) -> ClusterKey:
    """Write the record to the index, and return its key."""
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    return record.key
