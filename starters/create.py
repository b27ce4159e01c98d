"""`wdrip create`: request a cluster; the worker builds it."""

import asyncio
import getpass
import os
import uuid
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.options import context_option, wait_option
from starters.run import DONE, make_main
from wdrip.errors import WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket
    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.provider import Provider, WdripConfig


@click.command(name="create")
@click.option("-f", "--config", "config_file", type=click.Path(path_type=Path), required=True,
              help="The cluster's configuration, a YAML file.")  # fmt: skip
@wait_option(default=False)
@click.option(
    "--keep-on-failure",
    is_flag=True,
    help="Do not roll back a failed create; its resources continue to cost money.",
)
@context_option
def command(config_file: Path, wait: bool, keep_on_failure: bool) -> int:
    """Create a Kubernetes cluster with one master; returns when the request is accepted."""
    from starters.client.session import load_config
    from starters.log import log
    from wdrip.models.config.cluster import ClusterConfig

    config = load_config()
    provider = config.provider()
    cluster = _with_audit_policy(ClusterConfig.from_yaml(_read_file(config_file)), config_file.parent)
    log(f"use command line config as bootconfig: [{config_file}] with provider[{provider.key}]")
    manifests = _pack_manifest_files(cluster, config_file.parent)
    return asyncio.run(_create(config, provider, cluster, manifests, keep_on_failure, wait))


async def _create(
    config: "WdripConfig",
    provider: "Provider",
    cluster: "ClusterConfig",
    manifests: bytes | None,
    keep_on_failure: bool,
    wait: bool,
) -> int:
    from starters.client.cluster import request_create
    from starters.client.session import cluster_context
    from starters.client.temporal import connect_with_worker
    from starters.client.waiting import NoAnswerError
    from starters.log import log
    from starters.view.follow import follow
    from starters.view.stack_resources import StackResources
    from wdrip.models.cluster.reference import ClusterRef
    from wdrip.models.cluster.requests import CreateRequest

    client = await connect_with_worker(config)
    await asyncio.to_thread(lambda: _check_config(provider, cluster))
    plain_token = cluster.token()
    token = _EncryptedUpload(provider, plain_token.encode() if plain_token else None)
    addons = _EncryptedUpload(provider, manifests)
    request = CreateRequest(
        config=cluster.without_token(),
        **dict(cluster_context(provider)),
        token_reference=token.reference,
        manifests_reference=addons.reference,
        keep_on_failure=keep_on_failure,
        requested_by=getpass.getuser(),
    )
    try:
        for part in (token, addons):
            await asyncio.to_thread(part.upload)
        await asyncio.to_thread(_announce_key, provider)
        accepted = await request_create(client, request)
    except NoAnswerError:
        # The create may still be running, and needs the uploaded objects.
        raise
    except BaseException:
        # Report why the request was rejected, even if the cleanup fails too.
        with suppress(WdripError):
            for part in (token, addons):
                await asyncio.to_thread(part.delete)
        raise
    for note in accepted.notes:
        log(f"note: {note}")
    log(f"watch cluster create progress with command:  [ wdrip watch --name {cluster.clusterid} ]")
    if not wait:
        return DONE
    # The uid is taken from the first answer, which must come from this context's cluster.
    wanted = ClusterRef(**dict(cluster_context(provider)))
    return await follow(
        client, cluster.clusterid, wanted, StackResources(provider), printed_notes=accepted.notes
    )


def _check_config(provider: "Provider", cluster: "ClusterConfig") -> None:
    """Raise InvalidInput for a configuration that the cloud cannot build, before a workflow starts.

    Checks that fail for other reasons, e.g. this user's permissions, are left to the worker.
    """
    from activities.create.checks import require_new, require_offered, require_software
    from starters.client.session import open_bucket
    from wdrip.clients.ecs import EcsClient
    from wdrip.clients.second_copies import require_second_bucket
    from wdrip.errors import InvalidInput

    bucket = open_bucket(provider)
    for check in (
        lambda: require_new(cluster.clusterid, bucket),
        lambda: _check_key(provider, bucket),
        lambda: require_offered(cluster, provider, EcsClient(provider)),
        lambda: require_software(cluster, provider, bucket),
        lambda: require_second_bucket(provider, cluster.backup),
    ):
        try:
            check()
        except InvalidInput:
            raise
        except WdripError:
            continue


def _check_key(provider: "Provider", bucket: "Bucket") -> None:
    """Raise InvalidInput if this user's key file is damaged or belongs to another bucket. Without a key file,
    the worker's is used."""
    from wdrip.clients.keys.master_key import require_key

    if os.access(provider.encryption_key_file, os.R_OK):
        require_key(provider, bucket)


def _announce_key(provider: "Provider") -> None:
    """Tell the user if the worker is about to generate the bucket's key; its log may never be read."""
    from starters.client.session import open_bucket
    from starters.log import log
    from wdrip.clients.keys.master_key import resolve_key_index
    from wdrip.security.key_file import LOSS, is_missing

    path = provider.encryption_key_file
    with suppress(WdripError):
        if is_missing(path) and resolve_key_index(open_bucket(provider)) is None:
            log(
                f"note: the worker encrypts the cluster's secrets with its encryptionKeyFile (here: {path}), "
                f"and creates that file if it is missing; {LOSS}. Save it on the worker's machine with "
                "`wdrip key export FILE`"
            )


class _EncryptedUpload:
    """A secret part of the request. It reaches the worker encrypted, through the bucket, so that it never
    enters the workflow's history."""

    def __init__(self, provider: "Provider", content: bytes | None) -> None:
        from wdrip import names

        self._provider = provider
        self._content = content
        self.reference = f"{names.TRANSIT_PREFIX}{uuid.uuid4().hex}.sealed" if content else None

    def upload(self) -> None:
        """Upload it, and create the bucket if it is missing."""
        from starters.client.session import open_bucket
        from starters.log import log
        from wdrip.clients.keys.master_key import ensure_key
        from wdrip.security.encryption import encrypt_object

        bucket = open_bucket(self._provider)
        bucket.ensure()
        if self.reference and self._content:
            encrypted = encrypt_object(self._content, ensure_key(self._provider, bucket, log), self.reference)
            bucket.put(self.reference, encrypted)

    def delete(self) -> None:
        """Delete it after the request was rejected."""
        from starters.client.session import open_bucket

        if self.reference:
            open_bucket(self._provider).delete(self.reference)


def _pack_manifest_files(cluster: "ClusterConfig", folder: Path) -> bytes | None:
    """Read and pack the manifests that the configuration names; None if it names none."""
    from wdrip.models.config.manifests import pack_manifests, read_manifests

    files = [(f"addons.manifests[{number}]", name) for number, name in enumerate(cluster.addons.manifests)]
    manifests = [
        manifest
        for field, name in files
        for manifest in read_manifests(field, name, _read_file(folder / name, field))
    ]
    return pack_manifests(manifests) if manifests else None


def _with_audit_policy(cluster: "ClusterConfig", folder: Path) -> "ClusterConfig":
    """Return the configuration with `auditPolicyFile` replaced by the policy in that file."""
    from wdrip.models.base.parsing import read_yaml
    from wdrip.models.config.audit_policy import AuditPolicy

    file = cluster.kubernetes.audit_policy_file
    if file is None:
        return cluster
    policy = read_yaml(
        AuditPolicy, _read_file(folder / file, "kubernetes.auditPolicyFile"), f"audit policy {file}"
    )
    changes = {"audit_policy": policy, "audit_policy_file": None}
    return cluster.model_copy(update={"kubernetes": cluster.kubernetes.model_copy(update=changes)})


def _read_file(path: Path, field: str = "--config") -> str:
    from wdrip.errors import InvalidInput

    try:
        return path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "is not UTF-8 text"
        raise InvalidInput(field, f"{path} cannot be read: {reason}", "name a YAML file") from error


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
