"""Actions that describe what the cloud offers: regions, zones, images, instance types, what is in stock."""

from collections import Counter
from typing import Any

from localcloud.core.config import Image, InstanceType
from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import action
from localcloud.ecs.compatibility import boots, system_disks
from localcloud.ecs.instances import Instances
from localcloud.ecs.launch import find_image, region_of, supports_jumbo_frames
from localcloud.ecs.paging import page_of


class CatalogueActions:
    context: Context
    instances: Instances

    @action("DescribeRegions")
    async def describe_regions(self, _: RpcRequest) -> dict[str, Any]:
        regions = [
            {
                "RegionId": region.id,
                "LocalName": region.id,
                "RegionEndpoint": f"ecs.{region.id}.aliyuncs.com",
                "Status": "available",
            }
            for region in self.context.config.regions
        ]
        return {"Regions": {"Region": regions}}

    @action("DescribeZones")
    async def describe_zones(self, request: RpcRequest) -> dict[str, Any]:
        config = self.context.config
        region = config.region(region_of(request, config))
        types = {"InstanceTypes": [offered_type.id for offered_type in config.instance_types]}
        categories = {"DiskCategories": list(config.disk_categories)}
        zones = [
            {
                "ZoneId": zone,
                "LocalName": zone,
                "ZoneType": "AvailabilityZone",
                "AvailableInstanceTypes": types,
                "AvailableDiskCategories": categories,
                "AvailableResourceCreation": {"ResourceTypes": ["Instance", "Disk", "VSwitch"]},
            }
            for zone in (region.zones if region else ())
        ]
        return {"Zones": {"Zone": zones}}

    @action("DescribeImages")
    async def describe_images(self, request: RpcRequest) -> dict[str, Any]:
        """Images by id (several with commas), name or family."""
        region_of(request, self.context.config)
        ids = [identifier for identifier in request.string("ImageId").split(",") if identifier]
        family, name = request.string("ImageFamily"), request.string("ImageName")
        found = [
            _image(image)
            for image in self.context.config.images
            if (not ids or image.id in ids) and family in ("", image.family) and name in ("", image.id)
        ]
        page = page_of(found, request, "ImageId")
        return {"Images": {"Image": page.records}, "RegionId": request.string("RegionId"), **page.fields}

    @action("DescribeImageFromFamily")
    async def describe_image_from_family(self, request: RpcRequest) -> dict[str, Any]:
        """Return the family's last configured image as its newest; an empty answer if it has none."""
        region_of(request, self.context.config)
        family = request.string("ImageFamily", required=True)
        found = [_image(image) for image in self.context.config.images if image.family == family]
        return {"Image": found[-1] if found else {}}

    @action("DescribeInstanceTypes")
    async def describe_instance_types(self, request: RpcRequest) -> dict[str, Any]:
        """List instance types, filtered by name, family, and ranges of cores and memory (GiB)."""
        wanted, family = request.strings("InstanceTypes", maximum=10), request.string("InstanceTypeFamily")
        architecture = request.string("CpuArchitecture", choices=("X86", "ARM"))
        cores = (request.integer("MinimumCpuCoreCount"), request.integer("MaximumCpuCoreCount", 10**6))
        memory = (_gib(request, "MinimumMemorySize", 0), _gib(request, "MaximumMemorySize", 10**6))
        found = [
            _instance_type(offered_type)
            for offered_type in self.context.config.instance_types
            if (not wanted or offered_type.id in wanted)
            and family in ("", offered_type.family)
            and architecture in ("", offered_type.architecture)
            and cores[0] <= offered_type.cores <= cores[1]
            and memory[0] <= offered_type.memory_gib <= memory[1]
        ]
        page = page_of(found, request, "InstanceTypeId", minimum=1, maximum=1600)
        every = "MaxResults" not in request.params and "NextToken" not in request.params
        # Without MaxResults the API returns up to 1600 types at once.
        records = found if every else page.records
        return {
            "InstanceTypes": {"InstanceType": records},
            "NextToken": "" if every else page.fields["NextToken"],
        }

    @action("DescribeImageSupportInstanceTypes")
    async def describe_image_support_instance_types(self, request: RpcRequest) -> dict[str, Any]:
        config = self.context.config
        region_id, image = region_of(request, config), find_image(config, request.string("ImageId"))
        shown = ("InstanceTypeId", "InstanceTypeFamily", "CpuCoreCount", "MemorySize")
        fitting = [_instance_type(kind) for kind in config.instance_types if boots(kind, image)]
        types = [{name: kind[name] for name in shown} for kind in fitting]
        return {"RegionId": region_id, "ImageId": image.id, "InstanceTypes": {"InstanceType": types}}

    @action("DescribeAvailableResource")
    async def describe_available_resource(self, request: RpcRequest) -> dict[str, Any]:
        """What each zone has of one kind of resource, and whether it is in stock."""
        config = self.context.config
        region = config.region(region_of(request, config))
        destination = request.string(
            "DestinationResource", required=True, choices=("Zone", "InstanceType", "SystemDisk")
        )
        type_id, zone_id = request.string("InstanceType"), request.string("ZoneId")
        if destination == "SystemDisk" and not type_id:
            raise ApiError(
                400, "MissingParameter", "InstanceType is mandatory for DestinationResource SystemDisk."
            )
        zones = [zone for zone in (region.zones if region else ()) if zone_id in ("", zone)]
        described = [self._zone(zone, destination, type_id) for zone in zones]
        return {"AvailableZones": {"AvailableZone": described}}

    def _zone(self, zone: str, destination: str, type_id: str) -> dict[str, Any]:
        stock = self._in_stock(zone)
        config = self.context.config
        disks = (system_disks(kind, config) for kind in config.instance_types if kind.id == type_id)
        values = list(stock) if destination == "InstanceType" else next(disks, [])
        if destination == "InstanceType" and type_id:
            values = [item for item in values if item == type_id]
        if destination == "Zone":
            values = [zone]
        supported = [_availability(item, stock.get(item, True)) for item in values]
        resources = [{"Type": destination, "SupportedResources": {"SupportedResource": supported}}]
        usable = any(stock.values()) if not type_id else stock.get(type_id, False)
        return {
            **_availability(zone, usable),
            "ZoneId": zone,
            "AvailableResources": {"AvailableResource": resources},
        }

    def _in_stock(self, zone: str) -> dict[str, bool]:
        config = self.context.config
        used = Counter(
            instance["InstanceType"]
            for instance in self.instances.records.all()
            if instance["ZoneId"] == zone
        )
        limits = config.limits.stock
        return {
            offered_type.id: offered_type.id not in limits or used[offered_type.id] < limits[offered_type.id]
            for offered_type in config.instance_types
        }


def _availability(value: str, available: bool) -> dict[str, Any]:
    return {
        "Value": value,
        "Status": "Available" if available else "SoldOut",
        "StatusCategory": "WithStock" if available else "WithoutStock",
    }


def _gib(request: RpcRequest, name: str, default: float) -> float:
    text = request.string(name, pattern=r"[0-9]+(\.[0-9]+)?")
    return float(text) if text else default


def _image(image: Image) -> dict[str, Any]:
    return {
        "ImageId": image.id,
        "ImageName": image.id,
        "ImageFamily": image.family,
        "ImageOwnerAlias": "system",
        "OSName": image.os_name,
        "OSNameEn": image.os_name,
        "OSType": "linux",
        "Architecture": image.architecture,
        "Size": image.size_gib,
        "Status": "Available",
        "Usage": "none",
        "IsSupportCloudinit": True,
        "IsSupportIoOptimized": True,
        "CreationTime": "2021-06-23T00:00:00Z",
        "DiskDeviceMappings": {"DiskDeviceMapping": []},
        "Tags": {"Tag": []},
    }


def _instance_type(kind: InstanceType) -> dict[str, Any]:
    category = "Compute-optimized" if kind.family.startswith("ecs.c") else "General-purpose"
    return {
        "InstanceTypeId": kind.id,
        "InstanceTypeFamily": kind.family,
        "InstanceCategory": "Compute-optimized with GPU" if kind.gpus else category,
        "CpuArchitecture": kind.architecture,
        "CpuCoreCount": kind.cores,
        "MemorySize": kind.memory_gib,
        "GPUAmount": kind.gpus,
        "GPUSpec": kind.gpu,
        "LocalStorageCategory": "",
        "JumboFrameSupport": supports_jumbo_frames(kind),
    }
