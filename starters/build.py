"""`wdrip build`: the software package that machines install."""

import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.options import in_context
from starters.run import DONE, run
from wdrip.errors import InvalidInput
from wdrip.models.config.optional_addon import OPTIONAL_ADDONS

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket
    from wdrip.package import BuiltPackage
    from wdrip.package.addons import BuiltAddon
    from wdrip.package.components import Source


@click.command(name="build")
@click.option(
    "--kubernetes",
    "--version",
    "version",
    metavar="VERSION",
    help="Kubernetes version; without it 1.37.3, the newest that is tested on real machines.",
)
@click.option(
    "--from",
    "source",
    type=click.Choice(["official", "modules", "distribution"]),
    help="Use only this source; by default the first that is available.",
)
@click.option(
    "--addon",
    type=click.Choice([each.name for each in OPTIONAL_ADDONS]),
    help="Build the package of this optional add-on instead.",
)
@click.option(
    "--upload", is_flag=True, help="Upload it to the bucket, and add it to the bucket's package index."
)
@click.option(
    "--extract",
    type=(str, click.Path(path_type=Path, dir_okay=False)),
    metavar="PROGRAM FILE",
    help="Write one of its programs, e.g. kubectl, to FILE.",
)
@in_context
def command(
    version: str | None,
    source: "Source | None",
    addon: str | None,
    upload: bool,
    extract: tuple[str, Path] | None,
) -> int:
    """Build the software package that machines install, unless the cache has it; print the archive's path.

    It comes from the projects' official downloads, is built from published Go modules (1.34 to 1.37), or is
    built from the distribution's source (1.20.2). Another version is never used. Progress is on stderr.
    """
    from wdrip.package import NEWEST_VERSION, build_package
    from wdrip.package.extract import extract_program, with_arguments

    # The compilers that it has started end with it, as by Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if addon:
        if version or source or extract:
            problem = "an add-on is built in one way, for every Kubernetes version that can have it"
            raise InvalidInput("--addon", problem, "leave out --kubernetes, --from and --extract")
        return _built_addon(addon, upload)
    bucket = _bucket() if upload else None
    package = build_package(_cache(), version or NEWEST_VERSION, _report, source)
    if extract:
        extract_program(package, *extract)
    if bucket:
        _upload(with_arguments(package, _report), bucket)
    print(package.archive)
    return DONE


def _built_addon(name: str, upload: bool) -> int:
    from wdrip.package.addons import build_addon

    (addon,) = (each for each in OPTIONAL_ADDONS if each.name == name)
    bucket = _bucket() if upload else None
    package = build_addon(_cache(), addon, _report)
    if bucket:
        _upload(package, bucket)
    print(package.archive)
    return DONE


def _bucket() -> "Bucket":
    """The bucket, tried before a build of many minutes whose result it might not take."""
    from starters.client.session import load_config, open_bucket
    from wdrip.package.publish import published

    bucket = open_bucket(load_config().provider())
    published(bucket)
    return bucket


def _upload(package: "BuiltPackage | BuiltAddon", bucket: "Bucket") -> None:
    from starters.log import log
    from wdrip.package.publish import publish

    publish(package, bucket, log)


def _cache() -> Path:
    """Where packages are kept: WDRIP_CACHE, else `wdrip` in the XDG cache directory."""
    chosen = os.environ.get("WDRIP_CACHE")
    base = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return Path(chosen) if chosen else Path(base).expanduser() / "wdrip"


def _report(line: str) -> None:
    print(f"package: {line}", file=sys.stderr, flush=True)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip build")


if __name__ == "__main__":
    sys.exit(main())
