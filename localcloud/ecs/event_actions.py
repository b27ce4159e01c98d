"""System events, locks, reclaims and subscriptions. A test plans them; no event happens by itself."""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import action
from localcloud.ecs.instances import Instances
from localcloud.ecs.launch import region_of
from localcloud.ecs.paging import page_of
from localcloud.ecs.spot import NOTICE_SECONDS

_ENDED = ("Avoided", "Executed", "Canceled", "Failed")


class EventActions:
    context: Context
    instances: Instances

    @action("DescribeInstanceHistoryEvents")
    async def describe_instance_history_events(self, request: RpcRequest) -> dict[str, Any]:
        """List system events. Without InstanceEventCycleStatus, list only those that have ended."""
        region_of(request, self.context.config)
        ids = request.strings("ResourceId", maximum=100)
        statuses = request.strings("InstanceEventCycleStatus") or _ENDED
        found = [
            event
            for instance in self.instances.visible()
            if (event := instance.get("SystemEvent"))
            and (not ids or event["InstanceId"] in ids)
            and event["EventCycleStatus"]["Name"] in statuses
        ]
        page = page_of(found, request, "EventId")
        return {"InstanceSystemEventSet": {"InstanceSystemEventType": page.records}, **page.fields}

    def add_event_routes(self) -> None:
        def change(instance_id: str, **fields: Any) -> None:
            self.instances.records.save({**self.instances.get(instance_id), **fields})

        async def plan_event(path: Mapping[str, str], body: dict[str, Any]) -> None:
            not_before = self.context.now() + timedelta(seconds=body.get("seconds", 0))
            event = {
                "EventId": f"e{path['id'][1:]}",
                "InstanceId": path["id"],
                "ResourceType": "instance",
                "EventType": {"Name": body.get("type", "SystemMaintenance.Reboot")},
                "EventCycleStatus": {"Name": body.get("status", "Scheduled")},
                "NotBefore": not_before.strftime("%Y-%m-%dT%H:%M:%SZ"),
            }
            change(path["id"], SystemEvent=event)

        async def set_lock(path: Mapping[str, str], body: dict[str, Any]) -> None:
            """Lock the machine, so that it cannot be started. An empty `reason` unlocks it."""
            change(path["id"], Lock=body.get("reason", ""))

        async def set_heartbeat(path: Mapping[str, str], body: dict[str, Any]) -> None:
            """Show Cloud Assistant as connected with this last heartbeat, as after a forced reboot."""
            change(path["id"], StaleHeartbeat=body.get("time", ""))

        async def subscribe(path: Mapping[str, str], body: dict[str, Any]) -> None:
            """Convert the machine to a subscription, which cannot be deleted until it expires."""
            if self.instances.get(path["id"]).get("Spot"):
                raise ApiError(400, "InvalidParameter", "A spot instance cannot become a subscription.")
            end = self.context.now() + timedelta(days=body.get("days", 30))
            change(path["id"], ExpiredTime=end.strftime("%Y-%m-%dT%H:%MZ"))

        async def unsubscribe(path: Mapping[str, str], _: dict[str, Any]) -> None:
            change(path["id"], ExpiredTime="")

        async def reclaim(path: Mapping[str, str], body: dict[str, Any]) -> None:
            """Announce a spot instance's end, and remove it after `seconds`, even in its protected hour."""
            self.instances.reclaim(path["id"], body.get("seconds", NOTICE_SECONDS))

        self.context.add_admin_route("POST", "/machines/{id}/reclaim", reclaim)
        self.context.add_admin_route("DELETE", "/machines/{id}/subscription", unsubscribe)
        self.context.add_admin_route("PUT", "/machines/{id}/subscription", subscribe)
        self.context.add_admin_route("PUT", "/machines/{id}/heartbeat", set_heartbeat)
        self.context.add_admin_route("PUT", "/machines/{id}/event", plan_event)
        self.context.add_admin_route("PUT", "/machines/{id}/lock", set_lock)
