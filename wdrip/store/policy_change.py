"""Compares a new backup policy with the backups in the bucket, before the user confirms it."""

from datetime import datetime

from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.policy_change import (
    describe_shorter_retention,
    describe_turned_off,
    shortens_retention,
)
from wdrip.store.timeline import TimelineStore


def warn_of_policy(bucket: Bucket, record: ClusterRecord, new: BackupPolicy, now: datetime) -> list[str]:
    """Say what the cluster loses with the new policy. The bucket is read only if retention gets shorter."""
    old, warnings = record.config.backup, list[str]()
    if shortens_retention(old, new, now):
        store = TimelineStore(bucket, record.name, record.uid)
        warnings += describe_shorter_retention(record, new, store.index, store.load(), now)
    return [*warnings, *describe_turned_off(old, new)]
