"""Runs the checks of `wdrip doctor` in order, and reports their findings."""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial

from activities.create.checklist import (
    CREATE_CHECKS,
    MIN_MASTER_VCPUS,
    Candidate,
    NotCheckedError,
    check_limits,
    check_name,
    check_references,
    check_zone,
)
from activities.support.clients import CommandClients
from starters.client.doctor import billing, cloud, sources
from starters.client.session import find_record, open_bucket
from starters.client.temporal import no_worker_error, translate_rpc_errors
from starters.runtime.logging import log_verbose
from wdrip.clients.temporal import requirements
from wdrip.clients.temporal.connection import connect, installation
from wdrip.clients.temporal.worker_deployment import describe_queue
from wdrip.errors import InvalidInput, PermanentError, SeveralInvalid, UnreachableError, WdripError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.findings import Finding, Status
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.provider import WdripConfig
from wdrip.planning.workloads.reservation import list_own_reservations

_ANYWHERE = "0.0.0.0/0"

_WORKER_SECONDS = 5
"""How long to wait for a worker. A new one needs a moment to make its version the current one."""


@dataclass
class Report:
    """Runs checks, and collects their findings by name."""

    omitted: Collection[str] = ()
    """The names of the checks to skip."""
    findings: dict[str, Finding] = field(default_factory=dict)
    _causes: dict[str, str] = field(default_factory=dict)
    """For each check that failed or could not run, the name of the check that failed."""

    @property
    def failed_checks(self) -> list[str]:
        return [name for name, finding in self.findings.items() if finding.status is Status.FAILED]

    def run(self, name: str, check: Callable[[], Finding], needs: str = "") -> None:
        """Run the check, unless the earlier check named by `needs` has failed."""
        if name in self.omitted:
            return
        if cause := self._causes.get(needs):
            self._causes[name] = cause
            self.findings[name] = Finding(f"not checked, because `{cause}` failed", status=Status.UNKNOWN)
            return
        log_verbose(f"check {name}")
        try:
            self.findings[name] = check()
        except WdripError as error:
            self.findings[name] = describe_error(error)
        if self.findings[name].status is Status.FAILED:
            self._causes[name] = name


def describe_error(error: WdripError) -> Finding:
    """Convert a check's error: Failed if it is permanent or there is no connection, otherwise Unknown."""
    if isinstance(error, UnreachableError):
        error = error.refusal()
    if isinstance(error, InvalidInput):
        others = error.each[1:] if isinstance(error, SeveralInvalid) else ()
        return Finding(error.problem, "; ".join((error.remedy, *map(str, others))), field=error.field)
    if isinstance(error, PermanentError):
        return Finding(error.problem, error.remedy)
    return Finding(str(error), status=Status.UNKNOWN)


def run_checks(
    config: WdripConfig,
    cluster: ClusterConfig | None,
    omitted: Collection[str] = (),
) -> Report:
    """Check the current context, and whether it could create `cluster`. Call it outside an event loop.

    Raises InvalidInput if the context has no usable provider.
    """
    provider, clients = config.provider(), CommandClients(config.environment)
    report = Report(omitted)
    bucket = open_bucket(provider)
    context = f"context {config.current_context}, region {provider.region}"
    report.run("config", lambda: Finding.passed(context, config.warnings()))
    report.run("credentials", partial(cloud.check_credentials, provider, clients))
    report.run("permissions", partial(cloud.check_permissions, provider, clients), needs="credentials")
    report.run("policy", partial(cloud.check_policy, provider, clients, cluster), needs="credentials")
    report.run("bucket", partial(cloud.check_bucket, bucket), needs="credentials")
    report.run("key", partial(cloud.check_key, provider, bucket), needs="bucket")
    if cluster is None:
        limits = clients.account(provider.key).limits
        report.run("package", partial(cloud.check_any_package, bucket), needs="bucket")
        report.run("quota", lambda: check_limits(limits(), MIN_MASTER_VCPUS), needs="credentials")
    else:
        _run_cluster_checks(report, Candidate(cluster, provider, clients))
    can_read = report.findings["bucket"].status is Status.PASSED
    if can_read and (spot_clusters := billing.find_spot_clusters(provider, clients)):
        report.run("spot-quota", partial(billing.check_spot_quota, provider, clients, spot_clusters))
    report.run("commands", partial(cloud.check_commands, provider, clients, cluster), needs="credentials")
    report.run("sources", partial(sources.check_sources, config.environment, provider, cluster))
    report.run("temporal", lambda: asyncio.run(check_server(config)))
    report.run("worker", lambda: asyncio.run(check_worker(config)), needs="temporal")
    return report


def _run_cluster_checks(report: Report, candidate: Candidate) -> None:
    """Run the preflight checks of a create, three of them adapted for doctor, and then doctor's own."""
    config = candidate.config
    for check in CREATE_CHECKS:
        if check.run is check_name:
            report.run("name", partial(_check_name, report, candidate), check.needs)
        elif check.run is check_references:
            report.run("references", partial(_check_references, report, candidate), check.needs)
        elif check.run is check_zone:
            report.run("zone", partial(_check_zone, candidate), check.needs)
        else:
            report.run(check.name, partial(check.run, candidate), check.needs)
    report.run("dry-run", partial(cloud.check_dry_run, candidate), needs="machine")
    if target := config.backup.copy_to:
        report.run(
            "copies", partial(cloud.check_second_bucket, candidate.provider, target), needs="credentials"
        )
    report.run("api-access", partial(_check_api_access, config))
    report.run("metadata", partial(_check_metadata, config))
    report.run("reservation", partial(_check_reservation, config))
    exists = _cluster_exists(report)
    report.run("price", partial(billing.check_price, candidate, exists=exists), needs="machine")


def _check_name(report: Report, candidate: Candidate) -> Finding:
    """Check the name, but only warn if the cluster exists: users also check the files of running clusters."""
    try:
        return check_name(candidate)
    except InvalidInput as error:
        if error.field != "clusterid":
            raise
    # An existing cluster has a stack, which the `stack` check would report as a conflict.
    report.omitted = {*report.omitted, "stack"}
    return Finding.passed(
        f"cluster {candidate.config.clusterid} exists", ["a new one needs another `clusterid`"]
    )


def _cluster_exists(report: Report) -> bool:
    """True if `_check_name` has warned that the cluster exists."""
    return report.findings["name"].status is Status.WARNING


def _check_references(report: Report, candidate: Candidate) -> Finding:
    """Check the configured cloud keys and groups. An existing cluster's security groups are in its VPC."""
    needs_vpc = candidate.config.iaas.security_group_ids and _cluster_exists(report)
    record = find_record(candidate.bucket, candidate.config.clusterid) if needs_vpc else None
    return check_references(candidate, record.vpc_id if record else "")


def _check_zone(candidate: Candidate) -> Finding:
    """Check the zone's services. A failed call is Unknown, because a create works without these calls."""
    try:
        return check_zone(candidate)
    except InvalidInput:
        raise
    except WdripError as error:
        raise NotCheckedError(str(error)) from error


def _check_api_access(config: ClusterConfig) -> Finding:
    endpoint = config.api_endpoint
    if not endpoint.public:
        return Finding.passed("the API server has no public address")
    if endpoint.allowed_sources is not None and _ANYWHERE not in endpoint.allowed_sources:
        return Finding.passed("only `apiEndpoint.allowedSources` and the VPC can reach port 6443")
    return Finding.passed(
        "port 6443 is open to the internet", ["restrict it with `apiEndpoint.allowedSources`"]
    )


def _check_metadata(config: ClusterConfig) -> Finding:
    if config.iaas.metadata_tokens == "required":
        return Finding.passed("the metadata service needs a token")
    if config.network.is_ours and config.network.block_metadata is not False:
        return Finding.passed("only pods in the host's network reach the metadata service")
    warning = "set `iaas.metadataTokens: required`, unless the OS image is too old to use tokens"
    return Finding.passed("the metadata service answers requests from pods even without a token", [warning])


def _check_reservation(config: ClusterConfig) -> Finding:
    own = " and ".join(sorted(list_own_reservations(config.kubernetes)))
    if own == "cpu and memory":
        return Finding.passed("`kubernetes.kubelet` reserves cpu and memory for the system")
    if config.kubernetes.reserve_resources is not False:
        exception = f", except {own}, which `kubernetes.kubelet` reserves" if own else ""
        return Finding.passed(f"resources are reserved for the system by each machine's size{exception}")
    unreserved = {"cpu": "memory", "memory": "CPU"}.get(own, "CPU and memory")
    warning = "remove `kubernetes.reserveResources: false`; pods can then request less"
    return Finding.passed(f"pods can take all the {unreserved} of a machine", [warning])


async def check_server(config: WdripConfig) -> Finding:
    client = await connect(config)
    version = await requirements.read_server_version(client)
    warnings = requirements.require_server_version(version)
    await requirements.require_search_attributes(client)
    server = f"{version}, namespace" if version else "namespace"
    return Finding.passed(f"{server} {installation(config)}, with wdrip's search attributes", warnings)


async def check_worker(config: WdripConfig) -> Finding:
    """Wait briefly for a polling worker. A worker polls only after it has verified its encryption key."""
    client = await connect(config)
    clock = asyncio.get_running_loop().time
    deadline = clock() + _WORKER_SECONDS
    while True:
        with translate_rpc_errors():
            queue = await describe_queue(client)
        ready = {
            worker.identity
            for worker in queue.workers
            if worker.build_id in queue.accepting_builds and worker.until > datetime.now(UTC)
        }
        if ready:
            return Finding.passed(f"ready: {abbreviate_list(sorted(ready))}")
        if clock() > deadline:
            raise no_worker_error(client)
        await asyncio.sleep(0.5)
