"""Actions on data disks that are created on their own. They are records only: a machine gets no device."""

from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import action
from localcloud.ecs.instances import Instances
from localcloud.ecs.launch import parse_tags, region_of
from localcloud.network.identifiers import new_id
from localcloud.network.records import Document, Records


def _records(context: Context) -> Records:
    return Records(context.store, "data_disk", "DiskId", "InvalidDiskId.NotFound")


def describe_data_disks(context: Context, instances: Instances) -> list[Document]:
    """List the data disks for DescribeDisks. A deleted machine's disks remain, detached."""
    existing = {instance["InstanceId"] for instance in instances.visible()}
    return [
        disk
        | (
            {"Status": "In_use"}
            if disk["InstanceId"] in existing
            else {"Status": "Available", "InstanceId": ""}
        )
        for disk in _records(context).all()
    ]


class DataDiskActions:
    context: Context
    instances: Instances

    @action("CreateDisk", idempotent=True)
    async def create_disk(self, request: RpcRequest) -> dict[str, Any]:
        disk = {
            "DiskId": new_id("d"),
            "Type": "data",
            "RegionId": region_of(request, self.context.config),
            "ZoneId": request.string("ZoneId", required=True),
            "Category": request.string(
                "DiskCategory", required=True, choices=self.context.config.disk_categories
            ),
            "Size": request.integer("Size", 20, minimum=20, maximum=65536),
            "InstanceId": "",
            "DeleteWithInstance": False,
            "Tags": {"Tag": parse_tags(request)},
        }
        _records(self.context).save(disk)
        return {"DiskId": disk["DiskId"]}

    @action("AttachDisk")
    async def attach_disk(self, request: RpcRequest) -> dict[str, Any]:
        disk = _records(self.context).get(request.string("DiskId", required=True))
        instance = self.instances.get(request.string("InstanceId", required=True))
        if request.boolean("DeleteWithInstance"):
            raise ApiError(400, "InvalidParameter", "DeleteWithInstance is not emulated by the local cloud.")
        if disk["ZoneId"] != instance["ZoneId"]:
            raise ApiError(403, "ResourcesNotInSameZone", "The instance and the disk are in different zones.")
        if self.instances.records.find(disk["InstanceId"]) is not None:
            raise ApiError(403, "IncorrectDiskStatus", "The disk is already attached.")
        _records(self.context).save({**disk, "InstanceId": instance["InstanceId"]})
        return {}
