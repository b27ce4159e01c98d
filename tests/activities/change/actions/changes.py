"""Records in the middle of a change, as its actions get them."""

from datetime import UTC, datetime
from typing import Any

from activities.store.memory import write_memory
from tests.world.networks import config_with
from tests.world.planes import marked
from tests.world.stocked import PACKAGE
from wdrip.models.change.transitions import begin_change, finish_stage, record_for_action, stop_change
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord, Endpoints
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.stored_memory import StoredMemory

NOW = datetime(2026, 1, 1, tzinfo=UTC)
AUDIT_POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]}
REPOSITORY = f"{config_with().registry}/acs"


def package(kubernetes: str, coredns: str, digit: str) -> PackageEntry:
    name = f"kubernetes-v{kubernetes}-linux-amd64"
    versions = PACKAGE.versions.model_copy(update={"kubernetes": kubernetes, "coredns": coredns})
    changes = {
        "name": name,
        "key": f"wdrip/packages/{name}.tar.gz",
        "sha256": digit * 64,
        "versions": versions,
    }
    return PACKAGE.model_copy(update=changes)


OLD, NEW = package("1.36.8", "1.14.2", "6"), package("1.37.3", "1.14.6", "7")
OLDEST = package("1.35.4", "1.14.2", "5")
UPGRADE = Template(software=NEW, worker_software=OLD)
AFTER_STOP = Template(software=NEW, worker_software=OLDEST)
"""The next minor version, after an upgrade that stopped among the worker nodes."""


def running(record: ClusterRecord, software: PackageEntry = OLD, **sections: Any) -> ClusterRecord:
    """The cluster before any change, with these keys added to the example's sections."""
    record = record.model_copy(update={"endpoints": Endpoints(public="127.47.0.1", private="192.168.0.75")})
    return record.with_template(Template(config=config_with(**sections), software=software))


def during(record: ClusterRecord, *stages: tuple[StageKind, Template | PackageEntry | None]) -> ClusterRecord:
    """The record for the action of the last of these stages, each with its template or its package."""
    planned = [
        ChangeStage(
            kind=kind, title=kind, **{"package" if isinstance(part, PackageEntry) else "template": part}
        )
        for kind, part in stages
    ]
    record = begin_change(record, Change(id="1", summary="a change", started=NOW, stages=planned))
    for _ in planned[1:]:
        record = finish_stage(record, NOW)
    return record_for_action(record)


def writing(record: ClusterRecord, template: Template) -> ClusterRecord:
    return during(record, (StageKind.WRITE_CONFIG, template))


def given_up(record: ClusterRecord, template: Template) -> ClusterRecord:
    """The record for the WriteConfig after the masters' rollout has failed."""
    rolling = during(record, (StageKind.WRITE_CONFIG, template), (StageKind.ROLL_MASTERS, None))
    return stop_change(rolling, "the new master failed", NOW, record.template)


def hold(clients: Any, record: ClusterRecord, *instance_ids: str) -> None:
    """Store a memory in which these machines are held."""
    stored = StoredMemory(cluster_uid=record.uid, version=1, at=NOW, memory=marked(held=instance_ids))
    write_memory(clients, record.key, stored)
