"""Reporting in the cluster itself what wdrip observes and does."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial
from typing import Any

from pydantic import ValidationError

from activities.api.session import cluster_api
from activities.reconcile.crd_upgrade import upgrade_crds
from activities.reconcile.writes import ApiWrites
from activities.support.clients import Clients
from wdrip.clients.kubernetes import objects
from wdrip.clients.kubernetes.api import MASTER_SETS, NODE_POOLS, ClusterApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api.node_pool import Condition, NodePoolStatus
from wdrip.models.api.resources import API_VERSION, MASTER_SET_NAME, POOL_FINALIZER, REVISION
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.cluster import NodePoolState, Observed
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.decision import Decision
from wdrip.models.reconcile.memory import MASTERS, Attempt, Memory, Outcome, pool_group
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.space import describe_database_size
from wdrip.planning.machine_guards import guard_step
from wdrip.planning.masters.status import masters_status
from wdrip.planning.node_labels import missing_labels
from wdrip.planning.obstacles import (
    observed_obstacles,
    obstacle_conditions,
    select_write_obstacles,
    write_obstacles,
)
from wdrip.planning.pools.drain import BlockedPod, held
from wdrip.planning.pools.scale import plan_pool
from wdrip.planning.pools.status import pool_status, with_transition_times

_MESSAGE = 1000
"""Characters of an Event's message; the API server takes 1024."""

_EVENT_NAME = 230
"""Characters of a pod's name in that of its Event, which has at most 253."""

_MOST_LABELLED = 50
"""Nodes that one status labels; the others follow with the next."""


@dataclass(frozen=True)
class StatusTask:
    """What the cluster's own objects should report."""

    record: ClusterRecord
    observed: Observed
    memory: Memory
    masters: Decision
    """The decision of `plan_masters`, or of a planner before it; the pools' are computed from the rest."""
    done: tuple[Attempt, ...] = ()
    """Carried out since the last status: each becomes an Event."""
    going: tuple[str, ...] = ()
    """Instance ids of the machines that are being drained."""
    backups: BackupHealth | None = None
    """The health of the backups; None: not checked yet."""
    addons: AddonHealth | None = None
    """Health of the add-ons after the latest recovery; None: there was none."""

    @cached_property
    def plane(self) -> ControlPlane:
        """For the planners."""
        return ControlPlane(self.observed.observation, self.memory, self.record.config)


def digest(task: StatusTask, chosen: Decision) -> str:
    """Identifies a status, to tell whether two are the same. chosen: the next step."""
    observation = task.observed.observation
    said = (
        [(each.reason, each.message) if each else "" for each in (task.backups, task.addons)],
        task.masters.model_dump_json(),
        sorted((machine, each.ends) for machine, each in task.memory.certificates.items()),
        chosen.model_dump_json(),
        sorted((each.instance_id, each.status) for each in observation.machines),
        sorted((each.name, each.ready, each.unschedulable) for each in observation.nodes or ()),
        sorted((each.id, each.learner, each.leader, each.health) for each in observation.members or ()),
        describe_database_size(observation.members or ()),
        (task.memory.different_members, task.memory.comparison_failed),
        observation.disagreement,
        task.memory.deleted_addons,
        observation.master_set.model_dump_json() if observation.master_set else "",
        [each.model_dump_json() for each in observation.node_pools or ()],
        observation.backends,
        [obstacle for obstacle in task.memory.obstacles if not select_write_obstacles([obstacle])],
        task.memory.unelected,
        REVISION,
        missing_labels(observation, task.record.region),
        [
            (name, each.scale.reason, each.scale.unplaced, each.scale.unplaced_count)
            for name, each in sorted(task.observed.pools.items())
            if each.scale is not None
        ],
    )
    return hashlib.sha256(repr(said).encode()).hexdigest()


def write_status(clients: Clients, task: StatusTask) -> None:
    """Write the status of MasterSet and NodePools where it has changed, add wdrip's finalizer to new pools
    and missing labels to Nodes, upgrade the CRDs, and write an Event for each attempt and each pod that no
    pool helps.

    A write that fails stops no other. Raises IncompleteStatusError afterwards.
    """
    observation, writes = task.observed.observation, ApiWrites()
    with cluster_api(clients, task.record) as api:
        # What the observation could not read would most likely fail again, perhaps slowly.
        master_set = api.master_set() if observation.master_set is not None else None
        pools = api.node_pools() if observation.node_pools is not None else []
        if observation.crds is not None:
            writes.attempt("definitions", partial(upgrade_crds, api))
        for found in pools if observation.nodes is not None else ():
            _node_pool(api, writes, task, found)
        uids = {("NodePool", each["metadata"]["name"]): each["metadata"]["uid"] for each in pools}
        if master_set is not None:
            uids["MasterSet", MASTER_SET_NAME] = master_set["metadata"]["uid"]
        for attempt in task.done:
            writes.attempt("events", partial(api.add_event, _event(attempt, uids)), alike=True)
        for event in _unplaced_events(task):
            writes.attempt("events", partial(_add_pod_event, api, event))
        for node, missing in sorted(missing_labels(observation, task.record.region).items())[:_MOST_LABELLED]:
            writes.attempt("nodes", partial(api.label_node, node, missing))
        if master_set is not None:
            # Last, so that it reports what was refused.
            writes.attempt(
                "masterset", partial(_master_set, api, task, master_set, writes.errors), essential=True
            )
    writes.finish()


def _add_pod_event(api: ClusterApi, event: Mapping[str, Any]) -> None:
    # The pod may be gone with its namespace, whose own rules are no trouble of the cluster either.
    with suppress(PermanentError):
        api.add_event(event)


def _master_set(api: ClusterApi, task: StatusTask, found: dict[str, Any], errors: Sequence[str]) -> None:
    previous = _conditions(found)
    status = masters_status(task.plane, task.masters, previous, task.backups, task.addons)
    obstacles = (*observed_obstacles(task.observed.observation), *write_obstacles(errors))
    more = with_transition_times(
        obstacle_conditions(obstacles), previous, status.observed_generation, task.plane.at
    )
    _write(api, MASTER_SETS, found, status.model_copy(update={"conditions": [*status.conditions, *more]}))


def _node_pool(api: ClusterApi, writes: ApiWrites, task: StatusTask, found: dict[str, Any]) -> None:
    observation = task.observed.observation
    name = found["metadata"]["name"]
    pool = next((each for each in observation.node_pools or () if each.name == name), None)
    if pool is None:
        return
    before = len(writes.errors)
    finalizers = found["metadata"].get("finalizers") or []
    if "deletionTimestamp" not in found["metadata"] and POOL_FINALIZER not in finalizers:
        writes.attempt("nodepools", partial(api.set_finalizers, found, [*finalizers, POOL_FINALIZER]))
    refused = next(filter(find_refusal, writes.errors[before:]), "")
    status = _status_of(task, pool, _conditions(found), _blocked(api, task, pool.name), refused)
    writes.attempt("nodepools/status", partial(_write, api, NODE_POOLS, found, status))


def _status_of(
    task: StatusTask,
    pool: NodePoolState,
    previous: list[Condition],
    blocked: list[BlockedPod],
    refused: str,
) -> NodePoolStatus:
    outlook = task.observed.pools.get(pool.name, PoolObservation())
    zones = task.record.config.iaas.all_zones
    decision = guard_step(task.plane, plan_pool(task.plane, pool, outlook, zones))
    return pool_status(task.plane, pool, decision, outlook, previous, blocked, refused)


def _blocked(api: ClusterApi, task: StatusTask, pool: str) -> list[BlockedPod]:
    """The pods that budgets block on the pool's draining machines."""
    nodes = [
        each.node_name
        for each in task.observed.observation.machines
        if each.node_pool == pool and each.instance_id in task.going
    ]
    if not nodes:
        return []
    try:
        budgets = [objects.budget_state(each) for each in api.list_budgets()]
        pods = [[objects.pod_state(each) for each in api.list_pods(node)] for node in nodes]
    except WdripError:
        # The drain reads the same lists, and reports their error.
        return []
    return [blocked for on_node in pods for blocked in held(on_node, budgets)]


def _write(api: ClusterApi, path: str, found: Mapping[str, Any], status: Any) -> None:
    """Write a status unless the object has it already."""
    wanted = status.model_dump(mode="json", by_alias=True, exclude_none=True)
    if found.get("status") != wanted:
        api.set_status(path, found["metadata"]["name"], wanted)


def _conditions(found: Mapping[str, Any]) -> list[Condition]:
    """Those that are understood. A newer version or somebody else may have written others; only the time of
    the last transition is taken from them."""
    conditions = []
    for each in found.get("status", {}).get("conditions") or ():
        with suppress(ValidationError):
            conditions.append(Condition.model_validate(each, extra="ignore"))
    return conditions


def _event(attempt: Attempt, uids: Mapping[tuple[str, str], str]) -> dict[str, Any]:
    """An Event on the MasterSet, or on the pool that the attempt was for; its name is the attempt's own.

    uids: of the existing objects, by kind and name; `kubectl describe` finds an object's Events by it.
    """
    pool = attempt.group.removeprefix(pool_group("")) if attempt.group not in ("", MASTERS) else ""
    kind, name = ("NodePool", pool) if pool else ("MasterSet", MASTER_SET_NAME)
    words = " ".join(filter(None, (attempt.step.value, attempt.subject, attempt.outcome.value)))
    message = f"{words}: {attempt.detail}" if attempt.detail else words
    involved = {"apiVersion": API_VERSION, "kind": kind, "name": name}
    if uid := uids.get((kind, name)):
        involved["uid"] = uid
    digest = hashlib.sha256(attempt.model_dump_json().encode()).hexdigest()[:16]
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": f"{name}.{digest}", "namespace": "default"},
        "involvedObject": involved,
        "reason": attempt.step.value,
        "message": message[:_MESSAGE],
        "type": "Normal" if attempt.outcome is Outcome.DONE else "Warning",
        "source": {"component": "wdrip"},
        "firstTimestamp": _second(attempt.finished),
        "lastTimestamp": _second(attempt.finished),
        "count": 1,
    }


def _unplaced_events(task: StatusTask) -> list[dict[str, Any]]:
    """One on each pod that no pool helps, named by its text: it is written once as long as that is true."""
    whys: dict[tuple[str, str, str], list[str]] = {}
    for pool, outlook in sorted(task.observed.pools.items()):
        for each in outlook.scale.unplaced if outlook.scale is not None else ():
            whys.setdefault((each.namespace, each.name, each.uid), []).append(f"{pool}: {each.why}")
    now = _second(task.observed.observation.at)
    events = []
    for (namespace, name, uid), why in whys.items():
        message = f"another machine would not help, in node pool {'; '.join(why)}"
        # Numbers in it change with every Node and every minute.
        digest = hashlib.sha256(re.sub(r"\d", "", f"{message}").encode() + uid.encode()).hexdigest()[:16]
        events.append(
            {
                "apiVersion": "v1",
                "kind": "Event",
                "metadata": {"name": f"{name[:_EVENT_NAME]}.{digest}", "namespace": namespace},
                "involvedObject": {
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "namespace": namespace,
                    "name": name,
                    "uid": uid,
                },
                "reason": "NotTriggerScaleUp",
                "message": message[:_MESSAGE],
                "type": "Normal",
                "source": {"component": "wdrip"},
                "firstTimestamp": now,
                "lastTimestamp": now,
                "count": 1,
            }
        )
    return events


def _second(moment: datetime) -> str:
    """As metav1.Time writes it: whole seconds."""
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")
