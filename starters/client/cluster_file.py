"""Reads a cluster's config.yaml and the files that it names. Needs neither the cloud nor Temporal."""

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import find_lookalike
from wdrip.models.base.files.paths import exists, expand_path, find_path_mistake
from wdrip.models.base.files.source import MANIFESTS, SETTINGS, Limits, Source
from wdrip.models.base.parsing import Mistake, read_with_mistakes, reject_mistakes
from wdrip.models.config.audit_policy import AuditPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.manifests import pack_manifests, parse_manifests
from wdrip.planning.create.worker_count import require_no_workers


@dataclass(frozen=True)
class ClusterFile:
    """A parsed config.yaml, with the content of the files that it references."""

    config: ClusterConfig
    """The content of `auditPolicyFile` is inlined as `auditPolicy`."""
    manifests: bytes | None
    """The packed add-on manifests; None if the configuration names none."""


def read_cluster_file(path: Path) -> ClusterFile:
    """Read the file, or standard input for `-`, for a new cluster. Raises InvalidInput."""
    config, mistakes, policy_mistakes = _read_config(path)
    reject_mistakes((*mistakes, *policy_mistakes))
    require_no_workers(config)
    files = _list_files(config)
    return ClusterFile(config, _pack(files, path.parent) if files else None)


def read_cluster_config(path: Path) -> ClusterConfig:
    """Like `read_cluster_file`, but for an existing cluster, and the manifests need not exist.

    A mistake is accepted in a value that the cluster already has, so that its other fields can be changed.
    Only a file with a mistake makes this function read the bucket.
    """
    config, mistakes, policy_mistakes = _read_config(path)
    if mistakes or policy_mistakes or config.iaas.worker_count > 1:
        from starters.client.stored_mistakes import reject_new_mistakes

        reject_new_mistakes(config, mistakes, policy_mistakes)
    return config


def read_changed_manifests(config: ClusterConfig, folder: Path) -> bytes | None:
    """Return the packed manifests for `wdrip apply`. Raises InvalidInput.

    None if no file exists, as beside the output of `wdrip get -o config`.
    """
    files = _list_files(config)
    if not any(exists(_find_file(field, name, folder)) for field, name in files.items()):
        return None
    return _pack(files, folder) or pack_manifests([])


def _list_files(config: ClusterConfig) -> dict[str, str]:
    return {f"addons.manifests[{number}]": name for number, name in enumerate(config.addons.manifests)}


def _read_config(path: Path) -> tuple[ClusterConfig, tuple[Mistake, ...], tuple[Mistake, ...]]:
    """Return the configuration with its audit policy, and the mistakes in each. Raises InvalidInput."""
    source = _read_standard_input() if str(path) == "-" else _read(path, "--config", SETTINGS)
    cluster, mistakes = read_with_mistakes(ClusterConfig, source)
    cluster.node_setup.require_not_empty()
    if (name := cluster.kubernetes.audit_policy_file) is None:
        return cluster, mistakes, ()
    source = _read_referenced_file("kubernetes.auditPolicyFile", name, path.parent, SETTINGS)
    policy, policy_mistakes = read_with_mistakes(AuditPolicy, source)
    return _with_audit_policy(cluster, policy), mistakes, policy_mistakes


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Disable garbage collection in this block, to parse large files faster. Parsing creates no cycles."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@_without_garbage_collection()
def _pack(files: dict[str, str], folder: Path) -> bytes | None:
    """Parse the manifest files and pack them for upload; None if they contain no objects."""
    manifests = (
        manifest
        for field, name in files.items()
        for manifest in parse_manifests(field, _read_referenced_file(field, name, folder, MANIFESTS))
    )
    first = next(manifests, None)
    return None if first is None else pack_manifests(chain([first], manifests))


def _with_audit_policy(cluster: ClusterConfig, policy: AuditPolicy) -> ClusterConfig:
    changes = {"audit_policy": policy, "audit_policy_file": None}
    return cluster.model_copy(update={"kubernetes": cluster.kubernetes.model_copy(update=changes)})


def _read_standard_input() -> Source:
    if sys.stdin is None or sys.stdin.isatty():
        raise InvalidInput("--config", "is `-`, but nothing is piped in", "name a file, or add `< FILE`")
    return Source.read_stream(sys.stdin.buffer, "standard input")


def _read_referenced_file(field: str, name: str, folder: Path, limits: Limits) -> Source:
    return _read(_find_file(field, name, folder), field, limits)


def _find_file(field: str, name: str, folder: Path) -> Path:
    path = folder / name
    if not exists(path):
        # A path that was typed on Windows has backslashes.
        path = expand_path(field, name.replace("\\", "/"), folder, os.environ)
    return path


def _read(path: Path, field: str, limits: Limits) -> Source:
    try:
        return Source.read(path, limits)
    except OSError as error:
        shown = str(path) if str(path).isprintable() else repr(str(path))
        problem, remedy = f"{shown} cannot be read: {error.strerror}", "name a YAML file"
        if cause := find_path_mistake(str(path)) or find_lookalike(path.name):
            mistake, remedy = cause
            problem += f", and its name {mistake}"
        raise InvalidInput(field, problem, remedy) from error
