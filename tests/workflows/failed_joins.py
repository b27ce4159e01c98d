"""A memory with a day of failed joins."""

from datetime import UTC, datetime, timedelta

from activities.create.validation import MAX_CONFIG_CHARACTERS
from activities.tasks import SizesTask
from tests.wdrip.models.records import record
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress, Step
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase
from wdrip.models.config.component_arguments import Component
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.state import MAX_ATTEMPTS, ClusterState

JOINS = 10
EVERY = timedelta(minutes=1)
"""As often as a pool that fails is tried at the most."""
NODES = 1000
NOW = datetime(2026, 1, 2, tzinfo=UTC)


def large_record() -> ClusterRecord:
    """Of a cluster of a thousand machines, with the largest configuration."""
    machines = [
        MachineRecord(
            instance_id=f"i-bp12a2wcmbrd4383{number:04}",
            private_ip=f"192.168.{number // 250}.{number % 250}",
            zone_id="cn-hangzhou-k",
            role="worker",
        )
        for number in range(NODES)
    ]
    small = record([])
    room = MAX_CONFIG_CHARACTERS - len(small.config.model_dump_json()) - len('"profiling":""')
    arguments = Component.model_validate({"extraArgs": {"profiling": "x" * room}})
    kubernetes = small.config.kubernetes.model_copy(update={"api_server": arguments})
    config = small.config.model_copy(update={"kubernetes": kubernetes})
    return small.model_copy(update={"config": config, "machines": machines})


def a_day_of_failed_joins(log: str) -> ClusterState:
    """The state after drains that failed, and a day in which ten machines failed to join in every round, each
    with this log."""
    record = large_record()
    state = ClusterState(cluster="c1", record=record, progress=Progress(phase=Phase.RUNNING))
    state.unwritten = SizesTask(cluster=record.key, in_place=True, masters=3)
    now, cause = NOW, Cause.from_error(log)
    drains = [
        Attempt(
            subject=f"i-bp12a2wcmbrd4383cb{number:02}",
            group=f"pool/{'p' * 63}",
            step=StepKind.SHRINK_POOL,
            started=now,
            finished=now,
            outcome=Outcome.FAILED,
            detail=log,
            cause=cause,
            blocked_by=f"{'n' * 63}/{'b' * 253}",
        )
        for number in range(MAX_ATTEMPTS)
    ]
    state.reconcile.remember_attempts(drains, now)
    for _ in range(timedelta(days=1) // EVERY):
        attempts = tuple(
            Attempt(
                subject=f"i-bp12a2wcmbrd4383ca{number:02}",
                group="pool/default-nodepool",
                step=StepKind.GROW_POOLS,
                started=now,
                finished=now,
                outcome=Outcome.FAILED,
                detail=log,
                cause=cause,
            )
            for number in range(JOINS)
        )
        state.reconcile.remember_attempts(attempts, now)
        said = "; ".join(attempt.detail for attempt in attempts)
        state.reconcile.remember(
            Operation(
                what="GrowPools",
                subject=", ".join(attempt.subject for attempt in attempts),
                why=said,
                started=now,
                finished=now,
                outcome=Outcome.FAILED,
                detail=said,
            )
        )
        steps = [*state.progress.steps, Step(name=str(now), title=log)][-6:]
        state.progress.steps = steps
        steps[-1].detail = state.progress.waiting_for = state.progress.failure = said
        now += EVERY
    return state
