"""Sample states of a cluster's workflow."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from pydantic import BaseModel

from activities.reconcile.tasks import ObservationSummary
from tests.wdrip.models.records import record
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress, Step
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import ScaleRequest
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.state import ClusterState

NOW = datetime(2026, 11, 28, tzinfo=UTC)


def attempt(subject: str) -> Attempt:
    return Attempt(subject=subject, step=StepKind.DRAIN, started=NOW, finished=NOW, outcome=Outcome.FAILED)


def state() -> ClusterState:
    """Return a state with attempts, an observation, a request, backup health and an operation."""
    found = ClusterState(cluster="c1", record=record([]), bucket="b")
    found.progress = Progress(phase=Phase.RUNNING, steps=[Step(name="a", title="A")])
    reconcile = found.reconcile
    reconcile.attempts = [attempt(f"i-{number}") for number in range(12)]
    reconcile.looked = ObservationSummary(api=Health.HEALTHY, quorum=True, replicas=3)
    reconcile.scale = ScaleRequest(uid="u", provider="p", target=3)
    reconcile.backups = BackupHealth(ok=True, reason="BackupRecent", message="")
    reconcile.operations = [
        Operation(what="scale", subject="c1", why="", started=NOW, finished=NOW, outcome=Outcome.DONE)
    ]
    return found


def newer(model: object) -> Any:
    """Return the JSON that a version would write in which every model has one more field."""
    if isinstance(model, BaseModel):
        fields = {name: newer(getattr(model, name)) for name in type(model).model_fields}
        aliases = {name: field.alias or name for name, field in type(model).model_fields.items()}
        return {**{aliases[name]: value for name, value in fields.items()}, "of_a_newer_version": {"a": [1]}}
    if isinstance(model, Mapping):
        return {key: newer(value) for key, value in model.items()}
    if isinstance(model, list | tuple):
        return [newer(item) for item in model]
    return model
