"""The actions of ROS, version 2019-09-10."""

from collections.abc import Iterable
from typing import Any, Literal, cast

from localcloud.core.account_resources import parse_resource_group
from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest, invalid
from localcloud.core.rpc_service import RpcService, action
from localcloud.network.backend import Network
from localcloud.ram.backend import Ram
from localcloud.ros import views
from localcloud.ros.engine.convergence import LiveResources
from localcloud.ros.engine.engine import Engine
from localcloud.ros.errors import (
    action_in_progress,
    not_supported,
    resource_not_available,
    resource_not_found,
    stack_exists,
    stack_not_found,
)
from localcloud.ros.permissions import generate_policy
from localcloud.ros.preview import estimate_costs, preview_resources
from localcloud.ros.records import Records, Resource, Stack, Version
from localcloud.ros.requests import (
    check_common_parameters,
    page_of,
    parse_parameters,
    parse_tags,
    parse_timeout_minutes,
    region_of,
    template_body,
)
from localcloud.ros.signals import Signals
from localcloud.ros.stack_blueprints import StackBlueprints
from localcloud.ros.template.parameters import resolve
from localcloud.ros.template.template import parse_template
from localcloud.ros.types.base import Services
from localcloud.ros.types.registry import Registry

# CreateStack: at most 255 characters, begins with a letter.
_NAME = r"[A-Za-z][A-Za-z0-9_-]{0,254}"
_DEFAULT_MINUTES = 60
_UPDATABLE = frozenset(
    [
        "CREATE_COMPLETE",
        "CREATE_FAILED",
        "UPDATE_COMPLETE",
        "UPDATE_FAILED",
        "ROLLBACK_COMPLETE",
        "ROLLBACK_FAILED",
    ]
)
_OPERATIONS = {"CreateStack": "CREATE", "UpdateStack": "UPDATE", "DeleteStack": "DELETE"}
_HANDLE, _CONDITION = "ALIYUN::ROS::WaitConditionHandle", "ALIYUN::ROS::WaitCondition"


class RosService(RpcService):
    """Stacks. Every action raises ApiError with the codes of the API reference."""

    name = "ros"
    version = "2019-09-10"

    def __init__(self, context: Context, network: Network, ram: Ram) -> None:
        super().__init__(context)
        self._signals = Signals(context.store)
        self._registry = Registry(Services(context, network, ram), self._signals)
        self._records = Records(context)
        self._blueprints = StackBlueprints(context.config, self._registry)
        self._engine = Engine(context, self._records, self._registry, self._blueprints)

    async def start(self) -> None:
        """Continue the operations that were running when the cloud ended."""
        self._engine.resume_all()

    @action("ValidateTemplate")
    async def validate_template(self, request: RpcRequest) -> dict[str, Any]:
        region = region_of(request, self.context.config)
        check_common_parameters(request)
        blueprint = self._blueprints.unbound(template_body(request), region, request.account_id)
        blueprint.check()
        return views.template_summary(blueprint.template)

    @action("GenerateTemplatePolicy")
    async def generate_template_policy(self, request: RpcRequest) -> dict[str, Any]:
        """Return the RAM policy that the resources of a template need. The call has no region."""
        check_common_parameters(request)
        if set(request.strings("GenerateOptions")) != {"ResolveParameters", "MandatoryPolicy"}:
            raise not_supported("The local cloud emulates only ResolveParameters with MandatoryPolicy.")
        operations = request.strings("OperationTypes") or list(_OPERATIONS)
        if unknown := sorted(set(operations) - _OPERATIONS.keys()):
            raise not_supported(f"The operation type {unknown[0]} is not emulated by the local cloud.")
        region, parameters = self.context.config.regions[0].id, parse_parameters(request)
        blueprint = self._blueprints.unbound(template_body(request), region, request.account_id, parameters)
        blueprint.check()
        return generate_policy(blueprint.active.values(), [_OPERATIONS[name] for name in operations])

    @action("GetTemplateEstimateCost")
    async def get_template_estimate_cost(self, request: RpcRequest) -> dict[str, Any]:
        region, parameters = region_of(request, self.context.config), parse_parameters(request)
        check_common_parameters(request)
        if request.string("StackId"):
            raise not_supported("The price of an update is not emulated by the local cloud.")
        blueprint = self._blueprints.unbound(template_body(request), region, request.account_id, parameters)
        # Unlike a validation, an estimate needs a value for every parameter.
        resolve(blueprint.template.parameters, parameters)
        blueprint.check()
        return {"Resources": estimate_costs(blueprint)}

    @action("PreviewStack")
    async def preview_stack(self, request: RpcRequest) -> dict[str, Any]:
        """Preview CreateStack, or UpdateStack of `StackId`."""
        check_common_parameters(request)
        if request.string("StackId"):
            stack = self._stack(request)
            stack.version = self._next_version(request, stack)
            stack_id = stack.id
        else:
            stack, stack_id = self._new_stack(request), ""
        blueprint = self._blueprints.of(stack, stack.version)
        blueprint.check()
        resources = preview_resources(blueprint, self._records, self._registry, stack_id)
        return {
            "Stack": {
                "StackName": stack.name,
                "RegionId": stack.region,
                "DisableRollback": stack.disable_rollback,
                "TimeoutInMinutes": stack.timeout_minutes,
                "Description": blueprint.template.description,
                "TemplateDescription": blueprint.template.description,
                "Parameters": views.display_parameters(blueprint),
                "Resources": resources,
            }
        }

    @action("CreateStack", idempotent=True)
    async def create_stack(self, request: RpcRequest) -> dict[str, Any]:
        check_common_parameters(request)
        stack = self._new_stack(request)
        self._blueprints.of(stack, stack.version).check()
        answer = {"StackId": stack.id}
        stack.policy, stack.first_parameters = request.policy, stack.version.parameters
        operation = self._engine.operation("CREATE", stack.timeout_minutes)
        with self._records.transaction():
            self._engine.begin(stack, operation)
            self.context.idempotency.remember(request, answer)
        return answer

    @action("UpdateStack", idempotent=True)
    async def update_stack(self, request: RpcRequest) -> dict[str, Any]:
        check_common_parameters(request)
        stack = self._idle_stack(request)
        if stack.status not in _UPDATABLE:
            raise not_supported(f"A stack in status {stack.status} cannot be updated.")
        version = self._next_version(request, stack)
        blueprint = self._blueprints.of(stack, version)
        blueprint.check()
        tainted = self._parse_tainted(request, blueprint.active)
        answer = {"StackId": stack.id}
        if request.boolean("DryRun"):
            return {**answer, "DryRunResult": {}}
        if not tainted and stack.status.endswith("_COMPLETE") and self._is_unchanged(stack, version):
            raise not_supported("Update the completely same stack is not supported.")
        operation = self._engine.operation(
            "UPDATE", parse_timeout_minutes(request, _DEFAULT_MINUTES), previous=stack.version
        )
        operation.tainted = tainted
        replacement = request.string("ReplacementOption", "Disabled", choices=("Enabled", "Disabled"))
        operation.replacement = replacement == "Enabled"
        stack.version, stack.policy = version, request.policy
        stack.updated = self.context.now()
        stack.parallelism = request.integer("Parallelism", stack.parallelism, minimum=0)
        with self._records.transaction():
            self._engine.begin(stack, operation)
            self.context.idempotency.remember(request, answer)
        return answer

    @action("DeleteStack")
    async def delete_stack(self, request: RpcRequest) -> dict[str, Any]:
        stack = self._idle_stack(request)
        if not stack.alive:
            raise stack_not_found(stack.id)
        if stack.deletion_protection:
            # The code of the real ROS is not documented.
            raise ApiError(
                400,
                "InvalidOperation.DeletionProtection",
                f"The deletion protection of stack {stack.name} is enabled; disable it first.",
            )
        stack.policy = request.policy
        operation = self._engine.operation("DELETE", stack.timeout_minutes)
        names = set(self._records.resources(stack.id))
        operation.retained = request.strings("RetainResources")
        if unknown := sorted(set(operation.retained) - names):
            raise resource_not_found(unknown[0], stack.name)
        if request.boolean("RetainAllResources"):
            operation.retained = sorted(names)
        stack.parallelism = request.integer("Parallelism", stack.parallelism, minimum=0)
        self._engine.begin(stack, operation)
        return {}

    @action("CancelStackOperation")
    async def cancel_stack_operation(self, request: RpcRequest) -> dict[str, Any]:
        """Stop the current operation; it then counts as failed."""
        stack = self._stack(request)
        kind = request.string("CancelType", "Safe", choices=("Safe", "Quick"))
        if stack.operation is None:
            raise not_supported(f"Stack {stack.name} has no operation in progress.")
        allowed = request.strings("AllowedStackOperations")
        if allowed and stack.operation.action not in allowed:
            raise action_in_progress(stack.name, stack.operation.action)
        self._engine.cancel(stack, cast(Literal["Safe", "Quick"], kind))
        return {}

    @action("GetStack")
    async def get_stack(self, request: RpcRequest) -> dict[str, Any]:
        """One stack with its outputs, also a deleted one."""
        stack = self._stack(request)
        option = request.string("OutputOption", "Enabled", choices=("Enabled", "Disabled"))
        show = request.string(
            "ShowResourceProgress",
            "Disabled",
            choices=("Disabled", "EnabledIfCreateStack", "PercentageOnly"),
        )
        blueprint = self._blueprints.of(stack, stack.version)
        live = LiveResources(self._records, stack.id)
        # The API reference does not promise outputs during an update or its rollback.
        has_outputs = option == "Enabled" and stack.status not in (
            "UPDATE_IN_PROGRESS",
            "ROLLBACK_IN_PROGRESS",
        )
        details = views.stack_details(stack, blueprint, blueprint.outputs(live) if has_outputs else None)
        resources = self._records.resources(stack.id)
        if counted := views.progress(show, stack, resources, len(blueprint.active)):
            details["ResourceProgress"] = counted
        return details

    @action("ListStacks")
    async def list_stacks(self, request: RpcRequest) -> dict[str, Any]:
        """Stacks of the region, newest first; deleted ones only if requested by status or id."""
        region = region_of(request, self.context.config)
        stacks = [
            stack
            for stack in reversed(self._records.stacks())
            if stack.region == region and stack.account_id == request.account_id
        ]
        wanted = [stack for stack in stacks if _matches(stack, request)]
        shown, paging = page_of(request, wanted)
        return {**paging, "Stacks": [views.stack_summary(item) for item in shown]}

    @action("ListStackEvents")
    async def list_stack_events(self, request: RpcRequest) -> dict[str, Any]:
        stack = self._stack(request)
        statuses, types = request.strings("Status"), request.strings("ResourceType")
        logical_ids = request.strings("LogicalResourceId")
        events = [
            event
            for event in self._records.events(stack.id)
            if event.status in (statuses or [event.status])
            and event.resource_type in (types or [event.resource_type])
            and event.logical_id in (logical_ids or [event.logical_id])
        ]
        shown, paging = page_of(request, events)
        return {**paging, "Events": [views.event_entry(item) for item in shown]}

    @action("ListStackResources")
    async def list_stack_resources(self, request: RpcRequest) -> dict[str, Any]:
        """Return all resources of a stack, also those not created yet."""
        stack = self._stack(request)
        resources = self._with_pending(stack)
        return {"Resources": [views.resource_entry(stack, resource) for resource in resources]}

    @action("GetStackResource")
    async def get_stack_resource(self, request: RpcRequest) -> dict[str, Any]:
        """One resource of a stack, with its attributes if requested."""
        stack = self._stack(request)
        resource = self._resource(request, stack)
        entry = views.resource_entry(stack, resource)
        entry["Description"] = resource.description
        entry["Metadata"] = resource.metadata
        asked = request.strings("ResourceAttributes")
        if request.boolean("ShowResourceAttributes") or asked:
            entry["ResourceAttributes"] = [
                {"ResourceAttributeKey": key, "ResourceAttributeValue": value}
                for key, value in resource.attributes.items()
                if key in (asked or [key])
            ]
        return entry

    @action("GetTemplate")
    async def get_template(self, request: RpcRequest) -> dict[str, Any]:
        for name in ("TemplateId", "ChangeSetId", "StackGroupName"):
            if request.string(name):
                raise not_supported(f"{name} is not emulated by the local cloud.")
        stack = self._stack(request)
        return {
            "StackId": stack.id,
            "RegionId": stack.region,
            "TemplateBody": stack.version.template_body,
            "Description": parse_template(stack.version.template_body).description,
        }

    @action("SetDeletionProtection")
    async def set_deletion_protection(self, request: RpcRequest) -> dict[str, Any]:
        stack = self._stack(request)
        wanted = request.string("DeletionProtection", required=True, choices=("Enabled", "Disabled"))
        if stack.status.startswith("DELETE_"):
            raise ApiError(
                400,
                "InvalidOperation.SetDeletionProtection",
                f"Fail to set deletion protection for Stack {stack.id}, it is in status {stack.status}.",
            )
        stack.deletion_protection = wanted == "Enabled"
        self._records.save_stack(stack)
        return {}

    @action("SignalResource")
    async def signal_resource(self, request: RpcRequest) -> dict[str, Any]:
        """Signal a wait condition, by its own name or its handle's."""
        stack = self._stack(request)
        status = request.string("Status", required=True, choices=("SUCCESS", "FAILURE", "WARNING"))
        unique_id = request.string("UniqueId", required=True, max_length=64)
        resource = self._resource(request, stack)
        handle = resource.physical_id
        if resource.type == _CONDITION:
            handle = str(resource.properties.get("Handle", ""))
        if resource.type not in (_HANDLE, _CONDITION) or not handle or not resource.exists:
            raise resource_not_available(resource.logical_id)
        self._signals.add(handle, unique_id, status)
        return {}

    def _new_stack(self, request: RpcRequest) -> Stack:
        region = region_of(request, self.context.config)
        name = request.string("StackName", required=True, pattern=_NAME)
        option = request.string("DeletionProtection", "Disabled", choices=("Enabled", "Disabled"))
        alive = [
            other
            for other in self._records.stacks()
            if other.alive and other.account_id == request.account_id
        ]
        if any(other.name == name and other.region == region for other in alive):
            raise stack_exists(name)
        if len(alive) >= self.context.config.limits.stacks:
            raise ApiError(403, "StackQuotaExceeded", "The number of stacks has reached its quota.")
        return Stack(
            name=name,
            region=region,
            account_id=request.account_id,
            version=Version(
                template_body=template_body(request),
                parameters=parse_parameters(request),
                tags=parse_tags(request),
            ),
            created=self.context.now(),
            disable_rollback=request.boolean("DisableRollback"),
            deletion_protection=option == "Enabled",
            timeout_minutes=parse_timeout_minutes(request, _DEFAULT_MINUTES),
            parallelism=request.integer("Parallelism", 0, minimum=0),
            ram_role_name=request.string("RamRoleName", max_length=64),
            resource_group_id=parse_resource_group(request, self.context),
        )

    def _next_version(self, request: RpcRequest, stack: Stack) -> Version:
        body = template_body(request)
        parameters = parse_parameters(request)
        if request.boolean("UsePreviousParameters"):
            declared = parse_template(body).parameters
            # The API reference says both "of the previous request" and "given at creation". This is the
            # reading that can surprise a caller.
            first = stack.version.parameters if stack.first_parameters is None else stack.first_parameters
            previous = {key: value for key, value in first.items() if key in declared}
            parameters = {**previous, **parameters}
        tags = parse_tags(request) or stack.version.tags
        return Version(template_body=body, parameters=parameters, tags=tags)

    def _is_unchanged(self, stack: Stack, version: Version) -> bool:
        old = self._blueprints.of(stack, stack.version)
        new = self._blueprints.of(stack, version)
        return (
            old.template.body == new.template.body
            and old.parameters == new.parameters
            and stack.version.tags == version.tags
        )

    def _parse_tainted(self, request: RpcRequest, known: Iterable[str]) -> list[str]:
        tainted = request.strings("TaintResources")
        if unknown := sorted(set(tainted) - set(known)):
            raise invalid("TaintResources", f"names {unknown[0]}, which the template does not have")
        return tainted

    def _stack(self, request: RpcRequest) -> Stack:
        region = region_of(request, self.context.config)
        stack_id = request.string("StackId", required=True)
        stack = self._records.stack(stack_id)
        if stack is None or stack.region != region or stack.account_id != request.account_id:
            raise stack_not_found(stack_id)
        return stack

    def _idle_stack(self, request: RpcRequest) -> Stack:
        stack = self._stack(request)
        if stack.operation is not None:
            raise action_in_progress(stack.name, stack.operation.action)
        return stack

    def _resource(self, request: RpcRequest, stack: Stack) -> Resource:
        logical_id = request.string("LogicalResourceId", required=True)
        resource = next(
            (resource for resource in self._with_pending(stack) if resource.logical_id == logical_id), None
        )
        if resource is None:
            raise resource_not_found(logical_id, stack.name)
        return resource

    def _with_pending(self, stack: Stack) -> list[Resource]:
        """Return the stack's resources in the template's order, those not started yet as INIT_COMPLETE."""
        found = self._records.resources(stack.id)
        busy = stack.operation is not None and stack.operation.action in ("CREATE", "UPDATE")
        listed = []
        for name, definition in self._blueprints.of(stack, stack.version).active.items():
            if name in found:
                listed.append(found.pop(name))
            elif busy:
                listed.append(
                    Resource(
                        stack_id=stack.id,
                        logical_id=name,
                        type=definition.type,
                        created=stack.created,
                        started=stack.created,
                        updated=stack.created,
                    )
                )
        return [*listed, *found.values()]


def _matches(stack: Stack, request: RpcRequest) -> bool:
    statuses = request.strings("Status")
    ids = [*request.strings("StackIds"), *filter(None, [request.string("StackId")])]
    names = request.strings("StackName")
    created = views.format_time(stack.created)
    after, before = request.string("StartTime").rstrip("Z"), request.string("EndTime").rstrip("Z")
    tags = request.records("Tag", ("Key", "Value"))
    return (
        (stack.status in statuses if statuses else stack.alive or bool(ids))
        and (not ids or stack.id in ids)
        and (not names or stack.name in names)
        and (not after or after <= created)
        and (not before or created <= before)
        and all(_has_tag(stack, tag) for tag in tags)
    )


def _has_tag(stack: Stack, wanted: dict[str, str]) -> bool:
    return any(
        tag["Key"] == wanted.get("Key") and tag["Value"] == wanted.get("Value", tag["Value"])
        for tag in stack.version.tags
    )
