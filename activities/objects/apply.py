"""Applies a stored restore plan, one part at a time. A retry continues after the last finished part."""

import time
from collections import Counter
from datetime import UTC, datetime
from functools import partial
from itertools import groupby

from temporalio import activity

from activities.backup.backups import read_running_cluster
from activities.objects.live import LiveObjects, Workloads, open_cluster
from activities.objects.store import OVERWRITTEN, attempt_prefix, open_lists, reject_ended_restore, run_prefix
from activities.objects.writer import ObjectWriter
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, check_deadline, pause, raise_if_cancelled
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.objects.reports import (
    MAX_SAMPLES,
    Action,
    AppliedPlan,
    ListedObject,
    Outcome,
    Readiness,
    RestoredObject,
    StoredList,
)
from wdrip.models.objects.steps import RestoreStep
from wdrip.models.objects.tasks import ApplyTask, ReadinessTask
from wdrip.planning.objects.content import truncate_before_values
from wdrip.planning.objects.kinds import STATEFUL_SETS, Key, rank
from wdrip.planning.objects.rules.rollouts import describe_missing_claim
from wdrip.store.backups import BackupStore
from wdrip.store.lists import StoredLists

_PARALLEL_WRITES = 8
_CHECK_SECONDS = 1.0


class Restores(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def restore_objects(self, task: ApplyTask) -> AppliedPlan:
        """Write all objects, and then their owner references. A rejected object does not stop the rest.

        Raises PermanentError if the cluster stops being Running.
        """
        reject_ended_restore(self._clients, task.request)
        try:
            return self._apply(task)
        except InvalidInput as error:
            # An InvalidInput error would wrongly tell the user that nothing was changed.
            raise PermanentError(
                f"the restore has stopped, and may be incomplete: {error.problem}; restore again when "
                f"{task.request.cluster} is Running"
            ) from error

    @activity.defn(no_thread_cancel_exception=True)
    def check_restored_workloads(self, task: ReadinessTask) -> Readiness:
        """Wait for the workloads to be Ready. At the timeout, store why the remaining ones are not."""
        lists = open_lists(self._clients, task.request)
        pairs = zip(
            lists.read(task.steps, RestoreStep), lists.read(task.results, RestoredObject), strict=True
        )
        steps = (step for step, result in pairs if result.outcome is not Outcome.REFUSED)
        # The timeout counts from the first attempt, so that a retry does not extend it.
        waited = (datetime.now(UTC) - activity.info().scheduled_time).total_seconds()
        end = time.monotonic() + task.seconds - max(waited, 0)
        with open_cluster(self._clients, task.request) as cluster:
            workloads = Workloads(cluster, steps)
            unready = _await_ready(workloads, end)
        return Readiness(
            total=len(workloads),
            ready=len(workloads) - len(unready),
            samples=tuple(workload.full_name for workload in unready[:MAX_SAMPLES]),
            objects=lists.write(attempt_prefix(task.request, "unready"), unready),
        )

    def _apply(self, task: ApplyTask) -> AppliedPlan:
        """Write all objects, then set their owner references, and summarize the results.

        The plan is stored in parts. Both passes store each part's results, so a retry skips finished parts.
        """
        request, parts = task.request, range(task.steps.parts)
        if task.backup_before:
            # Protect the backup that has the objects which are about to be overwritten.
            store = BackupStore(self._clients.bucket(request.provider), request.cluster)
            store.hold(task.backup_before, OVERWRITTEN)
        lists = open_lists(self._clients, request)
        written_prefix, result_prefix = run_prefix(request, "written"), run_prefix(request, "result")
        counts = Counter[Outcome]()
        refusals: list[str] = []
        with open_cluster(self._clients, request) as cluster:
            self._write_objects(task, cluster, lists, written_prefix)
            for part in parts:
                results = lists.find_part(result_prefix, part, RestoredObject)
                if results is None:
                    steps = lists.read_part(task.steps.prefix, part, RestoreStep)
                    written = lists.read_part(written_prefix, part, RestoredObject)
                    results = _set_owner_references(cluster, steps, written)
                    lists.write_part(result_prefix, part, results)
                counts.update(result.outcome for result in results)
                refusals = [*refusals, *_describe_refusals(results)][:MAX_SAMPLES]
        return AppliedPlan(
            counts={outcome: counts[outcome] for outcome in Outcome},
            refusals=tuple(refusals),
            objects=StoredList(prefix=result_prefix, parts=len(parts)),
        )

    def _write_objects(self, task: ApplyTask, cluster: LiveObjects, lists: StoredLists, prefix: str) -> None:
        """Restore each part that no earlier attempt has finished, and store its results under `prefix`."""
        refused_claims: set[Key] = set()
        for part in range(task.steps.parts):
            if (earlier := lists.find_part(prefix, part, RestoredObject)) is not None:
                refused_claims |= _list_refused_claims(earlier)
                continue
            # This raises if the cluster is no longer Running, for example because a recovery has begun.
            read_running_cluster(self._clients, task.request.as_backup_request())
            activity.heartbeat(f"part {part + 1} of {task.steps.parts}")
            steps = lists.read_part(task.steps.prefix, part, RestoreStep)
            lists.write_part(prefix, part, _restore_part(cluster, steps, refused_claims))


def _set_owner_references(
    cluster: LiveObjects, steps: list[RestoreStep], written: list[RestoredObject]
) -> list[RestoredObject]:
    """Link the written objects to their owners, and return the final result of each step."""
    writer = ObjectWriter(cluster)
    calls = [partial(writer.link, step, result) for step, result in zip(steps, written, strict=True)]
    return run_parallel(calls, _PARALLEL_WRITES)


def _describe_refusals(results: list[RestoredObject]) -> list[str]:
    refused = (result for result in results if result.outcome is Outcome.REFUSED)
    return [f"{result.full_name}: {truncate_before_values(result.message)}" for result in refused]


def _await_ready(workloads: Workloads, end: float) -> list[ListedObject]:
    """Wait for the workloads until the monotonic time `end`. Return the unready ones, with the reasons."""
    while (started := time.monotonic()) < end:
        first_unready = next(workloads.find_unready(explain=False), None)
        if first_unready is None:
            return []
        activity.heartbeat(f"{first_unready.full_name} is not Ready")
        # Pause for as long as the check took, to limit the load on the API server.
        pause(max(_CHECK_SECONDS, time.monotonic() - started))
    return list(workloads.find_unready(explain=True))


def _restore_part(cluster: LiveObjects, steps: list[RestoreStep], claims: set[Key]) -> list[RestoredObject]:
    """Restore one part of the plan in dependency order. claims: the PVCs rejected so far; it is updated."""
    results: list[RestoredObject] = []
    for _, batch in groupby(steps, lambda step: rank(step.resource)):
        writer = ObjectWriter(cluster)
        calls = [partial(_restore, writer, _refuse_without_claim(step, claims)) for step in batch]
        results += run_parallel(calls, _PARALLEL_WRITES)
        claims |= _list_refused_claims(results)
    return results


def _list_refused_claims(results: list[RestoredObject]) -> set[Key]:
    claims = (result for result in results if (result.group, result.kind) == ("", "PersistentVolumeClaim"))
    return {(claim.namespace, claim.name) for claim in claims if claim.outcome is Outcome.REFUSED}


def _refuse_without_claim(step: RestoreStep, refused: set[Key]) -> RestoreStep:
    """Return the step, marked as refused if it creates a StatefulSet whose PVC was rejected."""
    is_new = step.resource == STATEFUL_SETS and step.planned.action is Action.CREATE
    if is_new and (problem := describe_missing_claim(step.content, refused)):
        planned = step.planned.model_copy(update={"action": Action.REFUSE, "message": problem})
        return step.model_copy(update={"planned": planned})
    return step


def _restore(writer: ObjectWriter, step: RestoreStep) -> RestoredObject:
    # A cancellation ends the restore before the next object.
    raise_if_cancelled()
    check_deadline(
        "the objects to be restored", Pending(seen=step.planned.full_name), "repeat the restore for the rest"
    )
    return writer.restore(step)
