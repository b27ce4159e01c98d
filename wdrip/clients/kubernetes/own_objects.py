"""Reads and writes the objects that wdrip installs, by their manifests; and rewrites Secrets."""

from contextlib import suppress
from urllib.parse import quote

from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.any_objects import ObjectsApi
from wdrip.clients.kubernetes.api import WEBHOOK_SECONDS
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.clients.kubernetes.transport import METADATA, Json

_METADATA_LIST = METADATA.replace("PartialObjectMetadata", "PartialObjectMetadataList")


def describe_object(manifest: Json) -> str:
    return f"{manifest['kind']} {manifest['metadata']['name']}"


def is_ours(live_object: Json) -> bool | None:
    """True if wdrip manages any field of the object. None for a ServiceAccount without managedFields."""
    managers = {entry.get("manager") for entry in live_object["metadata"].get("managedFields") or ()}
    # A ServiceAccount with only a name has no field to manage, so its creator is unknown.
    if not managers and live_object["kind"] == "ServiceAccount":
        return None
    return FIELD_MANAGER in managers


class OwnObjectsApi(ObjectsApi):
    """Manages the objects that wdrip installs. Raises only PermanentError and TemporaryError."""

    def find(self, manifest: Json) -> Json | None:
        """Return the object of the manifest's kind and name, or None."""
        return self._read(_path(manifest), f"read {describe_object(manifest)}")

    def add(self, manifest: Json) -> None:
        """Create the object. Raises AlreadyExistsError if there is one."""
        path = f"{_path(manifest).rpartition('/')[0]}?fieldManager={FIELD_MANAGER}"
        self._call("POST", path, f"create {describe_object(manifest)}", manifest, seconds=WEBHOOK_SECONDS)

    def delete(self, manifest: Json) -> None:
        with suppress(NotFoundError):
            self._send(
                "DELETE", _path(manifest), f"delete {describe_object(manifest)}", seconds=WEBHOOK_SECONDS
            )

    def delete_bootstrap_tokens(self) -> None:
        path = "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io/token"
        self._send("DELETE", path, "delete the bootstrap tokens", seconds=WEBHOOK_SECONDS)

    def list_secret_names(self) -> dict[str, list[str]]:
        """Return the names of all Secrets by namespace, without reading their data."""
        names: dict[str, list[str]] = {}
        for page in self._pages("/api/v1/secrets", "list the Secrets", "", _METADATA_LIST):
            for item in page["items"] or ():
                names.setdefault(item["metadata"]["namespace"], []).append(item["metadata"]["name"])
        return names

    def rewrite_secret(self, namespace: str, name: str) -> None:
        """Send an empty patch. The API server stores the Secret again if its encryption is outdated."""
        path, action = f"/api/v1/namespaces/{namespace}/secrets/{name}", f"rewrite Secret {namespace}/{name}"
        with suppress(NotFoundError):
            self._send("PATCH", path, action, {"metadata": {}}, METADATA, WEBHOOK_SECONDS)


def _path(manifest: Json) -> str:
    """Return the object's API path. All kinds that wdrip installs have regular plurals."""
    version, metadata = manifest["apiVersion"], manifest["metadata"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    namespace = f"namespaces/{metadata['namespace']}/" if "namespace" in metadata else ""
    return f"{root}/{namespace}{manifest['kind'].lower()}s/{quote(metadata['name'])}"
