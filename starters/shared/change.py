"""What `wdrip apply` and `wdrip upgrade` do: plan, rehearse, confirm, request and follow a change."""

import asyncio
import getpass
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Self

from temporalio.client import Client
from temporalio.service import RPCError

from starters.client.backup import read_rehearsals, request_rehearsal
from starters.client.cluster import query_record, request_apply, request_plan, request_stop
from starters.client.create import EncryptedUpload
from starters.client.last_seen import read_memory
from starters.client.node_setup import separate_setups
from starters.client.session import cluster_ref, find_record, load_config, open_bucket, require_running
from starters.client.temporal import connect_with_worker
from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED
from starters.runtime.terminal import require_terminal
from starters.shared.local_data import confirm_loss, require_consent
from starters.shared.options import ChangeOptions
from starters.shared.recovery import run_recovery
from starters.view.change import describe_upgraded, format_plan, format_report
from starters.view.documents import TABLES, format_document
from starters.view.follow import follow
from wdrip.clients.alibaba import import_sdks
from wdrip.errors import InvalidInput, SeveralInvalid, WdripError
from wdrip.models.api.conditions import Reason
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change.rehearsal import RehearsalRequest
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.requests import StopRequest
from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting
from wdrip.models.config.provider import Provider
from wdrip.models.recovery.plan import RecoverRequest
from wdrip.planning.change.price import HourlyPrice
from wdrip.store.public_access import require_private_copies
from wdrip.store.second_copies import require_second_bucket


@dataclass(frozen=True)
class _Target:
    """A running cluster, and the Temporal client for its workflow."""

    client: Client
    provider: Provider
    record: ClusterRecord
    environment: Mapping[str, str] = field(repr=False)

    @classmethod
    async def find(cls, name: str, *, from_file: bool = False) -> Self:
        """Look up a running cluster and connect to Temporal. from_file: the name is a file's `clusterid`."""
        config = load_config()
        provider = config.provider()
        bucket = open_bucket(provider)
        if from_file and await asyncio.to_thread(find_record, bucket, name) is None:
            remedy = "check the file and the context, or create it with `wdrip create --config FILE`"
            raise InvalidInput("clusterid", f"there is no cluster `{name}`", remedy)
        record = await asyncio.to_thread(require_running, bucket, name)
        return cls(await connect_with_worker(config), provider, record, config.environment)

    @property
    def ref(self) -> ClusterRef:
        return cluster_ref(self.provider, self.record)

    def complete_request(self, request: ChangeRequest, options: ChangeOptions) -> ChangeRequest:
        """Return the request with the cluster's reference, the command's options and the user's name."""
        fields = {"rehearse": not options.no_rehearsal, "ignored_checks": list(options.ignored_checks)}
        return request.model_copy(update={**dict(self.ref), **fields, "requested_by": getpass.getuser()})


async def change_cluster(
    name: str, request: ChangeRequest, options: ChangeOptions, manifests: bytes | None = None
) -> int:
    """Show the plan and, unless `--plan` is set, confirm and apply it. Return the exit code."""
    target = await _Target.find(name, from_file=request.config is not None)
    upload = EncryptedUpload(target.provider, manifests)
    with ExitStack() as cleanup:
        if upload.reference:
            # The worker needs them for the plan already.
            await asyncio.to_thread(upload.upload)
            cleanup.callback(_discard, upload)
        request = request.model_copy(update={"manifests_reference": upload.reference})
        return await _change(target, request, options, keep_manifests=cleanup.pop_all)


def _discard(upload: EncryptedUpload) -> None:
    # A failed cleanup must not hide the command's result. Backup retention deletes what is left.
    with suppress(WdripError):
        upload.delete()


async def _change(
    target: _Target, request: ChangeRequest, options: ChangeOptions, keep_manifests: Callable[[], object]
) -> int:
    name = target.record.name
    request = target.complete_request(request, options)
    await asyncio.to_thread(_check_second_bucket, target, request)
    request, setups = await asyncio.to_thread(_separate_setups, target, request)
    plan, price = await _plan_with_price(target, request)
    print(format_plan(plan, options.output, price), flush=True)
    if plan.blocking:
        raise SeveralInvalid(plan.blocking)
    if options.plan:
        return DONE
    # A control plane is rolled back from this backup, by a recovery that follows the plan's stages.
    rollback_backup = plan.restores
    if rollback_backup or not plan.is_empty:
        require_terminal(options.yes)
    if not plan.is_empty:
        question = f"Change {name} ({target.ref.describe()})?"
        losses = plan.local_data.losses if plan.local_data.needs_consent else []
        require_consent(losses, yes=options.yes, delete_local_volumes=options.delete_local_volumes)
        if not (options.yes or confirm_loss(question, losses)):
            log("nothing was changed")
            return DONE
        if plan.manifests is not None:
            # Before the request, which may be accepted even if its answer is lost. The stage deletes them.
            keep_manifests()
        await _begin(target, request, plan, setups)
    if plan.stages:
        log(f"watch the change with command:  [ wdrip watch --name {name} ]")
        if not options.wait:
            if rollback_backup:
                log(f"then run `wdrip upgrade {name} --back` to roll the control plane back from a backup")
            return DONE
        if (code := await _follow(target, plan, options.output)) != DONE:
            return code
        if not request.back:
            await _log_new_version(target)
    if rollback_backup:
        return await _offer_control_plane_rollback(
            name, rollback_backup, ask=not options.yes, wait=options.wait, output=options.output
        )
    return DONE


async def stop_change(name: str) -> int:
    target = await _Target.find(name)
    request = StopRequest(requested_by=getpass.getuser(), **dict(target.ref))
    for note in (await request_stop(target.client, request, target.record)).notes:
        log(f"note: {note}")
    if target.record.change and target.record.change.is_rotation:
        log(
            "note: this interrupts the rotation and undoes nothing. The machines still finish the current "
            f"update unless the cluster is paused; `wdrip status {name}` shows what is left"
        )
    log(f"the change of {name} is stopping; watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


async def rehearse_upgrade(name: str, request: ChangeRequest, options: ChangeOptions) -> int:
    """Rehearse the first step of an upgrade, even if preflight checks fail."""
    target = await _Target.find(name)
    request = target.complete_request(request, options)
    plan = await request_plan(target.client, request, target.record)
    package = next((stage.package for stage in plan.stages if stage.package), None)
    if package is None:
        raise InvalidInput(
            "--kubernetes", f"the masters of {name} already run that version", "name a newer version"
        )
    for finding in plan.findings:
        log(f"warning: preflight check {finding}")
    log(f"rehearsing Kubernetes {package.versions.kubernetes} in a sandbox; that takes some minutes")
    report = await request_rehearsal(
        target.client,
        RehearsalRequest(
            cluster=name,
            uid=target.record.uid,
            provider=target.record.provider,
            reason="wdrip upgrade --rehearse",
            requested_by=request.requested_by,
            package=package,
        ),
    )
    if options.output in TABLES:
        print(format_report(report))
    else:
        print(format_document("Rehearsal", report.model_dump(mode="json"), options.output))
    return DONE if report.passed else FAILED


async def _plan_with_price(target: _Target, request: ChangeRequest) -> tuple[ChangePlan, HourlyPrice | None]:
    """Return the worker's plan, and its price unless the plan cannot change what is billed."""
    planning = request_plan(target.client, request, target.record)
    if request.rotate or request.finalize:
        return await planning, None
    # The price needs the cloud's SDKs, which take as long to import as the worker takes to plan.
    plan, _ = await asyncio.gather(planning, asyncio.to_thread(import_sdks))
    return plan, None if plan.is_empty else await asyncio.to_thread(_estimate_price, target, plan)


def _estimate_price(target: _Target, plan: ChangePlan) -> HourlyPrice:
    from activities.support.clients import CommandClients
    from starters.client.price import estimate_cluster

    return estimate_cluster(CommandClients(target.environment), target.provider.key, target.record, plan)


def _check_second_bucket(target: _Target, request: ChangeRequest) -> None:
    """Raise InvalidInput if the request names a new bucket for second copies, and that bucket is public."""
    if request.config is not None:
        for note in require_private_copies(
            target.provider, request.config.backup, target.record.config.backup
        ):
            log(f"note: {note}")


def _separate_setups(target: _Target, request: ChangeRequest) -> tuple[ChangeRequest, EncryptedUpload]:
    """Return the request without the secret content of `nodeSetup`, and the pending upload of it."""
    if request.config is None:
        return request, EncryptedUpload(target.provider, None)
    config, setups = separate_setups(target.provider, request.config, target.record)
    return request.model_copy(update={"config": config, "setup_reference": setups.reference}), setups


async def _begin(target: _Target, request: ChangeRequest, plan: ChangePlan, setups: EncryptedUpload) -> None:
    """Upload the new node set-ups, and request the change that the user has approved."""
    if plan.config and plan.config.backup.copy_to != target.record.config.backup.copy_to:
        await asyncio.to_thread(require_second_bucket, target.provider, plan.config.backup)
    # `premises` is the plan's digest. The workflow rejects the request if the plan has changed since.
    consent = {"premises": plan.premises, "delete_local_volumes": bool(plan.local_data.needs_consent)}
    approved = request.model_copy(update=consent)
    try:
        if setups.reference:
            await asyncio.to_thread(setups.upload)
        accepted = await request_apply(target.client, approved, target.record)
    finally:
        # Deleting is safe even after a timeout: a worker that misses the upload rejects the request.
        # A failed cleanup must not hide the request's result.
        with suppress(WdripError):
            await asyncio.to_thread(setups.delete)
    for note in accepted.notes:
        if note not in plan.notes:
            log(f"note: {note}")
    if not plan.stages:
        log(f"cluster {plan.cluster} is changed")


async def _follow(target: _Target, plan: ChangePlan, output: str) -> int:
    """Show the change's progress until it ends, print its rehearsal reports, and return the exit code."""
    name, on_stderr = plan.cluster, output not in TABLES
    rehearsal_count = sum(stage.kind is StageKind.REHEARSE for stage in plan.stages)
    old_reports = await read_rehearsals(target.client, name, target.record.uid, rehearsal_count)
    is_rotation = any(stage.trust for stage in plan.stages)
    code = await follow(
        target.client,
        name,
        target.ref,
        target.provider,
        on_stderr=on_stderr,
        printed_notes=target.record.notes,
        change=True,
        rotation=is_rotation,
        manifests=plan.manifests is not None,
    )
    for report in await read_rehearsals(target.client, name, target.record.uid, rehearsal_count):
        if report not in old_reports:
            print(format_report(report), file=sys.stderr if on_stderr else sys.stdout)
    if target.record.rotation or is_rotation:
        await _log_rotation(target)
    return code


async def _log_rotation(target: _Target) -> None:
    """Name the worker nodes that lack the current credentials, and what the user must do next."""
    name = target.record.name
    try:
        record = await query_record(target.client, name)
        stored = await asyncio.to_thread(read_memory, open_bucket(target.provider), record)
    except (RPCError, WdripError) as error:
        log(f"warning: the state of the rotation cannot be read ({error}); see `wdrip status {name}`")
        return
    for blocker in stored.memory.problems if stored else ():
        if blocker.reason == Reason.CREDENTIALS_OUTDATED:
            log(f"warning: {blocker.message}")
    if interruption := describe_interruption(record):
        log(f"warning: {interruption}")
    elif waiting := describe_waiting(record):
        log(f"{waiting}; `wdrip get kubeconfig {name} -w FILE` gives new credentials")


async def _log_new_version(target: _Target) -> None:
    """Log the new version and the end of the rollback window, if the change has completed an upgrade."""
    # The change has succeeded, so a failed query must not fail the command.
    with suppress(RPCError):
        record = await query_record(target.client, target.record.name)
        if message := describe_upgraded(target.record, record):
            log(message)


async def _offer_control_plane_rollback(name: str, date: str, *, ask: bool, wait: bool, output: str) -> int:
    """Offer a recovery from the backup of `date`. Without `ask`, leave the approval to `wdrip approve`."""
    log("the worker nodes run the old version; the control plane can be rolled back only from a backup")
    request = RecoverRequest(date=date, requested_by=getpass.getuser())
    return await run_recovery(name, request, wait, output, ask=ask)
