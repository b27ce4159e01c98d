"""Tells which service account credentials a Secret or a pod has."""

import base64
import json
from datetime import datetime

from wdrip.clients.kubernetes.objects.fields import Json, deleted_at, get_list, get_map, parse_time


def token_key_id(secret: Json) -> str:
    """Return the ID of the key that has signed the Secret's token; empty if it has no such token."""
    try:
        header = base64.b64decode(secret["data"]["token"]).partition(b".")[0]
        return str(json.loads(base64.urlsafe_b64decode(header + b"=="))["kid"])
    except (ValueError, KeyError, TypeError, RecursionError):
        return ""


def read_ca_before(pod: Json, moment: datetime) -> bool:
    """True if the pod has a service account volume, and a container that has run since before `moment`."""
    has_volume = any(
        "serviceAccountToken" in source or get_map(source, "configMap").get("name") == "kube-root-ca.crt"
        for volume in get_list(get_map(pod, "spec"), "volumes")
        for source in (volume, *get_list(get_map(volume, "projected"), "sources"))
    )
    starts = (
        parse_time(get_map(container, "state", "running").get("startedAt"))
        for key in ("initContainerStatuses", "containerStatuses")
        for container in get_list(get_map(pod, "status"), key)
    )
    return has_volume and not deleted_at(pod) and any(start and start < moment for start in starts)
