"""The activities of steps, on the simulated cluster: one for each kind, which does what `Effects` says."""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

from temporalio import activity

from activities.tasks import StepResult, StepTask
from tests.world.effects import Effects, attempts_of
from tests.world.world import World
from wdrip.models.change_state.change import StageKind
from workflows.cluster.steps import STEP_SPECS


def step_activities(world: World) -> list[Callable[[StepTask], StepResult]]:
    """Under the names by which the workflow calls them."""
    return [_activity(world, _name(spec.activity)) for spec in STEP_SPECS.values() if spec.activity]


def _name(work: Any) -> str:
    return str(work.__temporal_activity_definition.name)


def _activity(world: World, name: str) -> Callable[[StepTask], StepResult]:
    def carry_out(task: StepTask) -> StepResult:
        cluster, kept = world.cluster, partial(world.kept_objects.get, task.cluster.name)
        started = cluster.now()
        with world.call(name), cluster.changed:
            before = set(cluster.hosts)
            effects = Effects(cluster, kept=kept, record=partial(world.index.get, task.cluster.name))
            failures = effects.of(task.act, task.attempt_id)
            _bill(world, task.cluster.uid, before)
        attempts = attempts_of(task.act, failures, started, cluster.now())
        record = world.index.get(task.cluster.name)
        if name == "run_stage" and record and record.stage_kind is StageKind.APPLY_MANIFESTS:
            world.uploaded_manifests = record.change.stage.manifests_reference
            attempts = (attempts[0].model_copy(update={"detail": "; ".join(world.rejected_manifests)}),)
        return StepResult(attempts=attempts)

    carry_out.__name__ = name
    return activity.defn(name=name, no_thread_cancel_exception=True)(carry_out)


def _bill(world: World, cluster_uid: str, before: Collection[str]) -> None:
    """The machines that the step started cost money, and those that it deleted no longer do."""
    for instance_id, host in world.cluster.hosts.items():
        if instance_id not in before:
            world.machines[instance_id] = (cluster_uid, host.record)
    for instance_id in before:
        if instance_id not in world.cluster.hosts:
            world.machines.pop(instance_id, None)
