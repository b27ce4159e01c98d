"""Reads objects and workload readiness from the running cluster, tolerating errors of single resources."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TypeVar

from activities.api.session import cluster_api
from activities.backup.backups import read_running_cluster
from activities.support.clients import Clients
from activities.support.waiting import pause, raise_if_cancelled
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.any_objects import ObjectsApi
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.objects.reports import ListedObject
from wdrip.models.objects.requests import DiffRequest
from wdrip.models.objects.steps import Expectation, RestoreStep
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Key, Ref
from wdrip.planning.objects.readiness import describe_unready, find_cause, index_warnings, needs_pods

_RETRY_SECONDS = 0.5

MAX_SINGLE_READS = 5
"""Above this number of objects of one resource, one list request replaces the single reads."""

Result = TypeVar("Result")

_PODS = kinds.core_resource(kinds.PODS, "Pod")
_EVENTS = kinds.core_resource("events", "Event")


class LiveObjects:
    def __init__(self, record: ClusterRecord, session: ClusterApi) -> None:
        self.record, self.api = record, ObjectsApi.sharing(session)
        self.check_health = session.check_health

    def try_read(self, read: Callable[[], Result]) -> Result | str:
        """Return the result of `read`, or its error message. A temporary error is retried once.

        After each error, `check_health` raises TemporaryError if the whole API server is down.
        """
        try:
            try:
                return read()
            except TemporaryError:
                self.check_health()
                pause(_RETRY_SECONDS)
                return read()
        except (PermanentError, TemporaryError) as error:
            self.check_health()
            return str(error)


@contextmanager
def open_cluster(clients: Clients, request: DiffRequest) -> Iterator[LiveObjects]:
    """Connect to the cluster's API server. Raises InvalidInput unless the cluster is Running."""
    record = read_running_cluster(clients, request.as_backup_request())
    with cluster_api(clients, record) as session:
        yield LiveObjects(record, session)


class LiveMetadata:
    """Looks up the identity and the owners of the cluster's objects, with few requests."""

    def __init__(self, cluster: LiveObjects, served: Iterable[ApiResource], namespace: str) -> None:
        """Prepare the lookups. Most of the objects are expected in `namespace`, unless it is empty."""
        self._cluster, self._namespace = cluster, namespace
        self._served = {resource.name: resource for resource in served}
        self._reads = Counter[tuple[str, str]]()
        self._lists: dict[tuple[str, str], dict[Key, Json]] = {}

    def find(self, ref: Ref) -> Json | None:
        """Return the object with only that metadata; None if it is missing. Raises PermanentError."""
        raise_if_cancelled()
        result = self._cluster.try_read(partial(self._find, ref))
        if isinstance(result, str):
            raise PermanentError(result)
        return result

    def _find(self, ref: Ref) -> Json | None:
        resource, key = self._served[ref.resource], (ref.namespace, ref.name)
        namespace = ref.namespace if ref.namespace == self._namespace else ""
        scope = ref.resource, namespace
        self._reads[scope] += 1
        if self._reads[scope] <= MAX_SINGLE_READS:
            item = self._cluster.api.read(kinds.object_path(resource, key))
            return item and _pick_identity(item)
        if scope not in self._lists:
            listed = {}
            with suppress(NotFoundError):  # The resource's CRD is missing.
                items = self._cluster.api.iterate_metadata(kinds.collection_path(resource, namespace), "")
                listed = {kinds.key_of(item): _pick_identity(item) for item in items}
            self._lists[scope] = listed
        return self._lists[scope].get(key)


def _pick_identity(item: Json) -> Json:
    return {"metadata": kinds.pick(item["metadata"], "uid", "deletionTimestamp", "ownerReferences")}


class Workloads:
    """The restored workloads that are expected to become Ready."""

    def __init__(self, cluster: LiveObjects, steps: Iterable[RestoreStep]) -> None:
        self._cluster = cluster
        self._by_namespace = defaultdict[str, list[tuple[RestoreStep, Expectation]]](list)
        for step in steps:
            if step.expected:
                # Drop the object's content to save memory.
                brief = RestoreStep(resource=step.resource, planned=step.planned, path=step.path)
                self._by_namespace[step.planned.namespace].append((brief, step.expected))

    def __len__(self) -> int:
        return sum(map(len, self._by_namespace.values()))

    def find_unready(self, *, explain: bool) -> Iterator[ListedObject]:
        """Yield the workloads that are not known to be Ready. explain: also read their pods and events."""
        for namespace, workloads in self._by_namespace.items():
            reader = _Namespace(self._cluster, namespace)
            for step, expected in workloads:
                raise_if_cancelled()
                result = self._cluster.try_read(partial(reader.check, step, expected, explain=explain))
                reasons = [f"its state is unknown: {result}"] if isinstance(result, str) else result
                if reasons:
                    fields = step.planned.model_dump(include=set(ListedObject.model_fields))
                    yield ListedObject(**fields | {"message": "; ".join(reasons)})


class _Namespace:
    """Checks the workloads of one namespace. Its pods and events are listed at most once."""

    def __init__(self, cluster: LiveObjects, name: str) -> None:
        self._api, self._name = cluster.api, name
        self._lists: dict[str, list[Json]] = {}

    def check(self, step: RestoreStep, expected: Expectation, *, explain: bool) -> list[str]:
        """Return why the workload is not Ready; an empty list if it is."""
        live = self._api.read(step.path)
        pods = self._list(_PODS) if needs_pods(step.resource, expected) else []
        problem = describe_unready(step.resource, expected, live, pods)
        cause = ""
        if problem and live and explain:
            cause = find_cause(live, self._list(_PODS), index_warnings(self._list(_EVENTS)))
        return [text for text in (problem, cause) if text]

    def _list(self, resource: ApiResource) -> list[Json]:
        if resource.name not in self._lists:
            items = self._api.iterate(kinds.collection_path(resource, self._name), resource)
            self._lists[resource.name] = [kinds.without(item, ("spec",)) for item in items]
        return self._lists[resource.name]
