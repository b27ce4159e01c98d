"""Records as the API returns them."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from localcloud.ros.blueprint import Blueprint
from localcloud.ros.records import Event, Resource, Stack
from localcloud.ros.template.parameters import display_value
from localcloud.ros.template.template import Template

# The statuses in which ShowResourceProgress=EnabledIfCreateStack counts resources, by their beginning.
_CREATING = "CREATE_"
_MASKED_KEYS = ("AllowedValues", "Default")


def format_time(moment: datetime) -> str:
    """`YYYY-MM-DDThh:mm:ss`, UTC without a trailing Z."""
    return moment.strftime("%Y-%m-%dT%H:%M:%S")


def stack_summary(stack: Stack) -> dict[str, Any]:
    """Return a stack as ListStacks shows it, and the common part of GetStack."""
    summary: dict[str, Any] = {
        "StackId": stack.id,
        "StackName": stack.name,
        "RegionId": stack.region,
        "Status": stack.status,
        "StatusReason": stack.status_reason,
        "CreateTime": format_time(stack.created),
        "DisableRollback": stack.disable_rollback,
        "DeletionProtection": "Enabled" if stack.deletion_protection else "Disabled",
        "TimeoutInMinutes": stack.timeout_minutes,
        "StackType": "ROS",
        "StackDriftStatus": "NOT_CHECKED",
        "ServiceManaged": False,
        "ResourceGroupId": stack.resource_group_id,
        "Tags": stack.version.tags,
    }
    if stack.updated is not None:
        summary["UpdateTime"] = format_time(stack.updated)
    if stack.operation_info:
        summary["OperationInfo"] = stack.operation_info
    return summary


def stack_details(stack: Stack, blueprint: Blueprint, outputs: list[dict[str, Any]] | None) -> dict[str, Any]:
    """Return a stack as GetStack shows it; without outputs if `outputs` is None."""
    details = stack_summary(stack)
    details["TemplateDescription"] = blueprint.template.description
    details["Description"] = blueprint.template.description
    details["Parameters"] = display_parameters(blueprint)
    details["RamRoleName"] = stack.ram_role_name
    details["NotificationURLs"] = []
    if outputs is not None:
        details["Outputs"] = outputs
    if stack.rollback_failed_root_reason:
        details["RollbackFailedRootReason"] = stack.rollback_failed_root_reason
    return details


def display_parameters(blueprint: Blueprint) -> list[dict[str, str]]:
    """Declared and pseudo parameters, secrets masked."""
    values = {name: str(value) for name, value in blueprint.place.pseudo_parameters().items()}
    for name, parameter in blueprint.template.parameters.items():
        values[name] = display_value(parameter, blueprint.parameters[name])
    return [{"ParameterKey": key, "ParameterValue": value} for key, value in values.items()]


def progress(option: str, stack: Stack, resources: Mapping[str, Resource], total: int) -> dict[str, Any]:
    """Return the ResourceProgress that the option requests, or an empty mapping.

    `total` is the number of resources in the stack's template.
    """
    settled = [
        resource
        for resource in resources.values()
        if resource.status.endswith("_COMPLETE") and resource.exists
    ]
    if option == "PercentageOnly":
        done = len(settled) * 100 // total if total else 100
        if stack.status.startswith(("DELETE", "CREATE_ROLLBACK")):
            left = [resource for resource in resources.values() if resource.exists]
            done = 100 - (len(left) * 100 // total if total else 0)
        percent = 100 if stack.status.endswith("_COMPLETE") else done
        return {"StackOperationProgress": percent, "StackActionProgress": percent}
    if option != "EnabledIfCreateStack" or not stack.status.startswith(_CREATING):
        return {}
    working = [resource for resource in resources.values() if resource.status.endswith("_IN_PROGRESS")]
    failed = [resource for resource in resources.values() if resource.status.endswith("_FAILED")]
    return {
        "TotalResourceCount": total,
        "SuccessResourceCount": len(settled),
        "FailedResourceCount": len(failed),
        "InProgressResourceCount": len(working),
        "PendingResourceCount": max(total - len(settled) - len(failed) - len(working), 0),
        "InProgressResourceDetails": [
            {"ResourceName": resource.logical_id, "ResourceType": resource.type} for resource in working
        ],
    }


def event_entry(event: Event) -> dict[str, Any]:
    """Return an event as ListStackEvents shows it."""
    return {
        "EventId": event.id,
        "StackId": event.stack_id,
        "StackName": event.stack_name,
        "LogicalResourceId": event.logical_id,
        "PhysicalResourceId": event.physical_id,
        "ResourceType": event.resource_type,
        "Status": event.status,
        "StatusReason": event.status_reason,
        "CreateTime": format_time(event.created),
    }


def resource_entry(stack: Stack, resource: Resource) -> dict[str, Any]:
    """Return a resource as ListStackResources shows it, and the common part of GetStackResource."""
    return {
        "StackId": stack.id,
        "StackName": stack.name,
        "LogicalResourceId": resource.logical_id,
        "PhysicalResourceId": resource.physical_id,
        "ResourceType": resource.type,
        "Status": resource.status,
        "StatusReason": resource.status_reason,
        "CreateTime": format_time(resource.created),
        "UpdateTime": format_time(resource.updated),
        "ResourceDriftStatus": "NOT_CHECKED",
    }


def template_summary(template: Template) -> dict[str, Any]:
    """Return a template as ValidateTemplate shows it."""
    parameters = []
    for parameter in template.parameters.values():
        hidden = _MASKED_KEYS if parameter.no_echo else ()
        visible = {key: value for key, value in parameter.constraints.items() if key not in hidden}
        no_echo = "true" if parameter.no_echo else "false"
        parameters.append({**visible, "ParameterKey": parameter.name, "NoEcho": no_echo})
    resources = template.resources.values()
    outputs: list[dict[str, Any]] = [
        {"OutputKey": output.key, "Description": output.description, "Label": output.label}
        for output in template.outputs.values()
    ]
    return {
        "Description": template.description,
        "Parameters": parameters,
        "Outputs": [{key: value for key, value in output.items() if value is not None} for output in outputs],
        "ResourceTypes": {"Resources": sorted({resource.type for resource in resources}), "DataSources": []},
        "Resources": [
            {
                "LogicalResourceIdPattern": resource.logical_id,
                "ResourcePath": resource.logical_id,
                "ResourceType": resource.type,
            }
            for resource in resources
        ],
    }
