"""The errors with which the cloud denies a call."""

from types import SimpleNamespace

from wdrip.clients.errors import classify


def cloud_error(code: str, **details: object) -> Exception:
    return classify(SimpleNamespace(code=code, message="denied", status=403, **details), "call ECS")
