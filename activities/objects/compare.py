"""Compares a backup with the running cluster, a resource at a time."""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import groupby

from temporalio import activity

from activities.objects.live import LiveObjects, open_cluster
from activities.objects.store import attempt_prefix, open_lists
from activities.support.clients import ActivityGroup
from activities.support.waiting import raise_if_cancelled
from wdrip.clients.errors import NotFoundError
from wdrip.models.objects.reports import MAX_SAMPLES, BackupDiff, Change, ChangedObject
from wdrip.models.objects.tasks import CompareTask
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects.comparison import Comparison, is_compared
from wdrip.planning.objects.kinds import collection_path
from wdrip.store.dumps import DumpReader, open_dump


class ObjectComparisons(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def compare_backup(self, task: CompareTask) -> BackupDiff:
        """Compare the backup with the cluster, and store the differences. Notes name unreadable kinds."""
        request, backup = task.request, task.found.dump
        provider, bucket = self._clients.provider(request.provider), self._clients.bucket(request.provider)
        with open_cluster(self._clients, request) as cluster, open_dump(provider, bucket, backup) as dump:
            differ = _Differ(cluster, dump, request.namespace)
            stored = open_lists(self._clients, request).write(
                attempt_prefix(request, "diff"), differ.compare()
            )
        return BackupDiff(
            source=backup.source,
            backup=backup.date,
            taken_at=backup.taken_at,
            point=backup.point,
            notes=(*task.found.notes, *differ.unknown[:MAX_SAMPLES]),
            counts={change: differ.counts[change] for change in Change},
            not_compared=len(differ.unknown),
            objects=stored,
        )


class _Differ:
    def __init__(self, cluster: LiveObjects, dump: DumpReader, namespace: str) -> None:
        self._cluster, self._dump, self._namespace = cluster, dump, namespace
        self._served = {resource.name: resource for resource in cluster.api.list_resources()}
        self.counts = Counter[Change]()
        self.unknown = [
            f"{name} are not compared: in the backup, {why}" for name, why in dump.unreadable.items()
        ]

    def compare(self) -> Iterator[ChangedObject]:
        """Yield the differences. As they are consumed, `counts` and `unknown` are filled in."""
        resources = self._served | {resource.name: resource for resource in self._dump.resources}
        remaining = {
            name: resource
            for name, resource in resources.items()
            if is_compared(resource, self._namespace) and name not in self._dump.unreadable
        }
        for name, objects in groupby(self._dump.objects(set(remaining)), lambda pair: pair[0].name):
            resource = remaining.pop(name)
            comparison = Comparison(resource, self._namespace)
            for _, item in objects:
                comparison.remember(item)
            yield from self._finish(resource, comparison)
        # The backup has no objects of these resources, but the cluster may.
        for resource in remaining.values():
            yield from self._finish(resource, Comparison(resource, self._namespace))

    def _finish(self, resource: ApiResource, comparison: Comparison) -> list[ChangedObject]:
        """Compare one resource with the cluster and count its changes, or note why it cannot be read."""
        raise_if_cancelled()
        changes = self._cluster.try_read(partial(self._compare_live, resource, comparison))
        if isinstance(changes, str):
            self.unknown.append(f"{resource.name} are not compared: {changes}")
            return []
        self.counts.update(changed.change for changed in changes)
        return changes

    def _compare_live(self, resource: ApiResource, comparison: Comparison) -> list[ChangedObject]:
        """Compare with the live objects, in the backup's API version if possible: fields vary by version."""
        for version in (resource, self._served.get(resource.name, resource)):
            try:
                live = self._cluster.api.iterate(collection_path(version, self._namespace), version)
                return comparison.compare(live)
            except NotFoundError:
                continue
        # The cluster no longer serves this resource.
        return comparison.compare(())
