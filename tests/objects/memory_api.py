"""An API server that only stores objects, below the real client."""

import io
import json
from contextlib import nullcontext
from types import SimpleNamespace
from urllib.parse import urlsplit
from uuid import uuid4

from tests.objects.items import RESOURCES
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.planning.objects.kinds import collection_path, key_of, object_path


class MemoryApi:
    configuration = SimpleNamespace(host="")

    def __init__(self, *items):
        self.objects, self.writes = {}, []
        self.intercept = lambda method, path, respond: respond()
        """Returns status and body."""
        self.put(*items)

    def open(self):
        return nullcontext(ClusterApi(self))

    def put(self, *items):
        self.objects |= {_path(item): item for item in items}

    def delete(self, *items):
        for item in items:
            del self.objects[_path(item)]

    def find(self, item):
        return self.objects.get(_path(item))

    def call_api(self, method, url, body=None, **_):
        path = urlsplit(url).path
        status, answer = self.intercept(method, path, lambda: self._respond(method, path, body))
        text = answer if isinstance(answer, str) else json.dumps(answer)
        return SimpleNamespace(status=status, reason="", headers={}, response=io.BytesIO(text.encode()))

    def _respond(self, method, path, body):
        if method == "GET":
            found = self.objects.get(path) or self._list(path)
            return (200, found) if found else (404, {"reason": "NotFound", "message": "not found"})
        if method == "POST":
            if self.find(body):
                return 409, {"reason": "AlreadyExists", "message": "already exists"}
            body = body | {"metadata": body["metadata"] | {"uid": uuid4().hex, "resourceVersion": "1"}}
        elif method == "PATCH":
            old, metadata = self.objects[path.removesuffix("/status")], body.get("metadata", {})
            if metadata.get("resourceVersion") not in (None, old["metadata"]["resourceVersion"]):
                return 409, {"reason": "Conflict", "message": "the object has been modified"}
            body = old | body | {"metadata": old["metadata"] | metadata}
        self.put(body)
        self.writes.append(f"{method} {body['kind']}/{body['metadata']['name']}")
        return 200, body

    def _list(self, path):
        served = {}
        for resource in RESOURCES.values():
            entry = {"name": resource.plural, "shortNames": resource.short_names, "verbs": ["list"]}
            version = collection_path(resource).rpartition("/")[0]
            served.setdefault(version, []).append(entry | resource.model_dump(include={"kind", "namespaced"}))
            if path.startswith(version) and path.endswith(f"/{resource.plural}"):
                items = [item for item in list(self.objects.values()) if item["kind"] == resource.kind]
                places = ((item, ("", key_of(item)[0])) for item in items)
                return {
                    "items": [
                        item
                        for item, where in places
                        if path in [collection_path(resource, one) for one in where]
                    ]
                }
        groups = sorted({resource.group for resource in RESOURCES.values()} - {""})
        return {
            "/readyz/etcd": "ok",
            "/apis/apiregistration.k8s.io/v1/apiservices": {"items": []},
            "/apis": {"groups": [{"name": group, "versions": [{"version": "v1"}]} for group in groups]},
            **{version: {"resources": entries} for version, entries in served.items()},
        }.get(path)


def _path(item):
    return object_path(RESOURCES[item["kind"]], key_of(item))
