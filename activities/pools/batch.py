"""Reading the whole cluster's workload before a watched removal, and recording what its drains evict."""

from collections.abc import Iterable
from contextlib import suppress

from activities.api.session import cluster_api
from activities.machine.drain import write_evicted
from activities.machine.local_data import read_workload
from activities.machine.lookup import find_machine
from activities.observation.pools import estimate_type, list_suitable_types
from activities.runtime.step_activity import StepCall
from activities.support import clock
from activities.support.clients import Clients
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import INSTANCE_TYPE, NodeCapacity, Workload
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.pools.batch import Batch, can_grow_back, plan_batch, predict_replacement
from wdrip.planning.pools.node_labels import find_user_labels, plan_carry_over


def begin_batch(clients: Clients, task: StepCall, pool: NodePoolState) -> Batch:
    """Plan the step's drains, and record their workloads on the NodePool.

    Raises PermanentError if the API server is healthy, and a request fails.
    """
    with cluster_api(clients, task.record) as api:
        try:
            batch = _plan(api, clients.ecs(task.record.provider), task, pool)
            if batch.evicted:
                write_evicted(api, pool.name, batch.evicted)
        except (TemporaryError, InvalidInput) as error:
            # All other steps would wait while Temporal retried one list that keeps failing.
            api.check_health()
            raise PermanentError(str(error)) from error
    return batch


def end_batch(clients: Clients, task: StepCall, batch: Batch) -> None:
    """Start the evicted workloads' deadline. If that fails, it counts from the creation of their new pods."""
    if batch.evicted:
        with suppress(WdripError), cluster_api(clients, task.record) as api:
            write_evicted(
                api, task.act.target.node_pool, batch.evicted.model_copy(update={"since": clock.now()})
            )


def _plan(api: ClusterApi, ecs: EcsClient, task: StepCall, pool: NodePoolState) -> Batch:
    target, workload = task.act.target, read_workload(api)
    by_instance = {instance_of(node.name): node for node in workload.nodes}
    nodes = {one: by_instance[one] for one in target.instance_ids if one in by_instance}
    heirs = dict(zip(target.instance_ids, target.heirs, strict=False))
    for instance_id in heirs.keys() & nodes.keys():
        workload = _with_carried_labels(api, workload, nodes[instance_id].name, heirs[instance_id])

    def plan(followed: Iterable[NodeCapacity]) -> Batch:
        coming = {node.name: _predict(api, ecs, task, pool, workload, node) for node in followed}
        names = [node.name for node in nodes.values()]
        return plan_batch(
            workload,
            names,
            coming,
            pool.evicted,
            clock.now(),
            ordered=target.ordered,
            replicated=pool.spec.drain.delete_local_volumes,
        )

    batch = plan(node for one, node in nodes.items() if target.rollout and one not in heirs)
    if batch.blocked and heirs and can_grow_back(workload, pool):
        return plan(nodes.values())
    return batch


def _with_carried_labels(api: ClusterApi, workload: Workload, old: str, heir: str) -> Workload:
    """Return the workload as it is once the surge Node has the labels that users put on the old one."""
    source, new = api.node_object(old), api.node_object(heir)
    if not source or not new or not (patch := plan_carry_over(source, new)):
        return workload
    nodes = tuple(
        node.model_copy(update={"labels": node.labels | patch["metadata"]["labels"]})
        if node.name == heir
        else node
        for node in workload.nodes
    )
    return workload.model_copy(update={"nodes": nodes})


def _predict(
    api: ClusterApi,
    ecs: EcsClient,
    task: StepCall,
    pool: NodePoolState,
    workload: Workload,
    old: NodeCapacity,
) -> NodeCapacity:
    """Read what `predict_replacement` needs. A Node of the new type is measured, or else it is estimated."""
    config, machine = task.record.config, find_machine(ecs, task.record, instance_of(old.name))
    types = [choice.type_id for choice in list_suitable_types(ecs, config, pool)]
    other_type = None
    if machine is not None and machine.instance_type not in types:
        same = (node for node in workload.nodes if node.ready and node.labels.get(INSTANCE_TYPE) == types[0])
        measured = next((node.allocatable for node in same if node.pool == pool.name), None)
        other_type = types[0], measured or estimate_type(ecs, config, pool, types[0], [old]) or {}
    raw = api.node_object(old.name)
    return predict_replacement(workload, old, pool.spec, find_user_labels(raw) if raw else (), other_type)
