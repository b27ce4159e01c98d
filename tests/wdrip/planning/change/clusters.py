"""Records, packages and requests for the tests of plans."""

from datetime import UTC, datetime
from typing import Any

import yaml

from tests.world.examples import CONFIG, with_version
from wdrip.models.base.parsing import read_document
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change.transitions import begin_change, finish_stage, stop_change
from wdrip.models.change_state.change import Change, StageKind
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry, PackageVersions
from wdrip.planning.change.plan import plan_request

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def package(kubernetes: str, etcd: str, containerd: str = "2.4.3") -> PackageEntry:
    versions = PackageVersions(kubernetes=kubernetes, etcd=etcd, containerd=containerd, runc="1", cni="1")
    return PackageEntry(
        name=f"kubernetes-v{kubernetes}-linux-amd64",
        key=f"wdrip/packages/{kubernetes}-{etcd}.tar.gz",
        size=1,
        sha256="0" * 64,
        architecture="amd64",
        origin="modules",
        versions=versions,
    )


V34, V35, V36, V37 = PACKAGES = (
    package("1.34.4", "3.6.17"),
    package("1.35.4", "3.6.17"),
    package("1.36.8", "3.6.17"),
    package("1.37.3", "3.7.4"),
)

_FILE = with_version(CONFIG.format(name="c1", region="cn-hangzhou"), "1.36.8")


def edit(document: dict[str, Any], edits: dict[str, Any]) -> dict[str, Any]:
    """Set the values at these paths, e.g. `iaas.disk.size`."""
    for path, value in edits.items():
        *sections, key = path.split(".")
        section = document
        for name in sections:
            section = section.setdefault(name, {})
        section[key] = value
    return document


def file(edits: dict[str, Any] | None = None) -> ClusterConfig:
    """Return the file of a cluster with Kubernetes 1.36.8, with these edits."""
    return read_document(ClusterConfig, edit(yaml.load(_FILE, yaml.CSafeLoader), edits or {}))


def cluster(software: PackageEntry = V36, edits: dict[str, Any] | None = None) -> ClusterRecord:
    versions = software.versions
    config = file(
        {"kubernetes.version": versions.kubernetes, "etcd.version": f"v{versions.etcd}", **(edits or {})}
    )
    return ClusterRecord(
        name="c1",
        uid="uid-1",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=config,
        asked=Versions.of_config(config),
        actual=Versions.of_package(software),
        package=software.name,
        software=software,
        created=NOW,
        updated=NOW,
    )


def apply(record: ClusterRecord, edits: dict[str, Any] | None = None, **options: Any) -> ChangePlan:
    return plan_request(record, ChangeRequest(config=file(edits)), PACKAGES, "nearest", **options)


def upgrade(record: ClusterRecord, version: str, *packages: PackageEntry, **fields: Any) -> ChangePlan:
    return plan_request(record, ChangeRequest(kubernetes=version, **fields), packages or PACKAGES, "nearest")


def kinds(plan: ChangePlan) -> str:
    return " ".join(stage.kind for stage in plan.stages)


def carry_out(record: ClusterRecord, plan: ChangePlan, stop_at: StageKind | None = None) -> ClusterRecord:
    """Return the record as it is stored after the plan, or after it has stopped at a stage."""
    record = record.model_copy(update={"config": plan.config or record.config})
    if plan.stages:
        record = begin_change(record, Change(id="1", summary=plan.summary, started=NOW, stages=plan.stages))
    while record.stage_kind:
        record = (
            stop_change(record, "failed", NOW) if record.stage_kind is stop_at else finish_stage(record, NOW)
        )
    return ClusterRecord.model_validate_json(record.model_dump_json())
