"""Clusters at each stage of an upgrade, with their machines and backups."""

from typing import Any

from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.clusters import NOW, PACKAGES, V36, V37, apply, cluster, package, upgrade
from wdrip import names
from wdrip.models.backup.index import BackupEntry, Quality
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change.transitions import begin_change, finish_stage
from wdrip.models.change_state.change import Change, StageKind
from wdrip.models.cluster.digests import master_digest, worker_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.members import EtcdMember, Health

GATE = "kubernetes.apiServer.extraArgs.feature-gates"
PATCH = package("1.36.9", "3.6.18")
BEFORE = cluster(V36, {GATE: "SidecarContainers=true"})
"""The upgrade to 1.37 removes that gate."""


def run_until(record: ClusterRecord, plan: ChangePlan, kind: StageKind | None = None) -> ClusterRecord:
    """Return the stored record while the plan's stage of that kind runs; for None, when the plan is done."""
    change = Change(id="1", summary=plan.summary, started=NOW, stages=plan.stages)
    record = begin_change(record, change, plan.template)
    while record.stage_kind not in (kind, None):
        record = finish_stage(record, NOW)
    return ClusterRecord.model_validate_json(record.model_dump_json(by_alias=True))


def upgrading(kind: StageKind | None = None, to: PackageEntry = V37) -> ClusterRecord:
    if to is V37:
        return run_until(BEFORE, apply(BEFORE, {"kubernetes.version": "1.37.3"}), kind)
    return run_until(BEFORE, upgrade(BEFORE, to.versions.kubernetes, *PACKAGES, to), kind)


def machine(role: str, made_from: ClusterRecord, number: int = 1) -> MachineState:
    return MachineState(
        instance_id=f"i-{role[0]}{number}",
        private_ip=f"192.168.0.{number}",
        zone_id="zone",
        role=role,
        status="Running",
        created=NOW,
        spec=(master_digest if role == names.ROLE_MASTER else worker_digest)(made_from),
    )


def member(master: MachineState, **fields: Any) -> EtcdMember:
    url = f"https://{master.private_ip}:2380"
    return EtcdMember(
        id=master.instance_id, name=master.node_name, peer_url=url, health=Health.HEALTHY, **fields
    )


def versions_of(software: PackageEntry) -> dict[str, str]:
    """Return the fields of a backup that a master with this package gave."""
    return {"kubernetes_version": f"v{software.versions.kubernetes}", "etcd_version": software.versions.etcd}


def backup(date: str, software: PackageEntry, quality: Quality = Quality.SOUND, **fields: Any) -> BackupEntry:
    return entry(
        date, quality, **{"name": "c1", "cluster_uid": BEFORE.uid, **versions_of(software), **fields}
    )


AFTER = upgrading()
OLD_MASTER, NEW_MASTER = machine(names.ROLE_MASTER, BEFORE, 1), machine(names.ROLE_MASTER, AFTER, 2)
OLD_WORKER, NEW_WORKER = machine(names.ROLE_WORKER, BEFORE, 3), machine(names.ROLE_WORKER, AFTER, 4)
