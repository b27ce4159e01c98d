"""`wdrip build`: the software package that machines install."""

import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option
from wdrip.errors import InvalidInput
from wdrip.models.config.optional_addon import NETWORK_POLICY, SEPARATE_ADDONS, OptionalAddon
from wdrip.models.package import LEAVE_POLICY_PACKAGE

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket
    from wdrip.package.addons import BuiltAddon
    from wdrip.package.build import BuiltPackage
    from wdrip.package.components import Source


class _AddonChoice(click.Choice[str]):
    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value == NETWORK_POLICY.name:
            raise InvalidInput("--addon", f"{value} has no package of its own", LEAVE_POLICY_PACKAGE)
        return super().convert(value, param, ctx)


@click.command(name="build")
@click.option(
    "--kubernetes",
    "--version",
    "version",
    metavar="VERSION",
    help="Kubernetes version; by default 1.37.3, the newest that is tested on real machines.",
)
@click.option(
    "--from",
    "source",
    type=click.Choice(["official", "modules", "distribution"]),
    help="Use only this source; by default the first that is available.",
)
@click.option(
    "--addon",
    type=_AddonChoice([addon.name for addon in SEPARATE_ADDONS]),
    help="Build the package of this optional add-on instead.",
)
@click.option(
    "--upload", is_flag=True, help="Upload the package to the bucket, and add it to the package index."
)
@click.option(
    "--extract",
    type=(str, click.Path(path_type=Path, dir_okay=False)),
    metavar="BINARY FILE",
    help="Write one binary of the package, e.g. kubectl, to FILE.",
)
@context_option
def command(
    version: str | None,
    source: "Source | None",
    addon: str | None,
    upload: bool,
    extract: tuple[str, Path] | None,
) -> int:
    """Build the software package that machines install, unless it is cached, and print the archive's path.

    It comes from the projects' official downloads, is built from published Go modules (1.34 to 1.37), or is
    built from the distribution's source (1.20.2). No other version is substituted. Progress is on stderr.
    """
    from wdrip.package import NEWEST_VERSION
    from wdrip.package.build import build_package
    from wdrip.package.extract import extract_binary
    from wdrip.package.flags import with_arguments
    from wdrip.package.host import runs_packaged_binaries

    # Treat SIGTERM like Ctrl-C, so that running compilers are stopped too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if addon:
        if version or source or extract:
            problem = "an add-on has one package for all Kubernetes versions that support it"
            raise InvalidInput("--addon", problem, "leave out --kubernetes, --from and --extract")
        return _build_addon(addon, upload)
    bucket = _open_checked_bucket() if upload else None
    package = build_package(_cache_dir(), version or NEWEST_VERSION, _print_progress, source)
    if extract:
        extract_binary(package, *extract)
        if not runs_packaged_binaries():
            log(f"warning: {extract[1]} is for Linux on amd64, which this host is not")
    if bucket:
        _upload(with_arguments(package, _print_progress), bucket)
    print(package.archive)
    return DONE


def _build_addon(name: str, upload: bool) -> int:
    from wdrip.package.addons import build_addon

    (addon,) = (addon for addon in SEPARATE_ADDONS if addon.name == name)
    bucket = _open_checked_bucket() if upload else None
    package = build_addon(_cache_dir(), addon, _print_progress)
    if bucket:
        _upload(package, bucket)
    print(package.archive)
    return DONE


def upload_packages(version: str | None, addons: Sequence[OptionalAddon], bucket: "Bucket") -> None:
    """Build and upload the add-ons' packages, and the Kubernetes package if `version` is given."""
    from wdrip.package.addons import build_addon
    from wdrip.package.build import build_package
    from wdrip.package.flags import with_arguments

    if version:
        package = build_package(_cache_dir(), version, _print_progress)
        _upload(with_arguments(package, _print_progress), bucket)
    for addon in addons:
        _upload(build_addon(_cache_dir(), addon, _print_progress), bucket)


def _open_checked_bucket() -> "Bucket":
    """Open the bucket, and check access to it and the encryption key before the long build."""
    from starters.client.session import load_config, open_bucket
    from wdrip.package.publish import read_package_index
    from wdrip.security.encryption import lacks_keys
    from wdrip.store.keys.master_key import require_bucket_without_key, require_key

    bucket = open_bucket(load_config().provider())
    read_package_index(bucket)
    if lacks_keys(bucket.provider):
        require_bucket_without_key(bucket.provider.encryption_key_file, bucket)
    else:
        require_key(bucket.provider, bucket)
    return bucket


def _upload(package: "BuiltPackage | BuiltAddon", bucket: "Bucket") -> None:
    """Upload the package and its archives, and sign them. A new bucket gets its encryption key first."""
    from wdrip.package.build import BuiltPackage
    from wdrip.package.publish import publish, publish_images_archive, publish_worker_archive
    from wdrip.store.keys.master_key import ensure_key
    from wdrip.store.keys.package_hashes import sign_package

    bucket.ensure()
    ensure_key(bucket.provider, bucket, log)
    publish(package, bucket, log)
    parts = []
    if isinstance(package, BuiltPackage):
        parts = [publish_worker_archive(package, bucket, log), publish_images_archive(package, bucket, log)]
    for entry in (package.entry, *parts):
        sign_package(bucket.provider, bucket, entry)


def _cache_dir() -> Path:
    """Return the package cache: WDRIP_CACHE, or else `wdrip` in the XDG cache directory."""
    chosen = os.environ.get("WDRIP_CACHE")
    base = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return Path(chosen) if chosen else Path(base).expanduser() / "wdrip"


def _print_progress(line: str) -> None:
    print(f"package: {line}", file=sys.stderr, flush=True)


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
