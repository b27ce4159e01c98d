"""Stacks of the Resource Orchestration Service: a typed interface to its SDK."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from functools import cached_property
from itertools import takewhile
from typing import Any

from wdrip.clients.alibaba import CloudCalls, parse_time, sdk_config
from wdrip.clients.errors import NotFoundError
from wdrip.models.config.provider import Provider
from wdrip.planning.change.price import Quote

TIMEOUT_MINUTES = 60
"""How long ROS tries an operation; its default."""

_PAGE_SIZE = 50

_HOURS = {"/Hour": 1, "/Day": 24}
"""By the `PriceUnit` of an estimate. A price in any other unit, such as traffic, is not an hourly one."""


@dataclass(frozen=True)
class Stack:
    """A stack as GetStack returns it."""

    stack_id: str
    name: str
    status: str
    """E.g. `CREATE_IN_PROGRESS`."""
    reason: str
    outputs: Mapping[str, Any]
    """Output key to value (any JSON). It may be empty while an operation is running."""
    tags: Mapping[str, str]
    parameters: Mapping[str, str] = field(default_factory=dict)

    @property
    def in_progress(self) -> bool:
        return self.status.endswith("_IN_PROGRESS")

    @property
    def created(self) -> bool:
        """True if the stack exists as requested. A create that was rolled back does not count."""
        return self.status in ("CREATE_COMPLETE", "UPDATE_COMPLETE", "CHECK_COMPLETE")

    @property
    def deleted(self) -> bool:
        return self.status == "DELETE_COMPLETE"


@dataclass(frozen=True)
class StackResource:
    name: str
    """Logical id in the template."""
    type: str
    """E.g. `ALIYUN::ECS::VPC`."""
    status: str
    reason: str
    created: datetime | None
    updated: datetime | None


@dataclass(frozen=True)
class StackEvent:
    event_id: str
    name: str
    type: str
    status: str
    reason: str
    time: datetime | None


class RosClient:
    """Stacks in a provider's region. Every call raises wdrip's errors."""

    def __init__(self, provider: Provider) -> None:
        self._provider = provider
        self._region = provider.region
        self._call = CloudCalls(provider)

    def create_stack(
        self,
        name: str,
        template: Mapping[str, Any],
        parameters: Mapping[str, str],
        client_token: str,
        tags: Mapping[str, str],
        resource_group_id: str | None = None,
    ) -> str:
        """Start the creation of a stack; returns its id. The same `client_token` returns the same stack.

        A failed stack is not rolled back, so that its errors can be read; wdrip deletes it later.
        Raises AlreadyExistsError when there is a stack of that name.
        """
        request = self._models.CreateStackRequest(
            region_id=self._region,
            stack_name=name,
            template_body=json.dumps(template),
            parameters=self._parameters(self._models.CreateStackRequestParameters, parameters),
            client_token=client_token,
            disable_rollback=True,
            resource_group_id=resource_group_id,
            timeout_in_minutes=TIMEOUT_MINUTES,
            tags=[self._models.CreateStackRequestTags(key=key, value=value) for key, value in tags.items()],
        )
        return str(self._call(self._ros.create_stack, request, f"create stack {name}").stack_id)

    def update_parameters(
        self,
        stack_id: str,
        template: Mapping[str, Any],
        parameters: Mapping[str, str],
        client_token: str,
        *,
        may_replace: bool = False,
        tags: Mapping[str, str] | None = None,
    ) -> None:
        """Start a stack update. Pass every parameter: the value that ROS uses for others is unclear.

        may_replace: lets ROS delete and create a resource whose change is not possible in place.
        tags: replace all tags of the stack, and ROS passes them on to its resources. None keeps them.
        Raises NothingToChangeError when the stack already has these values, TemporaryError while another
        operation is running.
        """
        request = self._models.UpdateStackRequest(
            region_id=self._region,
            stack_id=stack_id,
            template_body=json.dumps(template),
            parameters=self._parameters(self._models.UpdateStackRequestParameters, parameters),
            use_previous_parameters=True,
            tags=tags and [self._models.UpdateStackRequestTags(key=key, value=tags[key]) for key in tags],
            replacement_option="Enabled" if may_replace else None,
            client_token=client_token,
            timeout_in_minutes=TIMEOUT_MINUTES,
        )
        self._call(self._ros.update_stack, request, f"update stack {stack_id}")

    def stack(self, stack_id: str) -> Stack | None:
        """Return the stack with this id, also after its deletion; None if ROS does not know it."""
        request = self._models.GetStackRequest(region_id=self._region, stack_id=stack_id)
        try:
            body = self._call(self._ros.get_stack, request, f"read stack {stack_id}")
        except NotFoundError:
            return None
        outputs = {entry["OutputKey"]: entry.get("OutputValue") for entry in body.outputs or []}
        # During an operation some outputs may have no value yet. Return all of them or none.
        if body.status.endswith("_IN_PROGRESS") and None in outputs.values():
            outputs = {}
        return Stack(
            stack_id=body.stack_id,
            name=body.stack_name,
            status=body.status,
            reason=body.status_reason or "",
            outputs=outputs,
            tags={tag.key: tag.value for tag in body.tags or []},
            parameters={
                parameter.parameter_key: parameter.parameter_value or ""
                for parameter in body.parameters or []
            },
        )

    def find_stack(self, name: str) -> str | None:
        """Return the id of the stack of that name that is not deleted, or None."""
        request = self._models.ListStacksRequest(
            region_id=self._region, stack_name=[name], page_size=_PAGE_SIZE
        )
        body = self._call(self._ros.list_stacks, request, f"look up stack {name}")
        existing = (entry for entry in body.stacks or [] if entry.status != "DELETE_COMPLETE")
        return next((str(entry.stack_id) for entry in existing if entry.stack_name == name), None)

    def resources(self, stack_id: str) -> list[StackResource]:
        """Return all resources of a stack; none when ROS does not know the stack."""
        request = self._models.ListStackResourcesRequest(region_id=self._region, stack_id=stack_id)
        try:
            body = self._call(
                self._ros.list_stack_resources, request, f"list the resources of stack {stack_id}"
            )
        except NotFoundError:
            return []
        return [
            StackResource(
                name=entry.logical_resource_id,
                type=entry.resource_type,
                status=entry.status,
                reason=entry.status_reason or "",
                created=parse_time(entry.create_time),
                updated=parse_time(entry.update_time),
            )
            for entry in body.resources or []
        ]

    def events(self, stack_id: str) -> list[StackEvent]:
        """Return all events of a stack, newest first, as ROS returns them."""
        events: list[StackEvent] = []
        for page in range(1, 1000):
            request = self._models.ListStackEventsRequest(
                region_id=self._region, stack_id=stack_id, page_number=page, page_size=_PAGE_SIZE
            )
            body = self._call(self._ros.list_stack_events, request, f"list the events of stack {stack_id}")
            entries = body.events or []
            events.extend(_parse_event(entry) for entry in entries)
            if len(entries) < _PAGE_SIZE:
                break
        return events

    def failures(self, stack_id: str) -> list[str]:
        """Return `<logical id> (<type>): <reason>` for each failed resource of a stack, oldest first.

        Failures from before the stack's latest update are left out.
        """
        update = ("ALIYUN::ROS::Stack", "UPDATE_IN_PROGRESS")
        recent = takewhile(lambda event: (event.type, event.status) != update, self.events(stack_id))
        failed = [event for event in recent if event.status.endswith("_FAILED")]
        # The stack's own failure is reported only if no resource explains it.
        resources = [event for event in failed if event.type != "ALIYUN::ROS::Stack"]
        return [f"{event.name} ({event.type}): {event.reason}" for event in reversed(resources or failed)]

    def delete_stack(self, stack_id: str) -> None:
        """Start deleting a stack and all its resources. A missing stack is ignored."""
        request = self._models.DeleteStackRequest(region_id=self._region, stack_id=stack_id)
        with suppress(NotFoundError):
            self._call(self._ros.delete_stack, request, f"delete stack {stack_id}")

    def validate_template(self, template: Mapping[str, Any]) -> None:
        """Validate a template with ROS. Raises PermanentError with the problem when it is not valid."""
        request = self._models.ValidateTemplateRequest(
            region_id=self._region, template_body=json.dumps(template)
        )
        self._call(self._ros.validate_template, request, "validate the template")

    def quote(self, template: Mapping[str, Any], parameters: Mapping[str, str]) -> dict[str, Quote]:
        """Return the hourly prices of a template's resources by logical id, for those that ROS can price."""
        request = self._models.GetTemplateEstimateCostRequest(
            region_id=self._region,
            template_body=json.dumps(template),
            parameters=self._parameters(self._models.GetTemplateEstimateCostRequestParameters, parameters),
        )
        body = self._call(self._ros.get_template_estimate_cost, request, "read the price of the stack")
        quotes = {}
        for name, entry in (body.resources or {}).items():
            result = entry["Result"] if entry.get("Success") else {}
            if hours := _HOURS.get(result.get("OrderSupplement", {}).get("PriceUnit", "")):
                order = result["Order"]
                quotes[name] = Quote(Decimal(str(order["TradeAmount"])) / hours, order["Currency"])
        return quotes

    def required_actions(
        self, template: Mapping[str, Any], parameters: Mapping[str, str], operations: Sequence[str]
    ) -> dict[str, set[str]]:
        """Return the RAM actions that ROS needs for these operations, such as `CreateStack`.

        Each action has the resource types that need it, or none if ROS does not name them.
        """
        request = self._models.GenerateTemplatePolicyRequest(
            # The SDK sends this template in the URL.
            template_body=json.dumps(template, separators=(",", ":")),
            parameters=self._parameters(self._models.GenerateTemplatePolicyRequestParameters, parameters),
            operation_types=list(operations),
            generate_options=["ResolveParameters", "MandatoryPolicy"],
        )
        body = self._call(self._ros.generate_template_policy, request, "ask ROS which permissions it needs")
        types = {
            entry.action: {
                use.resource_type for use in entry.action_policy_functions or [] if use.resource_type
            }
            for entry in body.policy_functions or []
        }
        return {
            action: types.get(action, set())
            for statement in (body.policy and body.policy.statement) or []
            if statement.effect == "Allow"
            for action in statement.action or []
        }

    @cached_property
    def _ros(self) -> Any:
        from alibabacloud_ros20190910.client import Client

        return Client(sdk_config(self._provider, self._provider.endpoints.ros))

    @cached_property
    def _models(self) -> Any:
        from alibabacloud_ros20190910 import models

        return models

    @staticmethod
    def _parameters(model: Any, parameters: Mapping[str, str]) -> list[Any]:
        return [model(parameter_key=key, parameter_value=value) for key, value in parameters.items()]


def _parse_event(entry: Any) -> StackEvent:
    return StackEvent(
        event_id=entry.event_id,
        name=entry.logical_resource_id,
        type=entry.resource_type,
        status=entry.status,
        reason=entry.status_reason or "",
        time=parse_time(entry.create_time),
    )
