"""`wdrip bootstrap`: prepare the account, create a cluster and write its kubeconfig."""

import asyncio
import os
import signal
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters import build, create, watch
from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option
from wdrip.errors import InvalidInput, PermanentError, SeveralInvalid, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from starters.client.cluster_file import ClusterFile
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.provider import WdripConfig


@click.command(name="bootstrap")
@click.option(
    "-f",
    "--config",
    "config_file",
    type=click.Path(path_type=Path, allow_dash=True),
    required=True,
    help="The cluster's configuration: a YAML file, or - for standard input.",
)
@click.option(
    "-w", "--write", metavar="PATH", help="File for the kubeconfig; by default ~/.kube/NAME.kubeconfig."
)
@click.option("--merge", is_flag=True, help="Keep the file's other entries, and switch its current context.")
@context_option
def command(config_file: Path, write: str | None, merge: bool) -> int:
    """Bootstrap a Kubernetes cluster: check the account, create the cluster, write a kubeconfig.

    It runs the checks of `wdrip doctor`, creates the bucket and the encryption key, builds and uploads the
    packages that the file asks for, creates the cluster, waits for it, and writes a kubeconfig. Run it again
    after an interruption: it skips what is done. A Temporal worker must be running.
    """
    from starters.client.cluster_file import read_cluster_file
    from starters.client.kubeconfig import write_kubeconfig
    from starters.client.session import load_config
    from wdrip.planning.create.arguments import require_valid_offline
    from wdrip.security.access import KubeconfigUser

    file = read_cluster_file(config_file)
    require_valid_offline(file.config)
    config, name = load_config(), file.config.clusterid
    target = _choose_kubeconfig(name, write)
    if _is_already_requested(config, file):
        code = asyncio.run(watch.watch_cluster(config, name, forever=False, documents=False))
    else:
        _prepare(config, file)
        code = asyncio.run(
            create.create_cluster(
                config, config.provider(), file.config, file.manifests, keep_on_failure=False, wait=True
            )
        )
    if code != DONE:
        return code
    target.parent.mkdir(mode=0o700, exist_ok=True)
    write_kubeconfig(config.provider(), name, str(target), merge, KubeconfigUser())
    log(f"the kubeconfig is valid for a day; try `kubectl --kubeconfig {target} get nodes`")
    return DONE


def _choose_kubeconfig(name: str, option: str | None) -> Path:
    """Return the path for the kubeconfig. Raises InvalidInput if a file cannot be written there."""
    if option is None:
        return Path.home() / ".kube" / f"{name}.kubeconfig"
    path = Path(os.path.expanduser(option))  # noqa: PTH111 - Path.expanduser raises for an unknown user
    if option == "-" or path.is_dir():
        raise InvalidInput("--write", f"{option} is not a file", "name a file")
    if not path.parent.is_dir() or not os.access(path.parent, os.W_OK):
        problem = f"{path.parent} is not a folder that you can write to"
        raise InvalidInput("--write", problem, "create it, or name another file")
    return path


def _is_already_requested(config: "WdripConfig", file: "ClusterFile") -> bool:
    """True if the cluster exists or is being created. Early in a create, only its workflow exists."""
    from starters.client.management import is_open, workflow_status
    from starters.client.session import cluster_ref, find_record, open_bucket
    from starters.client.temporal import translate_rpc_errors
    from wdrip.clients.temporal.connection import connect_service

    async def is_running() -> bool:
        with translate_rpc_errors():
            return is_open(await workflow_status(await connect_service(config), name))

    provider, name = config.provider(), file.config.clusterid
    try:
        record = find_record(open_bucket(provider), name)
        if record is None:
            return asyncio.run(is_running())
    except WdripError:
        # Doctor's checks will report the cause, and a create never replaces an existing cluster.
        return False
    cluster_ref(provider, record)  # Raises if another provider manages the cluster.
    _require_resumable(record, file)
    return True


def _require_resumable(record: "ClusterRecord", file: "ClusterFile") -> None:
    """Raise InvalidInput if the cluster has failed, is being deleted, or differs from the file."""
    from wdrip.models.cluster.record import Phase

    if record.phase in (Phase.FAILED, Phase.DELETING, Phase.DELETED):
        remedy = (
            f"choose another name, or run `wdrip delete -n {record.name} --wait` first, "
            "which deletes its machines and their data"
        )
        raise InvalidInput("clusterid", f"cluster {record.name} is {record.phase}", remedy)
    log(f"cluster {record.name} exists, and is {record.phase}")
    if changed := _list_changed_fields(record, file.config):
        problem = f"cluster {record.name} exists, and differs from the file in {', '.join(changed)}"
        remedy = (
            "run `wdrip apply --config FILE` to change it, "
            f"or `wdrip get kubeconfig {record.name} -w PATH` to use it as it is"
        )
        raise InvalidInput("--config", problem, remedy)


def _list_changed_fields(record: "ClusterRecord", written: "ClusterConfig") -> list[str]:
    """Return the fields that an apply of the file would change. Raises InvalidInput if one is immutable."""
    from wdrip.clients.ecs_catalogue import is_image_family
    from wdrip.models.change.plan import Effect
    from wdrip.planning.change.differences import complete_config, list_differences, with_fields

    # The record has revisions where the file has content, and an image where the file may have its family.
    unknown = ("nodeSetup", "iaas.image") if is_image_family(written.iaas.image) else ("nodeSetup",)
    present = record.config
    desired = with_fields(complete_config(present, written.without_token()), present, *unknown)
    changed = [one.field for one in list_differences(present, desired) if one.effect is not Effect.NOTHING]
    versions = (present.kubernetes.version, record.kubernetes_version)
    if written.kubernetes.version.removeprefix("v") not in [one.removeprefix("v") for one in versions]:
        changed.append("kubernetes.version")
    return changed


def _prepare(config: "WdripConfig", file: "ClusterFile") -> None:
    """Run doctor's checks, then create the bucket, the encryption key and the packages that are missing."""
    from starters.client.create import plan_builds
    from starters.client.doctor.checks import run_checks
    from starters.client.session import open_bucket
    from starters.view.doctor import format_report
    from wdrip.store.keys.master_key import ensure_key

    # If a package is missing, its build tries the sources and reports those that it skips.
    report = run_checks(config, file.config, omitted={"package", "sources"})
    print(format_report(report, "table"), flush=True)
    if failed := report.failed_checks:
        problem = f"nothing was created; fix {', '.join(failed)} as shown above, and run it again"
        findings = [report.findings[name] for name in failed]
        if invalid := [InvalidInput(one.field, one.message, one.remedy) for one in findings if one.field]:
            log(problem)
            raise SeveralInvalid(invalid)
        raise PermanentError(problem)
    provider = config.provider()
    bucket = open_bucket(provider)
    version, addons = plan_builds(file.config, provider, bucket)
    if bucket.ensure():
        log(f"created the bucket {bucket.name}")
    ensure_key(provider, bucket, log)
    # Treat SIGTERM like Ctrl-C, so that running compilers are stopped too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    build.upload_packages(version, addons, bucket)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
