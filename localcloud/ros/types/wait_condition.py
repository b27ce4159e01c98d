"""ALIYUN::ROS::WaitConditionHandle and ALIYUN::ROS::WaitCondition.

Signals come by the SignalResource call. The link-local address that a real handle's CurlCli posts to is not
served here, so a handle offers no such attribute.
"""

import asyncio
import json
from datetime import timedelta
from typing import ClassVar

from localcloud.core.errors import ApiError
from localcloud.ros.properties import Property, Schema
from localcloud.ros.signals import Signals
from localcloud.ros.types.base import ResourceResult, ResourceType, Services, Step


class WaitConditionHandle(ResourceType):
    """The target of signals."""

    name = "ALIYUN::ROS::WaitConditionHandle"
    properties: ClassVar[Schema] = {
        "Mode": Property(allowed=("Full",)),
        "Count": Property("integer", minimum=-1),
    }

    def __init__(self, services: Services, signals: Signals) -> None:
        super().__init__(services)
        self._signals = signals

    async def create(self, step: Step) -> ResourceResult:
        """Create the handle, which consists only of an ID."""
        return ResourceResult(f"{step.stack_id}-{step.logical_id}-{step.token}")

    async def delete(self, step: Step) -> None:
        self._signals.forget(step.physical_id)


class WaitCondition(ResourceType):
    """Complete after enough success signals; failed after one failure or a time-out."""

    name = "ALIYUN::ROS::WaitCondition"
    properties: ClassVar[Schema] = {
        "Handle": Property(required=True),
        # Resource type reference: 1 to 43200 seconds.
        "Timeout": Property("integer", required=True, minimum=1, maximum=43200),
        "Count": Property("integer", minimum=0),
        "ShowProgressEvent": Property(allowed=("Enabled", "Disabled")),
    }
    attributes = frozenset(["Data", "ErrorData", "JoinedErrorData"])
    waits = True

    def __init__(self, services: Services, signals: Signals) -> None:
        super().__init__(services)
        self._signals = signals

    async def create(self, step: Step) -> ResourceResult:
        """Wait; the time counts from the first start, also across a restart of the cloud."""
        deadline = step.started + timedelta(seconds=step.properties["Timeout"])
        remaining = (deadline - self.context.now()).total_seconds()
        wanted = step.properties.get("Count", 1)
        try:
            async with asyncio.timeout(max(remaining, 0)):
                while not self._has_enough_signals(step.properties["Handle"], wanted):
                    await self._signals.next_arrival(step.properties["Handle"])
        except TimeoutError:
            received = len(self._signals.of(step.properties["Handle"]))
            raise ApiError(
                400, "WaitConditionTimeout", f"{received} of {wanted} received. Timed out."
            ) from None
        return ResourceResult(step.logical_id, self._outcome(step.properties["Handle"]))

    async def delete(self, step: Step) -> None:
        """There is nothing to remove."""

    def _has_enough_signals(self, handle: str, wanted: int) -> bool:
        signals = self._signals.of(handle)
        failures = [signal["Data"] for signal in signals if signal["Status"] == "FAILURE"]
        if failures:
            raise ApiError(400, "WaitConditionFailure", "; ".join(failures) or "A failure was signalled.")
        return len([signal for signal in signals if signal["Status"] == "SUCCESS"]) >= wanted

    def _outcome(self, handle: str) -> dict[str, str]:
        signals = self._signals.of(handle)
        data = {signal["UniqueId"]: signal["Data"] for signal in signals if signal["Status"] == "SUCCESS"}
        warnings = {signal["UniqueId"]: signal["Data"] for signal in signals if signal["Status"] == "WARNING"}
        return {
            "Data": json.dumps(data),
            "ErrorData": json.dumps(warnings),
            "JoinedErrorData": "; ".join(warnings.values()),
        }
