"""Sets up and takes backups."""

from typing import Any

from activities.tasks import RecoverTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, Recovery, secrets_of
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.software import Kubernetes
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.security.bundle import SecretsBundle

STAGED = names.staged_secrets_key("c1", ATTEMPT)


def with_kubernetes(record: ClusterRecord, **settings: Any) -> ClusterRecord:
    kubernetes = Kubernetes.model_validate({"version": record.config.kubernetes.version, **settings})
    return record.model_copy(update={"config": record.config.model_copy(update={"kubernetes": kubernetes})})


def back_up(recovery: Recovery, source: ClusterRecord, *, encrypted: bool = False) -> SecretsBundle:
    recovery.back_up(of=source)
    bundle = secrets_of(source.name).for_encryption(encrypted)
    sealed = recovery.sealed(bundle, names.secrets_key(source.name))
    recovery.objects[names.backup_secrets_key(source.name, NEWEST)] = sealed
    return bundle


def task_of(recovery: Recovery, plan: RecoveryPlan) -> RecoverTask:
    task = RecoverTask(cluster=add_to_index(recovery.cloud, recovery.record), plan=plan, attempt_id=ATTEMPT)
    return RecoverTask.model_validate_json(task.model_dump_json())
