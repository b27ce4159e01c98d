"""Reads and writes objects of any kind by API path. A rejected write keeps the API server's message."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self
from urllib.parse import quote

from wdrip.clients.errors import NotFoundError, translate_errors
from wdrip.clients.kubernetes.api import WEBHOOK_SECONDS
from wdrip.clients.kubernetes.transport import ApiTransport, Json, _read_body
from wdrip.models.objects.steps import FIELD_MANAGER
from wdrip.models.sandbox.dump import ApiResource

_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_METADATA_LIST = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"


@dataclass
class RejectedError(Exception):
    """The API server rejected a write. The fields are those of its Status object."""

    status: int
    reason: str
    message: str
    fields: tuple[str, ...] = ()
    """The fields that the API server found invalid."""


class ObjectsApi(ApiTransport):
    """Reads and writes any object. A rejected write raises RejectedError."""

    @classmethod
    def sharing(cls, session: ApiTransport) -> Self:
        """Return a client that uses the connections of an open session."""
        return cls(session._api)

    def list_resources(self) -> list[ApiResource]:
        """Return the resources that are stored in etcd, each in its most preferred version."""
        resources: dict[str, ApiResource] = {}
        for group, version in self._list_group_versions():
            path = f"/apis/{group}/{version}" if group else f"/api/{version}"
            discovery = self._read(path, f"list the kinds of {path}") or {}
            for entry in discovery.get("resources") or ():
                is_subresource = "/" in entry["name"]
                if not is_subresource and "list" in (entry.get("verbs") or ()):
                    resource = ApiResource(
                        group=group,
                        version=version,
                        kind=entry["kind"],
                        plural=entry["name"],
                        short_names=entry.get("shortNames") or (),
                        namespaced=entry["namespaced"],
                    )
                    resources.setdefault(resource.name, resource)
        return list(resources.values())

    def _list_group_versions(self) -> list[tuple[str, str]]:
        """Return (group, version) of every API that is not aggregated, with preferred versions first."""
        services = self._list(_API_SERVICES, "list the APIs")
        aggregated = {api["spec"].get("group") for api in services if api["spec"].get("service")}
        versions = [("", "v1")]
        for group in self._call("GET", "/apis", "list the API groups")["groups"]:
            if group["name"] not in aggregated:
                versions += [(group["name"], version["version"]) for version in group["versions"]]
        return versions

    def iterate(self, path: str, resource: ApiResource) -> Iterator[Json]:
        """Yield a collection's objects, a page at a time. Raises NotFoundError if its kind is not served."""
        head = {"apiVersion": resource.api_version, "kind": resource.kind}
        for page in self._pages(path, f"list {resource.name}", ""):
            yield from (head | item for item in page["items"] or ())

    def iterate_if_served(self, path: str, resource: ApiResource) -> Iterator[Json]:
        try:
            yield from self.iterate(path, resource)
        except NotFoundError:
            return

    def iterate_metadata(self, path: str, labels: str) -> Iterator[Json]:
        """Yield a collection's objects that match a label selector, without their content."""
        for page in self._pages(path, f"list {path}", f"labelSelector={quote(labels)}", _METADATA_LIST):
            yield from page["items"] or ()

    def read(self, path: str) -> Json | None:
        return self._read(path, f"read {'/'.join(path.split('/')[-2:])}")

    def create(self, path: str, content: Json) -> Json:
        """Create an object. `path` is the object's own path, including its name."""
        return self._write("POST", path.rpartition("/")[0], content)

    def replace(self, path: str, content: Json) -> Json:
        return self._write("PUT", path, content)

    def merge(self, path: str, patch: Json) -> Json:
        return self._write("PATCH", path, patch, "application/merge-patch+json")

    def _write(self, method: str, path: str, body: Json, media_type: str = "application/json") -> Json:
        """Send a write and return the resulting object. Raises RejectedError if the server rejects it."""
        action = f"write to {path}"
        with translate_errors(action):
            response = self._api.call_api(
                method,
                f"{self._api.configuration.host}{path}?fieldManager={FIELD_MANAGER}",
                header_params={"Accept": "application/json", "Content-Type": media_type},
                body=body,
                _request_timeout=WEBHOOK_SECONDS,
            )
            text = _read_body(response.response, action).decode(errors="replace")
        try:
            answer = dict(json.loads(text))
        except (ValueError, TypeError):
            # A path that is not served gets plain text.
            raise RejectedError(response.status, "", text.strip()[:200]) from None
        if 200 <= response.status < 300:
            return answer
        causes = (answer.get("details") or {}).get("causes") or ()
        fields = tuple(cause.get("field", "") for cause in causes)
        raise RejectedError(response.status, answer.get("reason", ""), answer.get("message", ""), fields)
