"""What a pass knows of etcd's database, as metrics of the worker."""

from temporalio import activity

from wdrip import names
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.etcd.space import QUOTA_BYTES


def measure_etcd(cluster: str, observation: ClusterObservation, memory: Memory) -> None:
    """Report size, alarm and consistency; nothing when no master lists the members.

    Each worker keeps the values of its own last pass: the time shows which worker has the newest.
    """
    members = observation.members
    if not members or not activity.in_activity():
        return
    largest = max(members, key=lambda each: each.db_size or 0)
    gauges = (
        (names.METRIC_ETCD_SIZE, "The largest database file of a member", largest.db_size),
        (names.METRIC_ETCD_IN_USE, "The part of the largest file that holds data", largest.db_in_use),
        (names.METRIC_ETCD_LIMIT, "The size at which etcd takes no writes", largest.db_limit or QUOTA_BYTES),
        (names.METRIC_ETCD_FULL, "1 during the alarm NOSPACE", int(any(each.full for each in members))),
        (names.METRIC_ETCD_CORRUPT, "1 during the alarm CORRUPT", int(any(each.corrupt for each in members))),
        (names.METRIC_ETCD_DIFFERENT, "Members whose data differs", len(memory.different_members)),
        (names.METRIC_ETCD_OBSERVED, "When this worker last observed etcd", int(observation.at.timestamp())),
    )
    meter = activity.metric_meter().with_additional_attributes({"cluster": cluster})
    for name, description, value in gauges:
        if value is not None:
            meter.create_gauge(name, description).set(value)
