"""Adds the local cloud's provider and context to the configuration file, and removes them."""

import json
from pathlib import Path
from typing import Any

from wdrip.errors import InvalidInput
from wdrip.models.base.files.editing import replace_private_file, rewrite
from wdrip.models.base.files.excerpts import Lines
from wdrip.models.base.files.shapes import find_public_keys, shape_of
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.tree import Node, NodeError, parse_document
from wdrip.models.base.files.typed import TypedReader
from wdrip.models.config.config_file import ConfigFile

_BUCKET = "wdrip-index"
_REGION = "cn-hangzhou"


def write_access(config: Path, name: str, cloud_dir: Path, temporal_address: str, key_file: Path) -> bool:
    """Put provider `alibaba.<name>` and context `<name>` into `config`; True when the context is current.

    Endpoints and access key come from what the local cloud wrote at its start. The context becomes current
    only in a new file; the Temporal address is set only where the file has none.
    """
    is_new = not config.exists()
    document = _load(config)
    document.setdefault("apiVersion", "alibabacloud.com/v1")
    document.setdefault("kind", "Config")
    provider = {"name": "alibaba", "value": _provider_value(cloud_dir, key_file)}
    _set_entry(document, "contexts", name, {"context": {"provider-key": f"alibaba.{name}"}, "name": name})
    _set_entry(document, "providers", f"alibaba.{name}", {"name": f"alibaba.{name}", "provider": provider})
    if is_new:
        document["current-context"] = name
    if not document.get("temporal"):
        document["temporal"] = {"address": temporal_address, "namespace": "default"}
    _write(config, document)
    return bool(document.get("current-context") == name)


def remove_access(config: Path, name: str, temporal_address: str) -> None:
    """Remove what `write_access` added; a file that contains nothing else is deleted."""
    if not config.exists():
        return
    document = _load(config)
    _set_entry(document, "contexts", name, None)
    _set_entry(document, "providers", f"alibaba.{name}", None)
    if document.get("current-context") == name:
        del document["current-context"]
    if (document.get("temporal") or {}).get("address") == temporal_address:
        del document["temporal"]
    if document["providers"] or document["contexts"]:
        _write(config, document)
    else:
        config.unlink()


def make_current(config: Path, name: str) -> None:
    _write(config, _load(config) | {"current-context": name})


def temporal_address(config: Path) -> str | None:
    address = (_load(config).get("temporal") or {}).get("address") if config.exists() else None
    return str(address) if address else None


def _provider_value(cloud_dir: Path, key_file: Path) -> dict[str, Any]:
    endpoints = json.loads((cloud_dir / "endpoints.json").read_text(encoding="utf-8"))
    keys = json.loads((cloud_dir / "credentials.json").read_text(encoding="utf-8"))
    return {
        "accessKeyId": keys["accessKeyId"],
        "accessKeySecret": keys["accessKeySecret"],
        "bucketName": _BUCKET,
        "region": _REGION,
        "endpoints": {service: endpoints[service] for service in ("ecs", "ros", "oss", "ossInternal")},
        "encryptionKeyFile": str(key_file),
    }


def _load(config: Path) -> dict[str, Any]:
    """Return the file's data. It may be incomplete, so it is not validated."""
    source, is_public = _read(config), find_public_keys(ConfigFile)
    root = parse_document(source, is_public)
    try:
        document = _read_node(root) if root else {}
    except NodeError as error:
        raise error.in_file(Lines.of(source, is_public)) from None
    if not isinstance(document, dict) or not _has_valid_sections(document):
        raise InvalidInput(str(config), "is not a configuration of wdrip", "fix the file or move it away")
    return document


def _has_valid_sections(document: dict[str, Any]) -> bool:
    lists = [document.get(section, []) for section in ("contexts", "providers")]
    return isinstance(document.get("temporal", {}), dict) and all(
        isinstance(items, list) and all(isinstance(item, dict) for item in items) for items in lists
    )


def _read(config: Path) -> Source:
    try:
        return Source.read(config)
    except FileNotFoundError:
        return Source(str(config), "")
    except OSError as error:
        raise InvalidInput(str(config), f"cannot be read ({error.strerror})", "fix the file") from None


def _read_node(node: Node) -> Any:
    return TypedReader().read(node, shape_of(ConfigFile))


def _set_entry(document: dict[str, Any], section: str, name: str, entry: dict[str, Any] | None) -> None:
    """Add or replace the named entry of a section, or remove it if `entry` is None."""
    items = document.get(section, [])
    others = [item for item in items if item.get("name") != name]
    position = next((number for number, item in enumerate(items) if item.get("name") == name), len(items))
    document[section] = others if entry is None else [*others[:position], entry, *others[position:]]


def _write(config: Path, document: dict[str, Any]) -> None:
    """Write `document` to the configuration file. Only changed values are rewritten, so comments stay."""
    content = rewrite(_read(config), document, _read_node)
    try:
        config.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_private_file(config, content)
    except OSError as error:
        remedy = "make the file and its folder writable"
        raise InvalidInput(str(config), f"cannot be written ({error.strerror})", remedy) from None
