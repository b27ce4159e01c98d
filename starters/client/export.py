"""Writes a backup's objects as YAML that `kubectl apply` accepts."""

import os
import re
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.files.paths import expand_argument, unwritable_error
from wdrip.models.objects.reports import Action, group_warnings
from wdrip.models.objects.requests import FindRequest
from wdrip.planning.objects.export import plan_export
from wdrip.planning.objects.plan import describe_object
from wdrip.planning.objects.selection import resolve_selection
from wdrip.store.dumps import DumpReader

STANDARD_OUTPUT = "-"

_AMBIGUOUS = re.compile(r"[yYnN]|[-+]?[0-9._][-+0-9a-fA-FoOxX._]*")
"""Texts that PyYAML leaves unquoted, but that kubectl's parser may read as a boolean or a number."""

# A dumper that writes no YAML anchors. Its base class is the fast C dumper, if PyYAML has it.
_Dumper: Any = type(
    "_Dumper", (getattr(yaml, "CSafeDumper", yaml.SafeDumper),), {"ignore_aliases": lambda *_: True}
)


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    needs_quotes = _AMBIGUOUS.fullmatch(text) or not text.replace("\n", "").isprintable()
    unquoted_style = "|" if "\n" in text else None
    style = '"' if needs_quotes else unquoted_style
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _represent_text)


@contextmanager
def create_file(path: str) -> Iterator[IO[str]]:
    """Yield a file that only its owner can read. It is moved to `path` only if the block succeeds.

    Raises InvalidInput if the file exists or cannot be written.
    """
    if path == STANDARD_OUTPUT:
        yield sys.stdout
        return
    target = expand_argument("--write", path)
    if os.path.lexists(target):
        raise InvalidInput("--write", f"{target} exists", "name another file")
    try:
        with NamedTemporaryFile(
            "w", encoding="utf-8", dir=target.parent, prefix=".wdrip-", delete=False
        ) as file:
            try:
                yield file
                file.flush()
                Path(file.name).replace(target)
            finally:
                Path(file.name).unlink(missing_ok=True)
    except OSError as error:
        raise unwritable_error("--write", target, error) from error


def write_objects(
    dump: DumpReader, request: FindRequest, file: IO[str]
) -> tuple[Counter[str], Counter[str], list[str]]:
    """Write the selected objects in the order of a restore.

    Return how many were written, by resource; how many were left out, by reason; and the warnings.
    """
    selection = resolve_selection(request, dump.resources)
    written, omitted, warned = Counter[str](), Counter[str](), []
    for resource, draft in plan_export(selection, dump.resources, dump.objects):
        if draft.omission:
            _, reason = draft.omission
            omitted[reason] += 1
            continue
        yaml.dump(draft.content, file, _Dumper, explicit_start=True, allow_unicode=True, width=2**30)
        written[resource.name] += 1
        if draft.warnings:
            warned.append(describe_object(resource, draft.key, Action.CREATE, "", warnings=draft.warnings))
    return written, omitted, group_warnings(warned)
