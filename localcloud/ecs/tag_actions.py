"""Actions on tags of instances, and of the disks that were created with them."""

from dataclasses import replace
from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest, missing
from localcloud.core.rpc_service import action
from localcloud.ecs.instances import Instances
from localcloud.ecs.launch import parse_tags, region_of
from localcloud.ecs.paging import page_of
from localcloud.network.records import Document

_MAX_TAGS = 20
_MAX_RESOURCES = 50
_ROWS_PER_PAGE = 50


class TagActions:
    """Tag, untag and list. Only instances can be listed."""

    context: Context
    instances: Instances

    @action("TagResources")
    async def tag_resources(self, request: RpcRequest) -> dict[str, Any]:
        """Set tags on instances, replacing values of the same keys."""
        instances = self._resources(request)
        tags = parse_tags(request)
        if not tags:
            raise missing("Tag")
        changed = []
        for instance in instances:
            merged = {tag["TagKey"]: tag for tag in (*instance["Tags"], *tags)}
            if len(merged) > _MAX_TAGS:
                raise ApiError(400, "NumberExceed.Tags", f"A resource has at most {_MAX_TAGS} tags.")
            changed.append({**instance, "Tags": list(merged.values())})
        self._save(changed)
        return {}

    @action("UntagResources")
    async def untag_resources(self, request: RpcRequest) -> dict[str, Any]:
        """Remove tags by their keys (with All: every tag) from instances."""
        instances = self._resources(request)
        keys = request.strings("TagKey", maximum=_MAX_TAGS)
        every = request.boolean("All") and not keys
        if not keys and not every:
            raise missing("TagKey")
        changed = [
            {**instance, "Tags": [tag for tag in instance["Tags"] if not every and tag["TagKey"] not in keys]}
            for instance in instances
        ]
        self._save(changed)
        return {}

    @action("ListTagResources")
    async def list_tag_resources(self, request: RpcRequest) -> dict[str, Any]:
        region_of(request, self.context.config)
        _check_type(request)
        ids = request.strings("ResourceId", maximum=_MAX_RESOURCES)
        wanted = request.records("Tag", ("Key", "Value"))
        if not ids and not wanted:
            raise missing("ResourceId")
        rows = [
            {"ResourceId": instance["InstanceId"], "ResourceType": "instance", **tag}
            for instance in self.instances.visible()
            if (not ids or instance["InstanceId"] in ids) and _has_all(instance, wanted)
            for tag in instance["Tags"]
        ]
        numbered = [{**row, "Row": f"{row['ResourceId']}/{row['TagKey']}"} for row in rows]
        # This call has no page size, and always pages by token.
        paging = {"MaxResults": str(_ROWS_PER_PAGE), "NextToken": request.string("NextToken")}
        page = page_of(numbered, replace(request, params=paging), "Row")
        shown = [{key: value for key, value in row.items() if key != "Row"} for row in page.records]
        return {"TagResources": {"TagResource": shown}, "NextToken": page.fields["NextToken"]}

    def _resources(self, request: RpcRequest) -> list[Document]:
        region_of(request, self.context.config)
        ids = request.strings("ResourceId", maximum=_MAX_RESOURCES)
        if ids and request.string("ResourceType") == "disk":
            return [{"Tags": [], **self.instances.disks.get(disk_id)} for disk_id in ids]
        _check_type(request)
        if not ids:
            raise missing("ResourceId")
        for item in ids:
            found = self.instances.records.find(item)
            if found is None or found.get("Leaving"):
                raise ApiError(404, "InvalidResourceId.NotFound", f"The resource {item!r} does not exist.")
        return [self.instances.get(identifier) for identifier in ids]

    def _save(self, resources: list[Document]) -> None:
        with self.context.store.transaction():
            for resource in resources:
                (self.instances.disks if "DiskId" in resource else self.instances.records).save(resource)


def _check_type(request: RpcRequest) -> None:
    if request.string("ResourceType", required=True) != "instance":
        raise ApiError(
            400,
            "InvalidResourceType.NotSupported",
            "The local cloud does not support this resource type here.",
        )


def _has_all(instance: Document, wanted: list[dict[str, str]]) -> bool:
    tags = {tag["TagKey"]: tag["TagValue"] for tag in instance["Tags"]}
    return all(
        item.get("Key") in tags and tags[item["Key"]] == item.get("Value", tags[item["Key"]])
        for item in wanted
    )
