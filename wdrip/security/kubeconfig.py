"""kubeconfig files: built from the cluster's own authority, written for one reader, merged on request."""

import base64
import os
from pathlib import Path
from typing import Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.kubeconfig_user import KubeconfigUser

_LISTS = ("clusters", "users", "contexts")
_FIELDS = {"apiVersion", "kind", *_LISTS, "current-context", "preferences", "extensions"}


def signed_kubeconfig(
    cluster: str, server: str, bundle: SecretsBundle, holder: KubeconfigUser
) -> dict[str, Any]:
    """A kubeconfig with a certificate that is signed now.

    server: URL of the API server, e.g. `https://47.96.27.46:6443`.
    """
    user = f"{cluster}-admin" if holder.user == KubeconfigUser.user else f"{cluster}-{holder.user}"
    pair = pki.issue_client(bundle.cluster_ca, holder.user, holder.groups, holder.lifetime)
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {
                "name": cluster,
                "cluster": {
                    "server": server,
                    "certificate-authority-data": _base64(bundle.cluster_ca.certificate),
                },
            }
        ],
        "users": [
            {
                "name": user,
                "user": {
                    "client-certificate-data": _base64(pair.certificate),
                    "client-key-data": _base64(pair.key),
                },
            }
        ],
        "contexts": [{"name": cluster, "context": {"cluster": cluster, "user": user}}],
        "current-context": cluster,
    }


def merge_kubeconfig(existing: str, kubeconfig: dict[str, Any]) -> dict[str, Any]:
    """`kubeconfig` merged into the text of another: its entries replace those of the same name, its context
    becomes current, everything else is kept.

    Raises InvalidInput when the text is not a kubeconfig.
    """
    try:
        document = yaml.safe_load(existing) or {}
    except yaml.YAMLError as error:
        raise InvalidInput("--write", f"the file is not YAML ({error})", "name another file") from error
    if not _is_kubeconfig(document):
        raise InvalidInput("--write", "the file is not a kubeconfig", "name another file")
    result = {
        "apiVersion": "v1",
        "kind": "Config",
        **document,
        "current-context": kubeconfig["current-context"],
    }
    for each in _LISTS:
        new = kubeconfig[each]
        taken = {entry["name"] for entry in new}
        result[each] = [entry for entry in document.get(each) or [] if entry.get("name") not in taken] + new
    return result


def _is_kubeconfig(document: Any) -> bool:
    """Whether it has a kubeconfig's fields and no others, as e.g. a cluster's configuration has."""
    if not isinstance(document, dict) or not document.keys() <= _FIELDS:
        return False
    lists = [document.get(each) or [] for each in _LISTS]
    return document.get("kind", "Config") == "Config" and all(
        isinstance(each, list) and all(isinstance(entry, dict) for entry in each) for each in lists
    )


def write(path: Path, kubeconfig: dict[str, Any], *, merge: bool = False) -> None:
    """Write `kubeconfig` (mode 0600, whole or not at all); with `merge` into an existing file.

    Raises InvalidInput when the folder does not exist, when the file to merge into is not a kubeconfig, or
    when a file to be replaced holds something else than this cluster; OSError when it cannot be written.
    """
    if not path.parent.is_dir():
        raise InvalidInput("--write", f"there is no folder {path.parent}", "make it, or name another file")
    if path.is_file():
        existing = _text_in(path)
        if merge:
            kubeconfig = merge_kubeconfig(existing, kubeconfig)
        else:
            _refuse_to_replace(path, existing, kubeconfig)
    if path.exists() and not path.is_file():
        # A pipe or a device such as /dev/stdout is written to; replacing it would break it.
        path.write_text(to_yaml(kubeconfig), encoding="utf-8")
        return
    # A person's link stays one.
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8") as stream:
        stream.write(to_yaml(kubeconfig))
    temporary.replace(path)


def to_yaml(kubeconfig: dict[str, Any]) -> str:
    """The kubeconfig as YAML."""
    return str(yaml.safe_dump(kubeconfig, sort_keys=False))


def _text_in(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        raise InvalidInput("--write", f"{path} is not a text file", "name another file") from None


def _refuse_to_replace(path: Path, existing: str, kubeconfig: dict[str, Any]) -> None:
    """Raise InvalidInput unless the file holds this cluster's own entries at most."""
    own = {entry["name"] for each in _LISTS for entry in kubeconfig[each]}
    found = merge_kubeconfig(existing, kubeconfig)
    others = [entry["name"] for each in _LISTS for entry in found[each] if entry.get("name") not in own]
    if others:
        raise InvalidInput(
            "--write",
            f"{path} holds other entries: {', '.join(dict.fromkeys(map(str, others)))}",
            "add --merge to keep them, or name another file",
        )


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
