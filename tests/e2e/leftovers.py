"""What of a cluster is still in the cloud: everything that could be billed or found by the next one."""

from tests.e2e.stack import Stack
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient


def machines(stack: Stack, cluster: str) -> list[str]:
    """Ids of the machines that carry the cluster's tag."""
    return [
        instance.instance_id
        for instance in EcsClient(stack.provider).instances(tags={names.TAG_CLUSTER: cluster})
    ]


def assert_nothing_left(stack: Stack, cluster: str) -> None:
    """Neither machine nor stack nor object of the cluster, but for what explains a failed create."""
    left = machines(stack, cluster)
    assert left == [], left
    assert RosClient(stack.provider).find_stack(names.stack_name(cluster)) is None
    assert EcsClient(stack.provider).security_groups.find({names.TAG_CLUSTER: cluster}) == {}
    bucket = Bucket(stack.provider)
    kept = [item.key for item in bucket.list(f"{names.BUCKET_PREFIX}/")]
    named = {key for key in kept if cluster in key or key.startswith(names.TRANSIT_PREFIX)}
    explaining = (names.logs_prefix(cluster), names.history_prefix(cluster))
    found = sorted(key for key in named if not key.startswith(explaining))
    assert found == [], found
