"""Spot instances: their parameters, the market, and the notice before one is reclaimed."""

import re
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from localcloud.core.accounts import AccountState
from localcloud.core.config import InstanceType
from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.network.records import Document

NOTICE_SECONDS = 300
TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


@dataclass(frozen=True)
class Bid:
    """The spot parameters of a launch. The price limit is 0 if the instance pays the market price."""

    strategy: str
    price_limit: float
    protected_hours: int

    @property
    def fields(self) -> dict[str, Any]:
        """The fields that DescribeInstances shows."""
        return {
            "SpotStrategy": self.strategy,
            "SpotPriceLimit": self.price_limit,
            "SpotDuration": self.protected_hours,
        }


def parse_bid(request: RpcRequest) -> Bid | None:
    """Return the launch's bid; None for a pay-as-you-go instance. Raises InvalidSpot* (400)."""
    strategy, limit = request.string("SpotStrategy", "NoSpot"), request.string("SpotPriceLimit")
    if strategy == "NoSpot":
        return None
    if strategy not in ("SpotAsPriceGo", "SpotWithPriceLimit"):
        raise ApiError(400, "InvalidSpotStrategy", "The specified SpotStrategy is not valid.")
    if (hours := request.string("SpotDuration", "1")) not in ("0", "1"):
        raise ApiError(400, "InvalidSpotDuration", "The specified SpotDuration is not valid.")
    if strategy == "SpotAsPriceGo":
        return Bid(strategy, 0.0, int(hours))
    if not re.fullmatch(r"[0-9]+(\.[0-9]{1,3})?", limit) or not float(limit):
        raise ApiError(400, "InvalidSpotPriceLimit", "The specified SpotPriceLimit is not valid.")
    return Bid(strategy, float(limit), int(hours))


def market_price(instance_type: InstanceType, account: AccountState) -> float:
    """Return the hourly price of a spot instance, without its disks."""
    return round(instance_type.cores * account.spot_price_per_vcpu, 3)


def require_offer(bid: Bid, instance_type: InstanceType, account: AccountState) -> None:
    """Raise ApiError if the market has no such instance for this bid."""
    if account.spot_sold_out:
        raise ApiError(
            403, "OperationDenied.NoStock", "The requested resource is sold out in the specified zone."
        )
    if 0 < bid.price_limit < market_price(instance_type, account):
        raise ApiError(
            400, "InvalidSpotPriceLimit.LowerThanPublicPrice", "The SpotPriceLimit is below the market price."
        )


def with_notice(instance: Document, seconds: float, context: Context) -> Document:
    """Return the instance as it is once ECS has announced that it reclaims it after that time."""
    if not instance.get("Spot"):
        raise ApiError(400, "InvalidParameter", "Only a spot instance can be reclaimed.")
    end = context.now() + timedelta(seconds=seconds)
    return {**instance, "Lock": "Recycling", "TerminationTime": end.strftime(TIME_FORMAT)}
