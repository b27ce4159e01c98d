"""The `Sandbox` workflow: one machine that opens backups and dumps their objects, for a few minutes."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError
from temporalio.workflow import ParentClosePolicy

with workflow.unsafe.imports_passed_through():
    from activities.sandbox.dumps import SandboxDumps
    from activities.sandbox.tasks import Leftovers
    from wdrip import names
    from wdrip.failures import INVALID_INPUT, PERMANENT, SANDBOX_CLOSED
    from wdrip.models.sandbox import machine
    from wdrip.models.sandbox.dump import DUMP_LIFETIME, DumpRequest, ObjectDump
    from wdrip.names import Queue
from workflows.common.failures import describe_failure, failure_type, invalid_request, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_shielded
from workflows.sandbox.resources import SandboxResources, remove_leftovers, show_operation

OPEN_DEADLINE = timedelta(minutes=45)
DUMP_DEADLINE = timedelta(minutes=25)
"""No request begins after MAX_AGE, so the last one ends within the machine's lifetime. The deadlines allow
for etcd's largest database, 8 GiB, at 10 MB/s."""


@dataclass
class _Job:
    request: DumpRequest
    answer: ObjectDump | ApplicationError | None = None


@workflow.defn(name="Sandbox")
class Sandbox:
    """Answers requests one at a time. Any failure closes it, and is reported once the machine is gone."""

    def __init__(self) -> None:
        self._jobs: list[_Job] = []
        self._accepted = 0
        self._closing = False
        self._resources: SandboxResources | None = None
        self._open: tuple[object, ...] = ()
        """The path, package and revision of the open backup."""
        self._dumps: dict[str, ObjectDump] = {}
        """The finished dumps, by their request with the backup's name and date filled in."""

    @workflow.update
    async def dump(self, request: DumpRequest) -> ObjectDump:
        """Return a dump of the backup's objects.

        Fails with ApplicationError: InvalidInput, PermanentError, or SandboxClosed if the request must be
        sent again.
        """
        job = _Job(request)
        self._jobs.append(job)
        self._accepted += 1
        await workflow.wait_condition(lambda: job.answer is not None)
        if not isinstance(job.answer, ObjectDump):
            raise job.answer or _closed_error()
        return job.answer

    @dump.validator
    def validate_dump(self, request: DumpRequest) -> None:
        if names.sandbox_workflow_id(request.cluster) != workflow.info().workflow_id:
            remedy = f"send it to the workflow {request.cluster}/sandbox"
            raise invalid_request("cluster", f"this sandbox does not belong to {request.cluster}", remedy)
        if self._closing or self._accepted >= machine.MAX_REQUESTS:
            raise _closed_error()

    @workflow.signal
    def close(self) -> None:
        """Close the sandbox after it has answered the requests that it has accepted."""
        self._closing = True

    @workflow.run
    async def run(self, cluster: str) -> None:
        """Serve requests, then delete the sandbox's machine, even if the workflow is cancelled.

        If the deletion fails, the workflow fails too, and ECS deletes the machine when its lifetime ends.
        """
        show_operation(cluster, "sandbox")
        try:
            failure = await self._serve()
        except asyncio.CancelledError:
            cancelled = ApplicationError("the sandbox was cancelled", type=PERMANENT, non_retryable=True)
            await run_shielded(self._close([cancelled] * len(self._jobs)), on_cancellation=lambda: None)
            raise
        await run_shielded(self._close([failure] if failure else []), on_cancellation=lambda: None)

    async def _serve(self) -> ApplicationError | None:
        """Answer the queued requests in order, until one fails or the sandbox must close.

        Return the error to report for the first request that is still queued. With None, all queued requests
        get SandboxClosed, which makes their clients send them to a new sandbox.
        """
        closes_at = workflow.now() + machine.MAX_AGE
        while await self._await_request() and workflow.now() < closes_at:
            job = self._jobs[0]
            reuses_machine = bool(self._dumps)
            resources = self._resources or SandboxResources(machine.Purpose.OBJECTS, job.request)
            self._resources = resources
            if (job.request.uid, job.request.provider) != (resources.cluster.uid, resources.cluster.provider):
                # The request is for another cluster of the same name, which needs a sandbox in its network.
                return None
            try:
                job.answer = await self._answer(resources, job.request)
            except FailureError as error:
                if reuses_machine and failure_type(error) != INVALID_INPUT:
                    # The idle machine may have been stopped. Close, so that the client tries a new sandbox.
                    return None
                return unwrap(error)
            self._jobs.pop(0)
        return None

    async def _await_request(self) -> bool:
        """Wait up to `MAX_IDLE` for a request. Return False if the sandbox should close."""

        def must_close() -> bool:
            return self._closing or self._accepted >= machine.MAX_REQUESTS

        if not self._jobs and not must_close():
            show_text(f"Waiting for a request until {workflow.now() + machine.MAX_IDLE:%H:%M:%S} UTC")
            with suppress(TimeoutError):
                await workflow.wait_condition(
                    lambda: bool(self._jobs) or must_close(), timeout=machine.MAX_IDLE
                )
        return bool(self._jobs)

    async def _answer(self, resources: SandboxResources, request: DumpRequest) -> ObjectDump:
        """Return the request's dump, reusing the machine, the open backup and earlier dumps."""
        backup = await resources.choose(request)
        entry = backup.entry
        cache_key = request.model_copy(update={"source": entry.name, "date": entry.date}).model_dump_json()
        if cache_key in self._dumps:
            return self._dumps[cache_key]
        subject = f"backup {entry.date} of {entry.name}"
        show_text(f"Reading {subject}")
        task = await resources.provide_machine(backup)
        backup_to_open = entry.path, backup.package, backup.revision
        if self._open != backup_to_open:
            await run_activity(
                SandboxDumps.open_backup, task, f"Open {subject}", OPEN_DEADLINE, Queue.BACKUPS
            )
            self._open = backup_to_open
        self._dumps[cache_key] = await run_activity(
            SandboxDumps.dump_objects,
            await resources.begin_dump(task, request),
            f"List the objects of {subject}",
            DUMP_DEADLINE,
            Queue.BACKUPS,
        )
        return self._dumps[cache_key]

    async def _close(self, failures: list[ApplicationError]) -> None:
        """Delete the machine, clean up the bucket, and fail every request that is still queued.

        failures: the errors for the first requests in the queue, in order. The others get SandboxClosed.
        """
        self._closing = True
        problem = None
        show_text("Closing")
        if self._resources is not None:
            try:
                await self._resources.release_machine()
            except FailureError as error:
                problem = f"the sandbox's machine was not deleted: {describe_failure(error)}"
            await self._remove_leftovers(self._resources.cluster.name, self._resources.leftovers)
        for number, job in enumerate(self._jobs):
            job.answer = failures[number] if number < len(failures) else _closed_error()
        await workflow.wait_condition(workflow.all_handlers_finished)
        show_text(problem or "Closed")
        if problem:
            raise ApplicationError(problem, type=PERMANENT, non_retryable=True)

    async def _remove_leftovers(self, cluster: str, leftovers: Leftovers) -> None:
        """Clean up the bucket: later if there are dumps that a user may still read, and otherwise now."""
        if self._dumps:
            await workflow.start_child_workflow(
                ExpireDumps.run,
                leftovers,
                id=f"{names.sandbox_workflow_id(cluster)}/dumps-{leftovers.token}",
                static_summary="Delete a sandbox's dumps",
                parent_close_policy=ParentClosePolicy.ABANDON,
            )
            return
        # A failure is harmless, because a backup's retention hold expires by itself.
        with suppress(FailureError):
            await remove_leftovers(leftovers)


@workflow.defn(name="ExpireDumps")
class ExpireDumps:
    """Deletes a closed sandbox's dumps later: a user may still be reading the plan of a restore."""

    @workflow.run
    async def run(self, leftovers: Leftovers) -> None:
        """Delete the dumps after `DUMP_LIFETIME`, or at once if the workflow is cancelled."""
        with suppress(asyncio.CancelledError):
            await workflow.sleep(DUMP_LIFETIME)
        await remove_leftovers(leftovers)


def _closed_error() -> ApplicationError:
    message = "the sandbox has closed; send the request again, to a new sandbox"
    return ApplicationError(message, type=SANDBOX_CLOSED, non_retryable=True)
