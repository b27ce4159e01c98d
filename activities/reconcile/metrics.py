"""The Temporal worker's metrics that a pass records."""

from datetime import datetime, timedelta
from logging import getLogger

from temporalio import activity

from activities.metrics.series import OBSERVATIONS
from wdrip import names
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.etcd.space import QUOTA_BYTES
from wdrip.planning.events.metrics import measure_observation
from wdrip.planning.facts.control_plane import ControlPlane

_log = getLogger(__name__)


def record_pass_delay(due: datetime | None) -> None:
    """Record how late the pass starts, whether Temporal or a lack of free slots delayed it."""
    info = activity.info()
    delay = info.started_time - (due or info.scheduled_time)
    activity.metric_meter().create_histogram_timedelta(
        names.METRIC_PASSES_DELAY, "Time from when a pass was due until it began", "duration"
    ).record(max(timedelta(), delay))


def record_observation(
    record: ClusterRecord, observation: ClusterObservation, memory: Memory, objects: StoredObjects | None
) -> None:
    """Replace the cluster's series, if this process serves metrics."""
    if not OBSERVATIONS.enabled:
        return
    plane = ControlPlane(observation, memory, record.config)
    try:
        samples = list(measure_observation(record.name, plane, objects.replicas if objects else None))
    except Exception:  # noqa: BLE001
        # A bug here must not stop healing. The series expire, which raises an alert.
        _log.exception("cannot compute the metrics of %s", record.name)
        return
    OBSERVATIONS.put(record.name, record.uid, samples)


def record_etcd_metrics(cluster: str, observation: ClusterObservation, memory: Memory) -> None:
    """Record size, alarms and consistency, unless the members are unknown.

    Each Temporal worker exports the values of its own last pass; the timestamp shows which are the newest.
    """
    members = observation.members
    if not members or not activity.in_activity():
        return
    largest = max(members, key=lambda member: member.db_size or 0)
    gauges = (
        (names.METRIC_ETCD_SIZE, "The largest database file of a member", largest.db_size),
        (names.METRIC_ETCD_IN_USE, "Bytes in use in the largest etcd database", largest.db_in_use),
        (names.METRIC_ETCD_LIMIT, "The size at which etcd rejects writes", largest.db_limit or QUOTA_BYTES),
        (names.METRIC_ETCD_FULL, "1 during the alarm NOSPACE", int(any(member.full for member in members))),
        (
            names.METRIC_ETCD_CORRUPT,
            "1 during the alarm CORRUPT",
            int(any(member.corrupt for member in members)),
        ),
        (names.METRIC_ETCD_DIFFERENT, "Members whose data differs", len(memory.different_members)),
        (names.METRIC_ETCD_OBSERVED, "When this worker last observed etcd", int(observation.at.timestamp())),
    )
    meter = activity.metric_meter().with_additional_attributes({"cluster": cluster})
    for name, description, value in gauges:
        if value is not None:
            meter.create_gauge(name, description).set(value)
