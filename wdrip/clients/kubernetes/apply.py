"""Server-side apply of manifests of any kind."""

import json
from urllib.parse import quote

from wdrip.clients.errors import (
    NotFoundError,
)
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.clients.kubernetes.transport import ApiTransport, Json, parse_object

_APPLY = "application/apply-patch+yaml"
"""Media type of a server-side apply; JSON is YAML, too."""


class ApplyApi(ApiTransport):
    """The calls of `ClusterApi` that find an object by its manifest."""

    def apply(self, manifest: Json, manager: str = FIELD_MANAGER) -> None:
        """Create the object, or give an existing one the manifest's fields (server-side apply).

        Fields that the same manager applied before and that the manifest lacks are removed.
        Raises NotFoundError when the API server does not serve its kind, or its namespace does not exist.
        """
        self._apply(manifest, f"fieldManager={manager}&force=true")

    def apply_without_force(self, manifest: Json, manager: str, *, dry_run: bool = False) -> Json:
        """Like `apply`, and return the object. Raises ConflictError instead of changing others' fields."""
        text = self._apply(manifest, f"fieldManager={manager}{'&dryRun=All' if dry_run else ''}")
        return parse_object(text, f"apply {manifest['kind']} {manifest['metadata']['name']}")

    def find_applied(self, manifest: Json) -> Json | None:
        """Return the object that the manifest describes; None if it or its kind does not exist."""
        action = f"read {manifest['kind']} {manifest['metadata']['name']}"
        try:
            return self._call("GET", self._discover_path(manifest, action), action)
        except NotFoundError:
            return None

    def _apply(self, manifest: Json, query: str) -> str:
        action = f"apply {manifest['kind']} {manifest['metadata']['name']}"
        path, body = self._discover_path(manifest, action), json.dumps(_with_default_protocols(manifest))
        return self._send("PATCH", f"{path}?{query}", action, body, kind=_APPLY)

    def _discover_path(self, manifest: Json, action: str) -> str:
        """Return the object's API path. Raises NotFoundError if its kind is not served."""
        version, kind, metadata = manifest["apiVersion"], manifest["kind"], manifest["metadata"]
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        # If `apiVersion` lacks the version, the server describes the group, which has no `resources`.
        resources = self._call("GET", root, action).get("resources", ())
        # Names with a slash are parts of an object, such as its status.
        api_resource = next(
            (resource for resource in resources if resource["kind"] == kind and "/" not in resource["name"]),
            None,
        )
        if api_resource is None:
            raise NotFoundError(f"cannot {action}: {version} has no kind {kind}")
        namespace = (
            f"namespaces/{metadata.get('namespace') or 'default'}/" if api_resource["namespaced"] else ""
        )
        return f"{root}/{namespace}{api_resource['name']}/{quote(metadata['name'])}"


def _with_default_protocols(manifest: Json) -> Json:
    """Set the default protocol of a Service's ports: server-side apply in Kubernetes 1.20 requires it."""
    spec = manifest.get("spec")
    if (manifest["apiVersion"], manifest["kind"]) != ("v1", "Service") or not isinstance(spec, dict):
        return manifest
    ports = spec.get("ports")
    # Leave invalid ports for the API server to reject.
    if not isinstance(ports, list) or not all(isinstance(port, dict) for port in ports):
        return manifest
    return {**manifest, "spec": {**spec, "ports": [{"protocol": "TCP", **port} for port in ports]}}
