"""The flags of a package's control plane components, against which `extraArgs` are validated."""

import json
import re
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

import yaml

from wdrip.errors import PermanentError
from wdrip.models.base.version import minor
from wdrip.package.build import BuiltPackage
from wdrip.package.components import CONTROL_PLANE
from wdrip.package.extract import extract_control_plane
from wdrip.package.host import runs_packaged_binaries
from wdrip.package.store import Report, cached

_HELP_SECONDS = 60
_ARGUMENT = re.compile(r"(?m)^\s+(?:-\w, )?--([a-z][a-z0-9-]*)")
_ARGUMENTS = "arguments.json"
_LISTED = Path(__file__).with_name("flags.yaml")


def with_arguments(built: BuiltPackage, report: Report) -> BuiltPackage:
    """Return the package with `arguments` in its manifest: the flags of each control plane component.

    Deprecated flags are not included, because `--help` hides them. The result is cached beside the package.
    A host that cannot run the components takes the listed flags of their minor version. Raises PermanentError
    if a component is missing or fails.
    """

    def read_arguments(folder: Path) -> None:
        report("reading the flags of the control plane components; this takes a few seconds")
        (folder / _ARGUMENTS).write_text(json.dumps(_arguments(built.archive, folder)))

    if runs_packaged_binaries():
        directory = built.archive.parent.with_name(f"{built.manifest.name}-{built.sha256[:12]}-arguments")
        found = json.loads((cached(directory, read_arguments, report) / _ARGUMENTS).read_text())
    else:
        found = listed_flags(built.manifest.versions.kubernetes)
    return replace(built, manifest=built.manifest.model_copy(update={"arguments": found}))


def listed_flags(version: str) -> dict[str, list[str]]:
    """Return the sorted flag names that flags.yaml has for a Kubernetes version, by component."""

    def applies(versions: str) -> bool:
        first, last = versions.split(" to ")
        return minor(f"{first}.0") <= minor(version) <= minor(f"{last}.0")

    table: dict[str, dict[str, str]] = yaml.safe_load(_LISTED.read_bytes())
    return {
        binary: sorted(name for key, names in groups.items() if applies(key) for name in names.split())
        for binary, groups in table.items()
    }


def _arguments(package: Path, scratch: Path) -> dict[str, list[str]]:
    """Return the sorted flag names, without hyphens, by component."""
    with tempfile.TemporaryDirectory(dir=scratch) as folder:
        extract_control_plane(package, Path(folder))
        return {binary: _read_flags(Path(folder) / binary) for binary in CONTROL_PLANE}


def _read_flags(binary: Path) -> list[str]:
    """Return the flags that the binary's `--help` lists."""
    try:
        result = subprocess.run(
            [str(binary), "--help"], capture_output=True, text=True, timeout=_HELP_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PermanentError(f"{binary.name} cannot list its flags: {error}") from error
    found = sorted(set(_ARGUMENT.findall(result.stdout)))
    if not found:
        raise PermanentError(f"{binary.name} cannot list its flags: {result.stderr.strip()[-500:]}")
    return found
