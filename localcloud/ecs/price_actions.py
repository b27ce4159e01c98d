"""The hourly price of machines with their disks. The rates are invented."""

from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest, invalid
from localcloud.core.rpc_service import action
from localcloud.ecs.compatibility import require_compatible
from localcloud.ecs.disk_parameters import parse_data_disks, parse_disk
from localcloud.ecs.launch import disk_size, find_image, find_instance_type, region_of
from localcloud.ecs.spot import market_price
from localcloud.network.records import Document

_PER_VCPU, _PER_GIB_OF_MEMORY, _PER_GPU = 0.15, 0.025, 8.0
_PER_GIB_OF_DISK = {"": 0.001, "PL0": 0.001, "PL1": 0.002, "PL2": 0.004, "PL3": 0.008}
"""By performance level."""
_ONLY_DEFAULT = {
    "ResourceType": "instance",
    "PriceUnit": "Hour",
    "Period": "1",
    "InternetMaxBandwidthOut": "0",
}


class PriceActions:
    context: Context

    @action("DescribePrice")
    async def describe_price(self, request: RpcRequest) -> dict[str, Any]:
        config = self.context.config
        region, zone = config.region(region_of(request, config)), request.string("ZoneId")
        if region and zone and zone not in region.zones:
            raise ApiError(404, "InvalidZoneId.NotFound", "The specified ZoneId does not exist.")
        for name, value in _ONLY_DEFAULT.items():
            if request.string(name, value) != value:
                raise invalid(name, f"is only emulated as {value}")
        amount = request.integer("Amount", 1, minimum=1, maximum=1000)
        prices = {name: price * amount for name, price in self._price_parts(request).items()}
        details = [{"Resource": name, **_amounts(price)} for name, price in prices.items()]
        price = {"Currency": "CNY", **_amounts(sum(prices.values())), "DetailInfos": {"DetailInfo": details}}
        return {"PriceInfo": {"Price": price, "Rules": {"Rule": []}}}

    def _price_parts(self, request: RpcRequest) -> dict[str, float]:
        context, config = self.context, self.context.config
        kind = find_instance_type(request.string("InstanceType", required=True), config)
        # The reference requires an image for the price of a system disk.
        image = find_image(config, request.string("ImageId", required=True))
        category = request.string("SystemDisk.Category", "cloud_efficiency", choices=config.disk_categories)
        require_compatible(kind, image, category, config)
        size = disk_size(request, "SystemDisk.Size", image)
        request.integer("SpotDuration", 1, minimum=0, maximum=1)
        strategies = ("NoSpot", "SpotAsPriceGo", "SpotWithPriceLimit")
        if request.string("SpotStrategy", "NoSpot", choices=strategies) == "NoSpot":
            instance = kind.cores * _PER_VCPU + kind.memory_gib * _PER_GIB_OF_MEMORY + kind.gpus * _PER_GPU
        else:
            instance = market_price(kind, context.accounts.state)
        return {
            "instanceType": instance,
            "systemDisk": _disk_price(parse_disk(request, context, "SystemDisk.", category, size)),
            "dataDisk": sum(map(_disk_price, parse_data_disks(request, context))),
        }


def _disk_price(disk: Document) -> float:
    return int(disk["Size"]) * _PER_GIB_OF_DISK[disk["PerformanceLevel"]]


def _amounts(price: float) -> dict[str, float]:
    return {"OriginalPrice": round(price, 6), "DiscountPrice": 0.0, "TradePrice": round(price, 6)}
