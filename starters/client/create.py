"""Prepares a create request: reads the files that it names, checks it, and uploads its secret parts."""

import os
import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from activities.create.checklist import CREATE_CHECKS, Candidate
from activities.store.packages import read_package_index
from activities.support.clients import CommandClients
from starters.client.session import open_bucket
from starters.runtime.logging import log
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.base.version import minor
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import OptionalAddon
from wdrip.models.config.provider import Provider
from wdrip.models.package import AddonEntry, PackageEntry
from wdrip.package.versions import companions
from wdrip.planning.create.versions import choose_build, list_addon_builds
from wdrip.security.encryption import encrypt_object
from wdrip.security.key_file import LOSS, is_missing
from wdrip.store.keys.master_key import ensure_key, require_key, resolve_key_index
from wdrip.store.keys.package_hashes import list_hashes, read_trusted
from wdrip.store.public_access import require_private, require_private_copies
from wdrip.store.second_copies import require_second_bucket


def check_config(provider: Provider, cluster: ClusterConfig) -> None:
    """Raise InvalidInput for a configuration that the cloud cannot build, before a workflow starts.

    Checks that fail for other reasons, e.g. this user's permissions, are left to the worker.
    """
    bucket = open_bucket(provider)
    candidate = Candidate(cluster, provider, CommandClients(os.environ))
    checks: tuple[Callable[[], object], ...] = (
        lambda: require_private(bucket, provider.region),
        lambda: require_private_copies(provider, cluster.backup),
        lambda: _check_key(provider, bucket),
        *(partial(check.run, candidate) for check in CREATE_CHECKS if check.in_command),
        lambda: require_second_bucket(provider, cluster.backup),
    )
    for check in checks:
        try:
            check()
        except InvalidInput:
            raise
        except WdripError:
            continue


def _check_key(provider: Provider, bucket: Bucket) -> None:
    """Raise InvalidInput if this user's key file is damaged or belongs to another bucket. Without a key file,
    nothing is checked, because the worker uses its own key."""
    if os.access(provider.encryption_key_file, os.R_OK):
        require_key(provider, bucket)


def announce_key(provider: Provider) -> None:
    """Tell the user if the worker is about to generate the encryption key, since few users read its log."""
    path = provider.encryption_key_file
    # The note is optional, so an unreadable bucket must not stop the create here.
    with suppress(WdripError):
        if is_missing(path) and resolve_key_index(open_bucket(provider)) is None:
            log(
                f"note: the worker encrypts the cluster's secrets with its encryptionKeyFile (here: {path}), "
                f"and creates that file if it is missing; {LOSS}. Then run `wdrip key export FILE` on the "
                "worker's machine, and store FILE on another machine"
            )


class EncryptedUpload:
    """A secret part of the request. It reaches the worker encrypted, through the bucket, so that it never
    enters the workflow's history."""

    def __init__(self, provider: Provider, content: bytes | None) -> None:
        self._provider = provider
        self._content = content
        self.reference = f"{names.TRANSIT_PREFIX}{uuid.uuid4().hex}.sealed" if content else None

    def upload(self) -> None:
        """Encrypt and upload the content, and create the bucket if it is missing."""
        bucket = open_bucket(self._provider)
        bucket.ensure()
        if self.reference and self._content:
            encrypted = encrypt_object(self._content, ensure_key(self._provider, bucket, log), self.reference)
            bucket.put(self.reference, encrypted)

    def delete(self) -> None:
        """Delete the uploaded object after the request was rejected."""
        if self.reference:
            open_bucket(self._provider).delete(self.reference)


def plan_builds(
    config: ClusterConfig, provider: Provider, bucket: Bucket
) -> tuple[str | None, list[OptionalAddon]]:
    """Return the Kubernetes version and the add-ons to build. Raises InvalidInput if no build would match."""
    index, trusted = read_package_index(bucket), read_trusted(provider, bucket)

    def is_usable(entry: PackageEntry | AddonEntry) -> bool:
        # An upload may have been interrupted before the package was signed.
        return set(list_hashes(entry)) <= set(trusted)

    version = choose_build(config, list(filter(is_usable, index.packages)), provider.version_policy)
    if version and minor(etcd := companions(version).etcd) != minor(config.etcd.version):
        problem = f"{config.etcd.version} was requested, and Kubernetes {version} comes with etcd {etcd}"
        raise InvalidInput("etcd.version", problem, f"write v{etcd}")
    return version, list_addon_builds(config, [entry.name for entry in index.addons if is_usable(entry)])
