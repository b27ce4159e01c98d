"""`wdrip doctor`: check the account, the bucket and Temporal before anything is bought."""

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, chosen_context, make_main
from starters.shared.options import context_option, output_option
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.config.cluster import ClusterConfig


@click.command(name="doctor")
@click.option(
    "-f",
    "--config",
    "config_file",
    type=click.Path(path_type=Path, allow_dash=True),
    help="Also check whether this cluster can be created: a YAML file, or - for standard input.",
)
@click.option(
    "--policy", is_flag=True, help="Only print the least-privilege RAM policy, as JSON. Needs no credentials."
)
@output_option()
@context_option
def command(config_file: Path | None, policy: bool, output: str) -> int:
    """Check credentials, permissions, bucket, key, quotas, packages, Temporal and its workers.

    It buys nothing and writes nothing. Each check is Passed, Warning, Failed with the remedy, or Unknown if
    it could not run. The exit code is 1 if any check has failed.
    """
    from starters.client.cluster_file import read_cluster_file

    if policy and output == "yaml":
        raise InvalidInput("--output", "RAM accepts a policy only as JSON", "leave it out")
    cluster = read_cluster_file(config_file).config if config_file else None
    return _print_policy(cluster) if policy else _check(cluster, output)


def _check(cluster: "ClusterConfig | None", output: str) -> int:
    from starters.client.doctor.checks import Report, describe_error, run_checks
    from starters.client.session import load_config
    from starters.view.doctor import format_report

    try:
        report = run_checks(load_config(), cluster)
    except InvalidInput as error:
        if error.field == "--context":
            raise
        report = Report(findings={"config": describe_error(error)})
    print(format_report(report, output))
    return FAILED if report.failed_checks else DONE


def _print_policy(cluster: "ClusterConfig | None") -> int:
    from wdrip.clients.credentials.policy import least_policy, with_optional_actions

    buckets = [_find_bucket_name()]
    if cluster and cluster.backup.copy_to:
        buckets.append(cluster.backup.copy_to.bucket)
    policy = least_policy(buckets, creates_vpc=not (cluster and cluster.iaas.vpc))
    print(json.dumps(with_optional_actions(policy, cluster.iaas) if cluster else policy, indent=2))
    return DONE


def _find_bucket_name() -> str:
    """Return the configured bucket, or a placeholder. Works without credentials or a configuration file."""
    from wdrip.clients.credentials.policy import BUCKET_PLACEHOLDER
    from wdrip.models.config.provider import WdripConfig

    try:
        config = WdripConfig.load(os.environ, chosen_context())
        # Prefer the file, because `provider()` needs credentials. `reversed` lets the first duplicate win.
        buckets = {entry.name: entry.provider.value.bucket_name for entry in reversed(config.file.providers)}
        return buckets.get(config.current_provider_key) or config.provider().bucket
    except InvalidInput as error:
        if error.field == "--context":
            raise
        log(f"warning: replace {BUCKET_PLACEHOLDER} with your bucket's name ({error.field}: {error.problem})")
        return BUCKET_PLACEHOLDER


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
