"""The error answers of ROS, with the codes and messages of its API reference."""

from localcloud.core.errors import ApiError


def stack_not_found(name: str) -> ApiError:
    return ApiError(404, "StackNotFound", f"The Stack ({name}) could not be found.")


def stack_exists(name: str) -> ApiError:
    return ApiError(409, "StackExists", f"The Stack ({name}) already exists.")


def action_in_progress(name: str, action: str) -> ApiError:
    return ApiError(409, "ActionInProgress", f"Stack {name} already has an action ({action}) in progress.")


def resource_not_found(name: str, stack: str) -> ApiError:
    return ApiError(404, "ResourceNotFound", f"The Resource ({name}) could not be found in Stack {stack}.")


def resource_not_available(name: str) -> ApiError:
    return ApiError(404, "ResourceNotAvailable", f"The Resource ({name}) is not available.")


def not_supported(what: str) -> ApiError:
    """ROS rejects the request, or this local cloud does not emulate it."""
    return ApiError(400, "NotSupported", what)


def invalid_template(why: str) -> ApiError:
    return ApiError(400, "InvalidTemplate", why)


def invalid_section(name: str) -> ApiError:
    return ApiError(400, "InvalidTemplateSection", f"The template section is invalid: {name}")


def invalid_version(version: object) -> ApiError:
    return ApiError(
        400,
        "InvalidTemplateVersion",
        f'The template version is invalid: "ROSTemplateFormatVersion: {version}". '
        '"ROSTemplateFormatVersion" should be: 2015-09-01',
    )


def invalid_schema(why: str) -> ApiError:
    return ApiError(400, "InvalidSchema", why)


def invalid_reference(name: str, where: str) -> ApiError:
    """A Ref, Fn::GetAtt, DependsOn or condition refers to something that the template does not have."""
    return ApiError(
        400, "InvalidTemplateReference", f'The specified reference "{name}" (in {where}) is incorrect.'
    )


def invalid_attribute(resource: str, attribute: str) -> ApiError:
    return ApiError(
        400,
        "InvalidTemplateAttribute",
        f"The Referenced Attribute ({resource} {attribute}) is incorrect.",
    )


def circular_dependency(names: list[str]) -> ApiError:
    return ApiError(400, "CircularDependency", f"Circular Dependency Found: {', '.join(names)}")


def validation_failed(why: str) -> ApiError:
    return ApiError(400, "StackValidationFailed", why)


def property_type(where: str, why: str) -> ApiError:
    return ApiError(400, "InvalidTemplatePropertyType", f"{where}: {why}")


def unknown_parameter(name: str) -> ApiError:
    return ApiError(400, "UnknownUserParameter", f"The Parameter ({name}) was not defined in template.")


def missing_parameter(name: str) -> ApiError:
    return ApiError(400, "UserParameterMissing", f"The Parameter ({name}) was not provided.")
