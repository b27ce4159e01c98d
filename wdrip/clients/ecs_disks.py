"""Lists disks by tag. It avoids the ECS SDK, whose import would slow down a command."""

from collections.abc import Iterator
from dataclasses import dataclass

from wdrip.clients.alibaba import CloudCalls, Parameters, RpcSender, unwrap
from wdrip.models.config.provider import Provider


@dataclass(frozen=True)
class Disk:
    disk_id: str
    gigabytes: int
    instance_id: str
    """Empty unless it is attached."""
    outlives_instance: bool


class DescribeDisksRequest(Parameters):
    pass


def list_disks(provider: Provider, key: str, value: str) -> Iterator[Disk]:
    """Yield the region's disks with this tag; the filter finds at most 1,000. Raises wdrip's errors."""
    endpoint = provider.endpoints.ecs or f"https://ecs.{provider.region}.aliyuncs.com"
    send, call = RpcSender(provider, endpoint, "2014-05-26"), CloudCalls(provider)
    request = DescribeDisksRequest({"Tag.1.Key": key, "Tag.1.Value": value}, MaxResults="100")
    while True:
        body = call(send, request, "list disks")
        for entry in unwrap(body, "Disks", "Disk"):
            instance_id = entry.get("InstanceId", "")
            outlives = not (instance_id and entry.get("DeleteWithInstance"))
            yield Disk(entry["DiskId"], int(entry["Size"]), instance_id, outlives)
        if not body.get("NextToken"):
            return
        request["NextToken"] = body["NextToken"]
