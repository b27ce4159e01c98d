"""Plans a restore and stores the plan, without changing the cluster."""

from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from itertools import chain, groupby, islice

from temporalio import activity

from activities.objects.cascade import CascadeSearch, describe_unreadable
from activities.objects.live import MAX_SINGLE_READS, LiveObjects, open_cluster
from activities.objects.store import (
    attempt_prefix,
    mark_restore_ended,
    open_lists,
    reject_ended_restore,
    run_prefix,
)
from activities.recovery.credentials import read_source_secrets
from activities.recovery.offers import is_responding, read_backup_record, read_backup_secrets
from activities.support.clients import ActivityGroup
from activities.support.waiting import raise_if_cancelled
from wdrip.errors import PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.objects.reports import (
    MAX_SAMPLES,
    UNKNOWN_CASCADE,
    Action,
    PlannedCascade,
    PlannedObject,
    RestorePlan,
    StoredList,
    group_warnings,
)
from wdrip.models.objects.requests import RestoreRequest
from wdrip.models.objects.steps import RestoreStep
from wdrip.models.objects.tasks import PlanTask, StoredPlan
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.cascade import NO_CASCADE, Cascade
from wdrip.planning.objects.credentials import predates_credentials
from wdrip.planning.objects.kinds import Json, Key, Ref, group_by_rank
from wdrip.planning.objects.plan import LiveObject, Planner, terminating_error
from wdrip.planning.objects.rules.base import LiveCluster
from wdrip.planning.objects.rules.state import find_release
from wdrip.planning.objects.search import BackupScan, scan_objects
from wdrip.planning.objects.selection import resolve_selection
from wdrip.planning.objects.services import Allocation, list_allocations
from wdrip.planning.objects.volumes import Volume
from wdrip.store.backups import BackupStore
from wdrip.store.dumps import DumpReader, open_dump
from wdrip.store.lists import StoredLists

_STEPS = "steps"

_NOTHING_TAKEN = "--cascade adds nothing, because no other object was deleted with the selected ones"

_NAMESPACES = kinds.core_resource(kinds.NAMESPACES, "Namespace", namespaced=False)
_VOLUMES = kinds.core_resource(kinds.VOLUMES, "PersistentVolume", namespaced=False)
_CLAIMS = kinds.core_resource(kinds.CLAIMS, "PersistentVolumeClaim")
_SERVICES = kinds.core_resource(kinds.SERVICES, "Service")
_AUTOSCALERS = ApiResource(
    group="autoscaling",
    version="v1",
    plural="horizontalpodautoscalers",
    kind="HorizontalPodAutoscaler",
    namespaced=True,
)


class RestorePlans(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def plan_restore(self, task: PlanTask) -> StoredPlan:
        """Plan the restore, and store the objects' content so that exactly what is shown is restored.

        Raises InvalidInput if the target namespace is Terminating.
        """
        request, backup = task.request, task.found.dump
        reject_ended_restore(self._clients, request)
        provider, bucket = self._clients.provider(request.provider), self._clients.bucket(request.provider)
        entry = BackupStore(bucket, backup.source).entry(backup.date)
        if entry is None:
            raise PermanentError(f"backup {backup.date} of {backup.source} was removed; repeat the command")
        lists = open_lists(self._clients, request)
        other_cluster = entry.cluster_uid != request.uid
        whole = task.found.whole_dump
        with (
            open_cluster(self._clients, request) as cluster,
            open_dump(provider, bucket, backup) as dump,
            open_dump(provider, bucket, whole) if whole else nullcontext(dump) as whole_dump,
        ):
            rotation = cluster.record.rotation
            rotated = predates_credentials(rotation, backup.taken_at, other_cluster=other_cluster)
            builder = _PlanBuilder(request, cluster, dump, other_cluster=other_cluster, rotated=rotated)
            search = CascadeSearch(bucket, entry, backup.point)
            extended, notes = builder.extend(search, whole_dump) if request.may_cascade else (None, [])
            if extended and request.cascade:
                builder = extended
            steps = lists.write(attempt_prefix(request, _STEPS), builder.plan())
            cascade = extended.store_cascade(lists, steps) if extended else None
        # The content is deleted when the restore ends, so store a list without it for the user.
        planned = (step.planned for step in lists.read(steps, RestoreStep))
        plan = RestorePlan(
            id=f"{activity.info().workflow_run_id}.{activity.info().attempt}",
            source=backup.source,
            backup=backup.date,
            taken_at=backup.taken_at,
            point=backup.point,
            notes=(*task.found.notes, *notes),
            counts=builder.summary.counts,
            samples=builder.summary.samples,
            objects=lists.write(attempt_prefix(request, "plan"), planned),
            source_answers=other_cluster and self._source_answers(request, entry),
            shared_resources=builder.planner.shared_resources if other_cluster else None,
            warnings=tuple(group_warnings(builder.summary.warned, limit=1)[:MAX_SAMPLES]),
            cascade=cascade,
        )
        return StoredPlan(plan=plan, steps=steps)

    @activity.defn(no_thread_cancel_exception=True)
    def discard_plan(self, request: RestoreRequest) -> None:
        """Mark the restore as ended, and delete the objects' content that `plan_restore` has stored."""
        mark_restore_ended(self._clients, request)
        bucket = self._clients.bucket(request.provider)
        for part in bucket.list(run_prefix(request, _STEPS)):
            bucket.delete(part.key)

    def _source_answers(self, request: RestoreRequest, entry: BackupEntry) -> bool:
        """True if the API server of the cluster that took the backup still responds."""
        source = read_backup_record(self._clients, request.provider, entry)
        secrets = read_backup_secrets(self._clients, request.provider, entry)
        secrets = read_source_secrets(self._clients, request.provider, entry, secrets)
        return is_responding(self._clients, source, secrets)


def _ref_of(step: RestoreStep) -> Ref:
    return Ref(step.resource, step.planned.namespace, step.planned.name)


class _Summary:
    """The counts and examples of planned objects, which are small enough for the workflow's history."""

    def __init__(self) -> None:
        self.counts = dict.fromkeys(Action, 0)
        self.warned: list[PlannedObject] = []
        self._samples: tuple[list[str], ...] = ([], [], [])
        """Examples of overwritten objects, of objects with a message, and of all others."""

    @property
    def samples(self) -> tuple[str, ...]:
        return tuple(chain.from_iterable(self._samples))[:MAX_SAMPLES]

    def add(self, planned: PlannedObject) -> PlannedObject:
        """Count the object, list it as an example if its category has room, and return it."""
        self.counts[planned.action] += 1
        if planned.warnings:
            self.warned.append(planned)
        overwritten, with_message, others = self._samples
        if planned.action is Action.OVERWRITE:
            samples = overwritten
        else:
            samples = with_message if planned.message else others
        if not planned.routine and len(samples) < MAX_SAMPLES:
            title = f"{planned.action} {planned.full_name}"
            samples.append(f"{title}: {planned.message}" if planned.message else title)
        return planned


class _PlanBuilder:
    """Feeds the backup's objects and their live counterparts to the planner, and summarizes its steps."""

    def __init__(
        self,
        request: RestoreRequest,
        cluster: LiveObjects,
        dump: DumpReader,
        *,
        other_cluster: bool,
        rotated: bool = False,
        cascade: Cascade = NO_CASCADE,
    ) -> None:
        """Scan the selected objects in the backup, read the cluster's state, and create the planner."""
        self._request, self._cluster, self._dump = request, cluster, dump
        self._cascade, self._rotated = cascade, rotated
        is_elsewhere = any(ref.namespace not in ("", request.namespace) for ref in cascade.taken)
        self._namespace = "" if is_elsewhere else request.target_namespace
        """The namespace in which live objects are listed; empty for all."""
        selection = replace(resolve_selection(request, dump.resources), taken=cascade.taken)
        scan = scan_objects(selection, dump.resources, dump.objects)
        self._selection, self._restorable = selection, scan.restorable
        self._resources = {*scan.resources, *kinds.DEPENDENCIES, *(ref.resource for ref in scan.needs)}
        self._served = {resource.name: resource for resource in dump.resources}
        backed_up = [Volume.of(item) for _, item in dump.objects([kinds.VOLUMES])] if scan.claims else []
        volumes = {volume.name: volume for volume in backed_up}
        live = cluster.try_read(partial(self._observe, scan))
        if isinstance(live, str):
            # The read failed. Stop, because a workload restored without its claims would get empty volumes.
            raise PermanentError(f"{live}; nothing was changed")
        if request.target_namespace in live.terminating_namespaces:
            raise terminating_error(request)
        self.planner = Planner(
            request, selection, scan, dump.resources, volumes, live, other_cluster=other_cluster
        )
        self.summary = _Summary()

    def extend(self, search: CascadeSearch, dump: DumpReader) -> tuple["_PlanBuilder | None", list[str]]:
        """Return a builder that also restores what the deletion took with it, and notes for the user.

        The builder is None if the deletion took nothing. A failure is only a note, unless the request asks
        for the cascade.
        """
        request, cluster = self._request, self._cluster
        try:
            cascade = search.find(cluster, dump, self._selection, self._restorable)
            notes = describe_unreadable(cascade, dump, is_requested=request.cascade)
            if not cascade.taken:
                return None, notes or ([_NOTHING_TAKEN] if request.cascade else [])
            builder = _PlanBuilder(
                request, cluster, dump, other_cluster=False, rotated=self._rotated, cascade=cascade
            )
        except PermanentError as error:
            if request.cascade:
                raise
            return None, [f"{UNKNOWN_CASCADE}: {error.problem}"]
        return builder, notes

    def store_cascade(self, lists: StoredLists, stored: StoredList) -> PlannedCascade | None:
        """Store and summarize the objects that the deletion took with it. stored: the request's steps.

        Without the flag, this plans them, except for those that the request restores as dependencies.
        """
        steps, taken, summary = lists.read(stored, RestoreStep), self._cascade.taken, _Summary()
        if not self._request.cascade:
            steps, taken = self.plan(), taken - set(map(_ref_of, steps))
        planned = (summary.add(step.planned) for step in steps if _ref_of(step) in taken)
        objects = lists.write(attempt_prefix(self._request, "cascade"), planned)
        if not objects.parts:
            return None
        return PlannedCascade(
            included=self._request.cascade,
            recorded=self._cascade.is_recorded,
            counts=summary.counts,
            samples=summary.samples,
            objects=objects,
        )

    def plan(self) -> Iterator[RestoreStep]:
        """Yield the steps that restore the selected objects in dependency order, and count them."""
        for resources in group_by_rank(self._resources):
            selected = (pair for pair in self._dump.objects(resources) if self.planner.wants(*pair))
            for resource, pairs in groupby(selected, lambda pair: pair[0]):
                raise_if_cancelled()
                for step in self._plan_resource(resource, (item for _, item in pairs)):
                    self.summary.add(step.planned)
                    yield step

    def _plan_resource(self, resource: ApiResource, items: Iterator[Json]) -> Iterator[RestoreStep]:
        # Read just enough items for `_read_live` to choose between single reads and a list.
        first_items = list(islice(items, MAX_SINGLE_READS + 1))
        keys = [self.planner.target_key(resource, item) for item in first_items]
        result = self._cluster.try_read(partial(self._read_live, resource, keys))
        # If the read fails, `try_read` returns the error message, which the planner gets with each object.
        live, read_error = ({}, result) if isinstance(result, str) else (result, "")
        for item in chain(first_items, items):
            existing = live.get(self.planner.target_key(resource, item))
            if step := self.planner.decide(resource, item, existing, read_error):
                yield step

    def _read_live(self, resource: ApiResource, keys: list[Key]) -> dict[Key, LiveObject]:
        """Read the live objects with these keys, or all objects of the resource if there are many keys."""
        if len(keys) > MAX_SINGLE_READS:
            items = self._list(resource, self._namespace)
        else:
            items = filter(None, (self._cluster.api.read(kinds.object_path(resource, key)) for key in keys))
        return {kinds.key_of(item): LiveObject.of(resource.name, item) for item in items}

    def _observe(self, scan: BackupScan) -> LiveCluster:
        """Read the cluster state that the rules need for the selected objects."""
        has_storage = bool(scan.resources & {kinds.CLAIMS, kinds.VOLUMES})
        volumes = map(Volume.of, self._list(_VOLUMES) if has_storage else ())
        claims = self._list(_CLAIMS, self._namespace) if scan.claims else ()
        allocations = self._cluster.try_read(self._list_in_use) if kinds.SERVICES in scan.resources else {}
        namespaces = {
            item["metadata"]["name"]: kinds.is_terminating(item) for item in self._list(_NAMESPACES)
        }
        return LiveCluster(
            terminating_namespaces={name for name, terminating in namespaces.items() if terminating},
            active_namespaces={name for name, terminating in namespaces.items() if not terminating},
            volumes={volume.name: volume for volume in volumes},
            claims=set(map(kinds.key_of, claims)),
            # If Services cannot be listed, the API server still rejects IPs and ports that are in use.
            allocations={} if isinstance(allocations, str) else allocations,
            related=dict(self._read_related(scan)),
            autoscaled=self._list_autoscaled(),
            releases=self._list_releases(scan),
            stranded=self._cascade.stranded,
            rotated=self._rotated,
        )

    def _read_related(self, scan: BackupScan) -> Iterator[tuple[Ref, Json | None]]:
        """Yield each related object of the cluster, or None if it is missing. Skip unreadable ones."""
        request = self._request
        for ref in scan.related:
            raise_if_cancelled()
            if resource := self._served.get(ref.resource):
                namespace = request.target_namespace if ref.namespace == request.namespace else ref.namespace
                path = kinds.object_path(resource, (namespace, ref.name))
                item_or_error = self._cluster.try_read(partial(self._cluster.api.read, path))
                if not isinstance(item_or_error, str):
                    yield ref, item_or_error

    def _list_autoscaled(self) -> set[tuple[str, Key]]:
        """Return the kind and key of each HorizontalPodAutoscaler's target; empty unless overwriting."""
        items = self._list(_AUTOSCALERS, self._namespace) if self._request.overwrite else ()
        targets = ((kinds.key_of(item)[0], item["spec"]["scaleTargetRef"]) for item in items)
        return {(target["kind"], (namespace, target["name"])) for namespace, target in targets}

    def _list_releases(self, scan: BackupScan) -> dict[Key, list[int]]:
        """Return the revisions of each Helm release in the cluster."""
        releases: dict[Key, list[int]] = {}
        for resource in scan.release_resources:
            path = kinds.collection_path(self._served[resource], self._namespace)
            records = self._cluster.api.iterate_metadata(path, "owner=helm")
            for release, revision in filter(None, map(find_release, records)):
                releases.setdefault(release, []).append(revision)
        return releases

    def _list_in_use(self) -> dict[Allocation, Key]:
        """Return the Service that uses each cluster IP and node port."""
        services = self._list(_SERVICES)
        return {allocation: kinds.key_of(item) for item in services for allocation in list_allocations(item)}

    def _list(self, resource: ApiResource, namespace: str = "") -> Iterator[Json]:
        return self._cluster.api.iterate_if_served(kinds.collection_path(resource, namespace), resource)
