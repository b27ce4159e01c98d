"""Manifests of the user's own add-ons, read from YAML files."""

import gzip
import json
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import PurePath
from typing import Annotated, Any

import yaml
from pydantic import Field, Strict, TypeAdapter

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import Cause, find_lookalike
from wdrip.models.base.files.excerpts import ITEM, Lines, nothing_is_public
from wdrip.models.base.files.kubectl import read_as_kubectl
from wdrip.models.base.files.shapes import Verbatim
from wdrip.models.base.files.source import MANIFESTS, Source
from wdrip.models.base.files.syntax_errors import syntax_error
from wdrip.models.base.files.tree import MAPPING, Node, NodeError, parse_documents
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
    network_policy: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="networkPolicy",
        description="Enforce NetworkPolicies, with the firewall part of kube-router. On for a new cluster "
        "with wdrip's pod network and Kubernetes 1.34 or later.",
    )
    manifests: Annotated[list[str], Verbatim()] = Field(
        default_factory=list,
        description="Files with manifests, relative to this one. A create applies their objects, "
        "and `wdrip apply` those that have changed in the files. Nothing is deleted.",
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


def read_manifests(field: str, name: str, text: str) -> Iterator[Manifest]:
    """Parse manifests from `text`, the content of the file `name`. See `parse_manifests`."""
    return parse_manifests(field, Source.of_text(text, name, MANIFESTS))


def parse_manifests(field: str, source: Source) -> Iterator[Manifest]:
    """Yield the objects of a file as kubectl reads them, and the items of a list such as a `ConfigMapList`.

    Raises InvalidInput that names `field`, or the file if it exceeds a limit.
    """
    name, is_empty = source.name, True
    try:
        for number, node in enumerate(parse_documents(source), 1):
            document = read_as_kubectl(node)
            is_empty = is_empty and not document
            for item in _objects(document):
                if problem := _check_required_fields(item, f"document {number} of {name}"):
                    raise _incomplete_object_error(field, problem, node, source)
                yield Manifest(file=PurePath(name).name, content=item)
    except yaml.MarkedYAMLError as error:
        invalid = syntax_error(error, _lines(source, error.problem_mark.line if error.problem_mark else 0))
        raise InvalidInput(field, f"{name} {invalid.problem}", invalid.remedy) from None
    except NodeError as error:
        invalid = error.in_file(_lines(source, error.line))
        raise InvalidInput(field, f"{name} {invalid.problem}", invalid.remedy) from None
    if is_empty:
        raise InvalidInput(field, f"{name} has no object", "leave it out")


def _incomplete_object_error(field: str, problem: str, node: Node, source: Source) -> InvalidInput:
    """Return the error for an object that lacks a field, naming a lookalike character if it has one."""
    line, remedy = node.line, f"fix it; `kubectl apply --dry-run=client -f {source.name}` shows more"
    if lookalike := _find_lookalike_node(node):
        line, (cause, remedy) = lookalike
        problem = f"{problem}: it {cause}"
    return InvalidInput(field, problem, f"{remedy} ({_lines(source, node.line).locate(line)})")


def pack_manifests(manifests: Iterable[Manifest]) -> bytes:
    """Return the manifests compressed, with Namespaces and CRDs first.

    Raises InvalidInput at the object that exceeds the limit, so that the remaining files are not parsed.
    """
    first, others, size = list[bytes](), list[bytes](), len("[")
    for manifest in manifests:
        content = manifest.model_dump_json().encode()
        size += len(content) + len(",")
        if size > MAX_BYTES:
            problem = f"has more than {MAX_BYTES / 1e6:.0f} MB of objects once {manifest.file} is added"
            raise InvalidInput("addons.manifests", problem, "apply some of them yourself afterwards")
        (first if manifest.content["kind"] in _FIRST else others).append(content)
    return gzip.compress(b"[%b]" % b",".join(first + others), mtime=0)


def unpack_manifests(content: bytes) -> list[Manifest]:
    return _MANIFESTS.validate_python(json.loads(gzip.decompress(content)))


def _objects(document: Any) -> Iterator[Any]:
    """Yield the document's Kubernetes objects: the items if it is a list, and otherwise the document."""
    if document is None:
        return
    if not isinstance(document, dict) or "items" not in document:
        yield document
        return
    kind, items = document.get("kind"), document["items"]
    has_list_kind = isinstance(kind, str) and kind.endswith("List")
    if has_list_kind and items is None:
        return  # `items: null` is an empty list.
    if not isinstance(items, list):
        yield document
        return
    for item in items:
        # The API server leaves the type out of the items of a typed list.
        if has_list_kind and isinstance(item, dict) and not item.get("kind") and not item.get("apiVersion"):
            yield item | {"apiVersion": document.get("apiVersion"), "kind": str(kind).removesuffix("List")}
        else:
            yield from _objects(item)


def _lines(source: Source, line: int) -> Lines:
    """Return the lines for an error in `line`, hiding the values of Secrets and environment variables."""
    lines = Lines.of(source, nothing_is_public)
    separators = [number for number, text in enumerate(lines.lines) if text.startswith("---")]
    document_start = max((number for number in separators if number < line), default=0)
    document_end = min((number for number in separators if number > line), default=len(lines.lines))
    if any("Secret" in text for text in lines.lines[document_start:document_end]):
        return replace(lines, is_public=lambda key, _: key in ("apiVersion", "kind"))
    return replace(lines, is_public=_is_public)


def _is_public(key: str, parent: str) -> bool:
    """True unless the value may be an environment variable's, or the data of a Secret or ConfigMap."""
    is_variable = "value" in (key, parent) or (key == ITEM and parent in ("env", "name"))
    is_data = parent in ("data", "stringData")
    return not (is_variable or is_data)


def _find_lookalike_node(node: Node) -> tuple[int, Cause] | None:
    """Find a lookalike character that explains a missing field, at the top level or in `metadata`."""
    pairs = list(node.pairs()) if node.kind is MAPPING else []
    suspects = [node, *(key for key, _ in pairs)]
    suspects += [value for key, value in pairs if key.text in ("apiVersion", "kind")]
    for metadata in (value for key, value in pairs if key.text == "metadata"):
        suspects += [metadata, *metadata.children[::2]]  # Keys and values alternate.
    return next(((item.line, cause) for item in suspects if (cause := find_lookalike(item.text))), None)


def _check_required_fields(content: Any, subject: str) -> str:
    """Say which required field the object lacks; empty if it is complete."""
    if not isinstance(content, dict):
        return f"{subject} has no keys"
    metadata = content.get("metadata")
    fields = {
        "apiVersion": content.get("apiVersion"),
        "kind": content.get("kind"),
        "metadata.name": metadata.get("name") if isinstance(metadata, dict) else None,
    }
    for name, value in fields.items():
        if not isinstance(value, str) or not value:
            return f"{subject} has no {name}"
        # Some names, such as a Role's, may have any character.
        if name != "metadata.name" and not value.isascii():
            return f"{subject} has no valid {name}"
    return ""
