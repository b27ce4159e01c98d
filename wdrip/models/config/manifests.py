"""Manifests of the user's own add-ons, read from YAML files."""

import gzip
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import PurePath
from typing import Annotated, Any

import yaml
from pydantic import Field, Strict, TypeAdapter

from wdrip.errors import InvalidInput
from wdrip.models.base.parsing import Document, StoredDocument

MAX_BYTES = 20_000_000
"""Size limit of all manifests together, as JSON; far more than any published add-on needs."""

_FIRST = ("Namespace", "CustomResourceDefinition")
"""Kinds that are applied first, because other objects depend on them."""


class Addons(StoredDocument):
    """What is installed into the new cluster besides kubeadm's own add-ons."""

    metrics_server: Annotated[bool, Strict()] = Field(
        default=False,
        alias="metricsServer",
        description="Install metrics-server, for `kubectl top` and horizontal autoscaling. Its package has "
        "to be in the bucket: `wdrip build --addon metrics-server --upload`.",
    )
    network_policy: Annotated[bool, Strict()] = Field(
        default=False,
        alias="networkPolicy",
        description="Enforce NetworkPolicies, with the firewall part of kube-router. Its package has to be "
        "in the bucket: `wdrip build --addon network-policy --upload`.",
    )
    manifests: list[str] = Field(
        default_factory=list,
        description="Files with manifests, relative to this one. They are applied once, when the "
        "cluster is created; later changes in the cluster are not reverted.",
    )


class Manifest(Document):
    """One object of a file."""

    file: str
    """The file's name, without its folder."""
    content: dict[str, Any]
    """With `apiVersion`, `kind` and `metadata.name`."""

    @property
    def description(self) -> str:
        """E.g. `ccm.yaml: Deployment kube-system/ccm`."""
        metadata = self.content["metadata"]
        where = f"{metadata['namespace']}/" if metadata.get("namespace") else ""
        return f"{self.file}: {self.content['kind']} {where}{metadata['name']}"


_MANIFESTS = TypeAdapter(list[Manifest])


_TEXT = re.compile(r".*:|=$|\d{4}-\d\d-\d\d$")
"""Values that kubectl reads as text. PyYAML reads `22:22` as 1342 and a date as an object, and fails at
`=`."""


class _Loader(yaml.CSafeLoader):
    """Reads values without quotes as kubectl does."""

    yaml_implicit_resolvers = {  # noqa: RUF012 - as PyYAML declares it
        first: [("tag:yaml.org,2002:str", _TEXT), *resolvers]
        for first, resolvers in yaml.CSafeLoader.yaml_implicit_resolvers.items()
    }


def read_manifests(field: str, name: str, text: str) -> Iterator[Manifest]:
    """Yield the objects of a file, and the items of a list such as a `ConfigMapList`.

    Raises InvalidInput that names `field` and the document, counted from 1.
    """
    remedy = f"fix {name}; `kubectl apply --dry-run=client -f {name}` shows more"
    try:
        documents = list(yaml.load_all(text, _Loader))
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        where = f" (line {mark.line + 1})" if mark else ""
        raise InvalidInput(field, f"{name} is not YAML{where}", remedy) from None
    for number, document in enumerate(documents, 1):
        for item in _objects(document):
            missing = _find_missing_field(item)
            if missing:
                raise InvalidInput(field, f"document {number} of {name} has no {missing}", remedy)
            try:
                content = json.loads(json.dumps(item))
            except (TypeError, ValueError, RecursionError):
                problem = f"document {number} of {name} cannot be written as JSON"
                raise InvalidInput(field, problem, remedy) from None
            yield Manifest(file=PurePath(name).name, content=content)
    if not any(documents):
        raise InvalidInput(field, f"{name} has no object", "leave it out")


def pack_manifests(manifests: Sequence[Manifest]) -> bytes:
    """Return the manifests compressed, with Namespaces and CRDs first. Raises InvalidInput if too large."""
    ordered = sorted(manifests, key=lambda each: each.content["kind"] not in _FIRST)
    content = _MANIFESTS.dump_json(ordered)
    if len(content) > MAX_BYTES:
        problem = f"has {len(content) / 1e6:.0f} MB of objects, more than {MAX_BYTES / 1e6:.0f}"
        raise InvalidInput("addons.manifests", problem, "apply some of them yourself afterwards")
    return gzip.compress(content, mtime=0)


def unpack_manifests(content: bytes) -> list[Manifest]:
    return _MANIFESTS.validate_python(json.loads(gzip.decompress(content)))


def _objects(document: Any) -> Iterable[Any]:
    items = document.get("items") if isinstance(document, dict) else None
    if isinstance(items, list):
        return items
    return () if document is None else (document,)


def _find_missing_field(content: Any) -> str:
    """Return the first required field that the object lacks; empty if it is complete."""
    if not isinstance(content, dict):
        return "keys"
    metadata = content.get("metadata")
    fields = {
        "apiVersion": content.get("apiVersion"),
        "kind": content.get("kind"),
        "metadata.name": metadata.get("name") if isinstance(metadata, dict) else None,
    }
    return next((name for name, value in fields.items() if not isinstance(value, str) or not value), "")
