"""`wdrip diagnose`: one archive with what is needed to find a cluster's fault."""

import asyncio
import io
import os
import tarfile
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument
from wdrip import __version__
from wdrip.errors import InvalidInput
from wdrip.models.base.files.paths import unwritable_error
from wdrip.process_exit import exit_process


@click.command(name="diagnose")
@name_argument()
@click.option("-w", "--write", "path", metavar="FILE", required=True, help="A new file, e.g. prod.tar.gz.")
@click.option(
    "--machine",
    "machines",
    metavar="ID",
    multiple=True,
    help="Read the logs of this machine or Node only; repeat it for several. By default, of all masters and "
    "ten workers, unhealthy ones first.",
)
@context_option
def command(name: str, path: str, machines: tuple[str, ...]) -> int:
    """Write an archive with a cluster's status, history, stack events and machines' logs, without secrets.

    Needs neither the cluster's API server nor Temporal, and changes nothing. Anything that cannot be read is
    listed in a warning and in the archive's README.txt; the exit code is still 0.
    """
    target = _check_target(path)
    from starters.client.cluster_status import read_status
    from starters.client.diagnosis import gather
    from starters.client.session import cluster_ref, load_config, open_bucket, require_record
    from starters.view.documents import camel_case_keys
    from starters.view.status import format_tree

    config, now = load_config(), datetime.now(UTC)
    provider = config.provider()
    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    # Reject a context with another provider, which would find none of the machines.
    cluster_ref(provider, record)
    diagnosis = gather(provider, bucket, record, machines)
    if status := diagnosis.attempt("status.txt", lambda: asyncio.run(read_status(config, name))):
        diagnosis.add_text("status.txt", format_tree(status))
        diagnosis.add_document("status.json", camel_case_keys(status.model_dump(mode="json")))
    readme = (
        f"Diagnosis of cluster {name}, by wdrip {__version__} at {now:%Y-%m-%d %H:%M:%S} UTC.",
        "Start with status.txt. What looked like a secret is replaced by [hidden].",
        *(f"Missing: {missing}" for missing in diagnosis.missing),
    )
    files = {"README.txt": "\n".join(readme) + "\n", **diagnosis.files}
    _write_new(target, _pack(f"{name}-{now:%Y%m%d-%H%M%S}", files, now))
    for missing in diagnosis.missing:
        log(f"warning: the archive lacks {missing}")
    log(f"write {len(files)} files of cluster [{name}] to archive [{target}]")
    return DONE


def _check_target(path: str) -> Path:
    """Return the archive's path after checking that it is new and writable, before the slow collection."""
    if path in ("", "-"):
        raise InvalidInput("--write", "the archive is not written to standard output", "name a new file")
    target = Path(os.path.expanduser(path))  # noqa: PTH111 - pathlib raises for an unknown user
    if os.path.lexists(target):
        raise InvalidInput("--write", f"{target} exists", "name another file")
    try:
        TemporaryFile(dir=target.parent).close()
    except OSError as error:
        raise unwritable_error("--write", target, error) from error
    return target


def _pack(folder: str, files: Mapping[str, str], now: datetime) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for path, text in files.items():
            content = text.encode(errors="replace")
            member = tarfile.TarInfo(f"{folder}/{path}")
            member.size, member.mtime, member.mode = len(content), int(now.timestamp()), 0o600
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def _write_new(target: Path, content: bytes) -> None:
    """Write a new file with mode 0600, and remove it again if the write fails."""
    created = False
    try:
        with open(target, "xb", opener=partial(os.open, mode=0o600)) as file:
            created = True
            file.write(content)
    except OSError as error:
        if created:
            target.unlink()
        raise unwritable_error("--write", target, error) from error


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
