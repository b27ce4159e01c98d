"""Builds, writes and merges kubeconfig files."""

import base64
from contextlib import suppress
from pathlib import Path
from typing import Any

from wdrip.errors import InvalidInput
from wdrip.models.base.files.editing import NotEditableError, replace_private_file, rewrite, to_yaml
from wdrip.models.base.files.kubectl import read_as_kubectl
from wdrip.models.base.files.source import MANIFESTS, Source
from wdrip.models.base.files.tree import NodeError, parse_document
from wdrip.security import pki
from wdrip.security.access import KubeconfigUser
from wdrip.security.bundle import SecretsBundle

_SECTIONS = ("clusters", "users", "contexts")
_FIELDS = {"apiVersion", "kind", *_SECTIONS, "current-context", "preferences", "extensions"}


def signed_kubeconfig(
    cluster: str, server: str, bundle: SecretsBundle, user_info: KubeconfigUser
) -> dict[str, Any]:
    """Return a kubeconfig with a new certificate. `server` is a URL such as `https://47.96.27.46:6443`."""
    is_default_user = user_info.user == KubeconfigUser.user
    user = f"{cluster}-admin" if is_default_user else f"{cluster}-{user_info.user}"
    pair = pki.issue_client(bundle.cluster_ca, user_info.user, user_info.groups, user_info.lifetime)
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {
                "name": cluster,
                "cluster": {
                    "server": server,
                    "certificate-authority-data": _base64(bundle.ca_bundle),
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
    """Merge `kubeconfig` into the text of another. Its entries replace those of the same name, its context
    becomes current, and everything else is preserved.

    Raises InvalidInput when the text is not a kubeconfig.
    """
    try:
        root = parse_document(Source.of_text(existing, "kubeconfig", MANIFESTS))
        document = read_as_kubectl(root) if root else {}
    except (InvalidInput, NodeError) as error:
        raise InvalidInput("--write", f"the file {error.problem}", error.remedy) from None
    if not _is_kubeconfig(document):
        raise InvalidInput("--write", "the file is not a kubeconfig", "name another file")
    result = {
        "apiVersion": "v1",
        "kind": "Config",
        **document,
        "current-context": kubeconfig["current-context"],
    }
    for section in _SECTIONS:
        new = kubeconfig[section]
        taken = {entry["name"] for entry in new}
        preserved = [entry for entry in document.get(section) or [] if str(entry.get("name")) not in taken]
        result[section] = preserved + new
    return result


def _is_kubeconfig(document: Any) -> bool:
    """True if the document has only kubeconfig fields, unlike a cluster's configuration, for example."""
    if not isinstance(document, dict) or not document.keys() <= _FIELDS:
        return False
    lists = [document.get(section) or [] for section in _SECTIONS]
    return document.get("kind", "Config") == "Config" and all(
        isinstance(items, list) and all(isinstance(entry, dict) for entry in items) for items in lists
    )


def write(path: Path, kubeconfig: dict[str, Any], *, merge: bool = False) -> None:
    """Write `kubeconfig` atomically with mode 0600. With `merge`, merge it into an existing file.

    Raises InvalidInput if the folder does not exist, if the existing file is not a kubeconfig, or if it would
    be replaced although it has entries of other clusters. Raises OSError if it cannot be written.
    """
    if not path.parent.is_dir():
        raise InvalidInput("--write", f"there is no folder {path.parent}", "create it, or name another file")
    content = to_yaml(kubeconfig).encode()
    if path.is_file():
        existing = _read(path)
        if merge:
            content = _merge_into(existing, kubeconfig)
        else:
            _require_no_other_entries(path, existing.text, kubeconfig)
    if path.exists() and not path.is_file():
        # A pipe or a device such as /dev/stdout is written to; replacing it would break it.
        path.write_bytes(content)
        return
    replace_private_file(path, content)


def _read(path: Path) -> Source:
    try:
        return Source.read(path, MANIFESTS)
    except InvalidInput as error:
        raise InvalidInput("--write", f"{path}: {error.problem}", "name another file") from None


def _merge_into(existing: Source, kubeconfig: dict[str, Any]) -> bytes:
    """Return the file's content with `kubeconfig` merged in, preserving its comments if possible."""
    merged = merge_kubeconfig(existing.text, kubeconfig)
    with suppress(NotEditableError):
        return rewrite(existing, merged, read_as_kubectl)
    # Editing the text would change other values, e.g. through a YAML anchor. Like kubectl, drop the comments.
    return to_yaml(merged).encode()


def _require_no_other_entries(path: Path, existing: str, kubeconfig: dict[str, Any]) -> None:
    """Raise InvalidInput if the file has entries that do not belong to this cluster."""
    own_names = {entry["name"] for section in _SECTIONS for entry in kubeconfig[section]}
    merged = merge_kubeconfig(existing, kubeconfig)
    others = [
        entry.get("name")
        for section in _SECTIONS
        for entry in merged[section]
        if str(entry.get("name")) not in own_names
    ]
    if others:
        raise InvalidInput(
            "--write",
            f"{path} has other entries: {', '.join(dict.fromkeys(map(str, others)))}",
            "add --merge, which keeps them but switches the current context to this cluster, "
            "or name another file",
        )


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
