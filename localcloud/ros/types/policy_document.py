"""The schema of a RAM policy document inside a template."""

from localcloud.ros.properties import Property

_STATEMENT = {
    "Effect": Property(allowed=("Allow", "Deny")),
    "Action": Property("any"),
    "NotAction": Property("any"),
    "Resource": Property("any"),
    "Principal": Property("map"),
    "Condition": Property("map"),
}


def policy_document(*, required: bool = False, updatable: bool = False) -> Property:
    """Return a map of Version and Statement; RAM checks the statements."""
    return Property(
        "map",
        required=required,
        updatable=updatable,
        fields={
            "Version": Property(required=True),
            "Statement": Property("list", required=True, items=Property("map", fields=_STATEMENT)),
        },
    )
