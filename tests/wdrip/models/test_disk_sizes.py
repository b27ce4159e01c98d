"""A disk's size has one grammar in config.yaml, in a request and in a NodePool."""

import json

import pytest

from tests.wdrip.models.files.samples import CLUSTER, cluster
from tests.wdrip.models.schemas import accepts, schema_of
from wdrip.errors import InvalidInput
from wdrip.models.api.definitions import node_pool_crd
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.digests import pool_digest
from wdrip.models.config.disk import Disk

SCHEMA = schema_of(node_pool_crd())["properties"]["spec"]
OLD = dict.fromkeys(["100", "100G", "100GB", "100GiB"], "100G")
NEW = {
    **dict.fromkeys([100, "100Gi", "100g", "100 GB", "0100G"], "100G"),
    **dict.fromkeys(["1T", "1Ti", "1 TiB", "1tb", "1.0T"], "1024G"),
    **{"0.25T": "256G", "1.50Ti": "1536G", "2T": "2048G"},
}
INVALID = [0, -40, True, 40.5, "", "0T", "40Mi", "40.5G", "1.1T", "1,5T", "1.024", "1e2", "40B", "9" * 12]

each_field = pytest.mark.parametrize("field", ["disk", "dataDisks"])


def pool(field, size):
    disk = {"size": size, "type": "cloud_essd"}
    return {"infra": {"desiredCapacity": 1, field: disk if field == "disk" else [disk | {"mountPath": "/a"}]}}


@pytest.mark.parametrize(("size", "usual"), NEW.items())
def test_configuration_stores_a_size_as_every_version_reads_it(size, usual):
    assert cluster(CLUSTER.replace("40G", str(size))).iaas.disk.size == usual
    assert Disk(size=size, type="cloud_essd").model_dump()["size"] == usual


@each_field
@pytest.mark.parametrize(("size", "usual"), (OLD | NEW).items())
def test_other_spelling_in_a_pool_outdates_no_machine(field, size, usual):
    assert accepts(SCHEMA, pool(field, size))
    written, before = (NodePoolSpec.read(pool(field, value)) for value in (size, usual))
    assert pool_digest(written) == pool_digest(before)


@each_field
@pytest.mark.parametrize("size", INVALID)
def test_invalid_size_is_rejected_everywhere(field, size):
    assert not accepts(SCHEMA, pool(field, size))
    with pytest.raises(InvalidInput, match=rf"{field}\S*\.size"):
        NodePoolSpec.read(pool(field, size))
    with pytest.raises(InvalidInput, match=r"iaas\.disk\.size"):
        cluster(CLUSTER.replace("40G", json.dumps(size)))


@pytest.mark.parametrize("size", [19, 2049, "19Gi", "2.25T", "64Ti"])
def test_only_a_system_disk_is_limited_to_its_range(size):
    assert accepts(SCHEMA, pool("dataDisks", size))
    NodePoolSpec.read(pool("dataDisks", size))
    assert not accepts(SCHEMA, pool("disk", size))
    with pytest.raises(InvalidInput, match="20G to 2048G"):
        NodePoolSpec.read(pool("disk", size))
