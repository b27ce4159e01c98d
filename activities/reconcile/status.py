"""Writing the status of MasterSet and NodePools, and Kubernetes Events."""

import hashlib
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property, partial

from pydantic import BaseModel, ValidationError

from activities.api.session import cluster_api
from activities.machine.drain import write_evicted
from activities.machine.node_labels import mark_outdated, rejoin_load_balancers, update_node
from activities.support.clients import Clients
from wdrip.clients.errors import ConflictError
from wdrip.clients.kubernetes.api import MASTER_SETS, NODE_POOLS, ClusterApi
from wdrip.clients.kubernetes.objects.pods import budget_state, pod_state
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import PermanentError, TemporaryError, UnreachableError, WdripError
from wdrip.models.api import definitions
from wdrip.models.api.conditions import Condition
from wdrip.models.api.definitions import REVISION
from wdrip.models.api.resources import (
    API_VERSION,
    MASTER_SET_CRD,
    MASTER_SET_NAME,
    NODE_POOL_CRD,
    POOL_FINALIZER,
)
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.events.event import Event
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.cluster import Observed
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.reconcile.attempt import MASTERS, Attempt, pool_group
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.etcd.space import describe_database_size
from wdrip.planning.facts.blockers import (
    FailedWrite,
    with_failed_writes,
)
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import missing_labels
from wdrip.planning.gates.pause import hold_if_paused
from wdrip.planning.masters.status import change_conditions, masters_status
from wdrip.planning.pools.drain import BlockedPod, find_blocked_pods
from wdrip.planning.pools.node_labels import (
    find_outdated_taint_changes,
    find_stale_exclusions,
    find_stale_nodes,
)
from wdrip.planning.pools.status import pool_status
from wdrip.planning.reconcile.findings import Plan

MAX_SECONDS = 15
"""Only essential writes begin after this time: a webhook that hangs takes seconds for each."""

_MAX_LABELLED_NODES = 50
"""How many Nodes one pass labels. The next pass continues with the others."""

_MAX_MESSAGE_LENGTH = 1000
"""The API server accepts 1024 characters."""

_MAX_POD_NAME_LENGTH = 230
"""As part of an Event's name, which may have 253 characters."""


class IncompleteStatusError(TemporaryError):
    """Some writes of a status report failed or were skipped."""

    def __init__(self, errors: list[FailedWrite]) -> None:
        message = "; ".join(error.message for error in errors)
        super().__init__(message or "some writes are left for the next pass")
        self.errors = errors


class _ApiWrites:
    """Records failed writes instead of raising."""

    def __init__(self) -> None:
        self.errors: list[FailedWrite] = []
        self._complete = True
        self._skipped_kinds: set[str] = set()
        self._deadline = time.monotonic() + MAX_SECONDS

    def attempt(
        self, kind: str, write: Callable[[], object], *, fail_fast: bool = False, essential: bool = False
    ) -> None:
        """Call `write`. Raises UnreachableError if the API server cannot be reached.

        kind: after a failure that is not specific to one object, further writes of this kind are skipped.
        fail_fast: skip them after any failure.
        essential: try this write however long the others took.
        """
        if kind in self._skipped_kinds or (time.monotonic() > self._deadline and not essential):
            self._complete = False
            return
        try:
            write()
        except UnreachableError:
            raise
        except ConflictError:
            # Another writer changed the object since it was read, which is routine.
            self._complete = False
        except WdripError as error:
            refusal = extract_refusal(error)
            self.errors.append(FailedWrite(str(error), refusal))
            affects_all_objects = refusal.unreachable if refusal else isinstance(error, TemporaryError)
            if fail_fast or affects_all_objects:
                self._skipped_kinds.add(kind)

    def finish(self) -> None:
        """Raise IncompleteStatusError unless every write was made."""
        if self.errors or not self._complete:
            raise IncompleteStatusError(self.errors)


@dataclass(frozen=True)
class StatusTask:
    """Everything from which the status and the Events are built."""

    record: ClusterRecord
    observed: Observed
    memory: Memory
    """With the verdict of this pass."""
    plan: Plan
    done: tuple[Attempt, ...] = ()
    """The attempts since the last status. Each becomes an Event."""
    draining: tuple[str, ...] = ()
    """The instance ids of the machines that are being drained."""
    backups: BackupHealth | None = None
    addons: AddonHealth | None = None
    events: tuple[Event, ...] = ()
    """For all three, see `PassTask`."""

    @cached_property
    def plane(self) -> ControlPlane:
        return ControlPlane(self.observed.observation, self.memory, self.record.config, self.record)


def digest(task: StatusTask) -> str:
    """Return a digest of everything that the status depends on."""
    observation = task.observed.observation
    inputs = (
        [(health.reason, health.message) if health else "" for health in (task.backups, task.addons)],
        task.plan.masters.model_dump_json(),
        sorted((machine, certificate.ends) for machine, certificate in task.memory.certificates.items()),
        task.plan.chosen.model_dump_json(),
        sorted((machine.instance_id, machine.status, machine.price) for machine in observation.machines),
        sorted(
            (node.name, node.ready, node.unschedulable, node.lacks_network)
            for node in observation.nodes or ()
        ),
        sorted(
            (member.id, member.learner, member.leader, member.health) for member in observation.members or ()
        ),
        describe_database_size(observation.members or ()),
        (task.memory.different_members, task.memory.comparison_failed),
        observation.disagreement,
        task.memory.deleted_addons,
        observation.master_set.model_dump_json() if observation.master_set else "",
        [pool.model_dump_json() for pool in observation.node_pools or ()],
        observation.backends,
        with_failed_writes(task.memory.problems, ()),
        task.memory.unelected,
        task.memory.pause,
        change_conditions(task.record.change),
        REVISION,
        missing_labels(observation, task.record.region),
        (
            find_stale_nodes(task.plane),
            find_outdated_taint_changes(task.plane),
            find_stale_exclusions(task.plane),
        ),
        [(facts.workload_wait, facts.workloads_ready) for facts in task.observed.pools.values()],
        [
            (facts.disk_waits, facts.spot_volumes.volumes if facts.spot_volumes else ())
            for facts in task.observed.pools.values()
        ],
        (task.memory.held, observation.node_data),
        [
            (name, scaling.reason, scaling.unplaced, scaling.unplaced_count)
            for name, scaling in sorted(task.plan.scaling.items())
        ],
    )
    return hashlib.sha256(repr(inputs).encode()).hexdigest()


def write_status(clients: Clients, task: StatusTask) -> None:
    """Write changed statuses and new Events, add missing finalizers and Node labels, and upgrade the CRDs.

    A failed write does not stop the others. Raises IncompleteStatusError at the end if any failed.
    """
    observation = task.observed.observation
    writes = _ApiWrites()
    with cluster_api(clients, task.record) as api:
        # What the observation could not read would most likely fail again, perhaps slowly.
        master_set = api.master_set() if observation.master_set is not None else None
        pools = api.node_pools() if observation.node_pools is not None else []
        if observation.crds is not None:
            writes.attempt("crds", partial(upgrade_crds, api))
        if observation.nodes is not None:
            for pool in pools:
                _write_node_pool(api, writes, task, pool)
        uids = {("NodePool", pool["metadata"]["name"]): pool["metadata"]["uid"] for pool in pools}
        if master_set is not None:
            uids["MasterSet", MASTER_SET_NAME] = master_set["metadata"]["uid"]
        for event in build_cluster_events(task.done, task.events, uids):
            writes.attempt("events", partial(api.add_event, event), fail_fast=True)
        for event in _build_pod_events(task.plan.scaling, observation.at):
            writes.attempt("events", partial(_add_pod_event, api, event))
        _write_nodes(api, writes, task)
        if master_set is not None:
            # Last, so that it reports the writes that were refused.
            write = partial(_write_master_set, api, task, master_set, writes.errors)
            writes.attempt("masterset", write, essential=True)
    writes.finish()


def upgrade_crds(api: ClusterApi) -> None:
    """Apply each CRD whose revision is lower than this version's. Raises the client's errors.

    A newer CRD stays, because an older schema would drop fields that users have set. One that is missing or
    being deleted is left to `RestoreDefinitions`.
    """
    for name, build in (
        (MASTER_SET_CRD, definitions.master_set_crd),
        (NODE_POOL_CRD, definitions.node_pool_crd),
    ):
        current = api.crd(name)
        if current is None or "deletionTimestamp" in current["metadata"]:
            continue
        revision = (current["metadata"].get("annotations") or {}).get(definitions.REVISION_ANNOTATION, "")
        if not revision.isdecimal() or int(revision) < definitions.REVISION:
            api.apply_crd(build())


def _write_nodes(api: ClusterApi, writes: _ApiWrites, task: StatusTask) -> None:
    """Update the Nodes' labels and taints, and end their stale exclusions from load balancers."""
    plane = task.plane
    unlabelled = sorted(missing_labels(plane.observation, task.record.region).items())
    for node, labels in unlabelled[:_MAX_LABELLED_NODES]:
        writes.attempt("nodes", partial(api.label_node, node, labels))
    for node, marks in find_stale_nodes(plane).items():
        writes.attempt("nodes", partial(update_node, api, node, *marks))
    for node in find_stale_exclusions(plane):
        writes.attempt("nodes", partial(rejoin_load_balancers, api, node))
    for node, outdated in find_outdated_taint_changes(plane).items():
        writes.attempt("nodes", partial(mark_outdated, api, node, outdated=outdated))


def _add_pod_event(api: ClusterApi, event: Json) -> None:
    # The namespace may be gone, or its own rules may refuse the Event. Neither is a problem of the cluster.
    with suppress(PermanentError):
        api.add_event(event)


def _write_master_set(api: ClusterApi, task: StatusTask, raw: Json, errors: Sequence[FailedWrite]) -> None:
    """Write the MasterSet's status. errors: the writes that have just failed."""
    memory = task.memory.model_copy(update={"problems": with_failed_writes(task.memory.problems, errors)})
    plane = replace(task.plane, memory=memory)
    status = masters_status(plane, task.plan.masters, _parse_conditions(raw), task.backups, task.addons)
    _write_if_changed(api, MASTER_SETS, raw, status)


def _write_node_pool(api: ClusterApi, writes: _ApiWrites, task: StatusTask, raw: Json) -> None:
    """Add the NodePool's finalizer if it is missing, and write its status if that has changed."""
    name, plane = raw["metadata"]["name"], task.plane
    pool = next((pool for pool in plane.observation.node_pools or () if pool.name == name), None)
    if pool is None:
        return
    refused = _add_finalizer(api, writes, raw)
    facts, scaling = task.observed.pools.get(name, PoolObservation()), task.plan.scaling.get(name)
    if facts.workloads_ready and not task.draining:
        # The workloads of the last drain are Ready again, so stop tracking them.
        writes.attempt("nodepools", partial(write_evicted, api, name, None))
    blocked = _read_blocked_pods(api, task, name)
    decision = hold_if_paused(plane.memory, task.plan.for_pool(name))
    status = pool_status(plane, pool, decision, facts, _parse_conditions(raw), blocked, refused, scaling)
    writes.attempt("nodepools/status", partial(_write_if_changed, api, NODE_POOLS, raw, status))


def _add_finalizer(api: ClusterApi, writes: _ApiWrites, raw: Json) -> str:
    """Add wdrip's finalizer to a NodePool that lacks it. Return the refusal's message, if there is one."""
    earlier_errors = len(writes.errors)
    finalizers = raw["metadata"].get("finalizers") or []
    if "deletionTimestamp" not in raw["metadata"] and POOL_FINALIZER not in finalizers:
        writes.attempt("nodepools", partial(api.set_finalizers, raw, [*finalizers, POOL_FINALIZER]))
    return next((failed.message for failed in writes.errors[earlier_errors:] if failed.refusal), "")


def _read_blocked_pods(api: ClusterApi, task: StatusTask, pool: str) -> list[BlockedPod]:
    """Return the pods that budgets block on the pool's draining machines."""
    nodes = [
        machine.node_name
        for machine in task.plane.machines_by_pool.get(pool, ())
        if machine.instance_id in task.draining
    ]
    if not nodes:
        return []
    try:
        budgets = [budget_state(budget) for budget in api.list_budgets()]
        pods = [[pod_state(pod) for pod in api.list_pods(node)] for node in nodes]
    except WdripError:
        # The drain reads the same lists, and reports their errors.
        return []
    return [blocked for on_node in pods for blocked in find_blocked_pods(on_node, budgets)]


def _write_if_changed(api: ClusterApi, path: str, raw: Json, status: BaseModel) -> None:
    desired = status.model_dump(mode="json", by_alias=True, exclude_none=True)
    if raw.get("status") != desired:
        api.set_status(path, raw["metadata"]["name"], desired)


def _parse_conditions(raw: Json) -> list[Condition]:
    """Parse the object's conditions for their transition times, skipping any that cannot be parsed."""
    conditions = []
    for condition in raw.get("status", {}).get("conditions") or ():
        with suppress(ValidationError):
            conditions.append(Condition.model_validate(condition, extra="ignore"))
    return conditions


def build_cluster_events(
    attempts: Sequence[Attempt], events: Sequence[Event], uids: Mapping[tuple[str, str], str]
) -> list[Json]:
    """Return an Event for each subject of a step, and one on the MasterSet for each other event.

    uids: each object's uid by kind and name. `kubectl describe` finds an object's Events by its uid.
    """
    return [
        *(_build_attempt_event(attempt, uids) for attempt in attempts),
        *(_build_object_event(event, "", uids) for event in events),
    ]


def _build_attempt_event(attempt: Attempt, uids: Mapping[tuple[str, str], str]) -> Json:
    """Return an Event on the attempt's NodePool, or on the MasterSet."""
    pool_prefix = pool_group("")
    pool = "" if attempt.group in ("", MASTERS) else attempt.group.removeprefix(pool_prefix)
    return _build_object_event(Event.of_attempt(attempt), pool, uids)


def _build_object_event(event: Event, pool: str, uids: Mapping[tuple[str, str], str]) -> Json:
    """Build an Event on the pool or the MasterSet. A hash in its name prevents duplicates."""
    kind, name = ("NodePool", pool) if pool else ("MasterSet", MASTER_SET_NAME)
    involved = {"apiVersion": API_VERSION, "kind": kind, "name": name}
    if uid := uids.get((kind, name)):
        involved["uid"] = uid
    metadata = {"name": f"{name}.{_hash(event.model_dump_json())}", "namespace": "default"}
    # Kubernetes writes an Event's reason in UpperCamelCase.
    words = event.reason.split("-") if event.kind.is_operation else [event.kind.value]
    reason = "".join(word[:1].upper() + word[1:] for word in words)
    event_type = "Normal" if event.is_good else "Warning"
    return _build_event(metadata, involved, reason, event.summary, event_type, event.at)


def _build_pod_events(scaling: Mapping[str, ScalingDecision], now: datetime) -> list[Json]:
    """Build an Event for each pending pod that no new machine would fit. Hashed names prevent duplicates."""
    reasons: dict[tuple[str, str, str], list[str]] = {}
    for pool, decision in sorted(scaling.items()):
        for pod in decision.unplaced:
            reasons.setdefault((pod.namespace, pod.name, pod.uid), []).append(f"{pool}: {pod.message}")
    events = []
    for (namespace, name, uid), per_pool in reasons.items():
        message = f"another machine would not help this pod; node pool {'; '.join(per_pool)}"
        # Hash without the digits, which change with every Node and every minute and would cause new Events.
        suffix = _hash(re.sub(r"\d", "", message) + uid)
        metadata = {"name": f"{name[:_MAX_POD_NAME_LENGTH]}.{suffix}", "namespace": namespace}
        involved = {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": uid}
        events.append(_build_event(metadata, involved, "NotTriggerScaleUp", message, "Normal", now))
    return events


def _build_event(
    metadata: Json, involved: Json, reason: str, message: str, event_type: str, at: datetime
) -> Json:
    timestamp = at.strftime("%Y-%m-%dT%H:%M:%SZ")
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": metadata,
        "involvedObject": involved,
        "reason": reason,
        "message": message[:_MAX_MESSAGE_LENGTH],
        "type": event_type,
        "source": {"component": "wdrip"},
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": 1,
    }


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
