"""Plans what `wdrip apply` and `wdrip upgrade` do to a cluster."""

import hashlib
from collections.abc import Callable, Iterator, Sequence

from wdrip.errors import InvalidInput
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.plan import ChangePlan, ChangeRequest, Difference, Effect
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.change_state.findings import PreflightCheck, PreflightFinding, Severity
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord, Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry
from wdrip.planning.change.differences import (
    complete_config,
    list_differences,
    list_preserved_fields,
    with_differences,
    with_value,
)
from wdrip.planning.change.pod_network import warn_of_metadata
from wdrip.planning.change.proxy_mode import list_proxy_notes
from wdrip.planning.change.stages import has_pending_worker_upgrade, list_stages
from wdrip.planning.change.upgrade_versions import list_version_differences, plan_chain, resolve_version
from wdrip.planning.create.safe_defaults import describe_plain_disks
from wdrip.planning.create.versions import Policy


def require_well_formed(request: ChangeRequest) -> None:
    """Raise InvalidInput unless the request has exactly one operation, and ignores only known checks."""
    changes = (request.config, request.safe_defaults, request.kubernetes)
    if sum(map(bool, (*changes, request.back, request.finalize, request.rotate))) != 1:
        raise InvalidInput(
            "request",
            "needs exactly one of config, safe_defaults, kubernetes, back, finalize and rotate",
            "set only one of these fields",
        )
    if unknown := [name for name in request.ignored_checks if name not in list(PreflightCheck)]:
        remedy = f"choose from {', '.join(PreflightCheck)}"
        raise InvalidInput("--ignore-preflight", f"there is no check {unknown[0]!r}", remedy)


def plan_request(
    record: ClusterRecord,
    request: ChangeRequest,
    packages: Sequence[PackageEntry],
    policy: Policy,
    *,
    find_software: Callable[[], PackageEntry] | None = None,
    has_outdated_masters: bool = False,
    has_outdated_workers: bool = False,
) -> ChangePlan:
    """Return the differences and the stages of a request with `config` or `kubernetes`.

    find_software: returns the masters' package, if the record is too old to name it.
    has_outdated_workers: a worker node runs a different version than a new worker node would.
    Raises InvalidInput if the requested change is not possible.
    """
    present = record.config
    if request.config is not None:
        desired, baseline = complete_config(present, request.config), record
    else:
        desired = with_value(
            present, "kubernetes.version", resolve_version(request.kubernetes, record, packages)
        )
        # Compare with the running version, which may differ from the version in the cluster's file.
        baseline = with_value(record, "config.kubernetes.version", record.kubernetes_version)
    differences = list_differences(present, desired) if request.config else []
    # The chain lists the packages that the masters are upgraded to, in order. It is empty without an upgrade.
    chain = plan_chain(baseline, desired, packages, policy)

    # Apply the differences that need no stage, because they take effect at once.
    config = with_differences(present, desired, differences, Effect.NOTHING, Effect.SETTING)
    software = record.software or (find_software() if chain and find_software else None)
    are_workers_behind = has_outdated_workers or record.worker_software is not None
    # `wdrip upgrade` upgrades all worker nodes that are behind. `wdrip apply` only resumes a pending upgrade:
    # its file states the masters' version, and the worker nodes may have been rolled back on purpose.
    upgrades_workers = are_workers_behind if request.kubernetes else has_pending_worker_upgrade(record)
    stages = list_stages(
        record.model_copy(update={"config": config, "software": software}),
        desired,
        differences,
        chain,
        rehearse=request.rehearse,
        has_outdated_masters=has_outdated_masters,
        upgrades_workers=upgrades_workers,
    )
    if software is not record.software:
        # The record did not name the masters' package, and `find_software` has found it.
        stages = _with_old_package(stages, software)

    notes = [*_list_notes(desired, differences), *_list_upgrade_notes(record, chain)]
    if request.config and (preserved := list_preserved_fields(request.config, desired)):
        notes.append(f"the file leaves out {abbreviate_list(preserved, 6)}, so the cluster's values stay")
    if chain or upgrades_workers:
        differences = [*_list_upgrades(record, chain), *differences]
    elif are_workers_behind:
        command = f"wdrip upgrade {record.name} --kubernetes {record.kubernetes_version.removeprefix('v')}"
        notes.append(
            f"some worker nodes run a different version than the masters; to upgrade them, run `{command}`"
        )
    return ChangePlan(
        cluster=record.name,
        summary=_summarize(differences, stages),
        differences=differences,
        config=None if config is present else config,
        stages=stages,
        warnings=[*_warn_of_open_api(present, desired), *warn_of_metadata(present, desired)],
        notes=notes,
    )


def with_findings(
    plan: ChangePlan, findings: Sequence[PreflightFinding], ignored: Sequence[str]
) -> ChangePlan:
    """Return the plan with the preflight findings. The errors of ignored checks become warnings."""
    warning = {"severity": Severity.WARNING}
    findings = [
        finding.model_copy(update=warning) if finding.blocks and finding.check in ignored else finding
        for finding in findings
    ]
    return plan.model_copy(update={"findings": findings})


def with_plan_digest(plan: ChangePlan, record: ClusterRecord) -> ChangePlan:
    """Return the plan with its digest, which covers the record and everything that the user approves.

    etcd's leader and the pools' sizes are left out, because they change on their own.
    """
    approved = plan.model_copy(
        update={
            "masters": sorted(plan.masters),
            "pools": [pool.model_copy(update={"machines": 0}) for pool in plan.pools],
        }
    )
    parts = (
        record.uid,
        record.change.id if record.change else "",
        record.template.model_dump_json(),
        approved.model_dump_json(
            exclude={"local_data", "findings", "warnings", "notes", "affected", "premises"}
        ),
        plan.local_data.premises,
    )
    # The digest is stored as `premises`.
    return plan.model_copy(update={"premises": hashlib.sha256("\n".join(parts).encode()).hexdigest()[:16]})


def _with_old_package(stages: list[ChangeStage], software: PackageEntry | None) -> list[ChangeStage]:
    """Make the first backup stage store the old package in the record, so that a rollback can use it."""
    position = next(index for index, stage in enumerate(stages) if stage.kind is StageKind.BACK_UP)
    backup_stage = stages[position].model_copy(update={"template": Template(software=software)})
    return [*stages[:position], backup_stage, *stages[position + 1 :]]


def _list_upgrades(record: ClusterRecord, chain: Sequence[PackageEntry]) -> list[Difference]:
    """List the version changes of the upgrade, or those of the worker nodes alone if `chain` is empty."""
    if chain:
        return list_version_differences(record.actual or record.asked, chain[-1])
    if not (record.worker_software and record.software):
        return []
    return [
        difference.model_copy(update={"effect": Effect.WORKERS})
        for difference in list_version_differences(
            Versions.of_package(record.worker_software), record.software
        )
        if difference.field != "etcd.version"
    ]


def _summarize(differences: Sequence[Difference], stages: Sequence[ChangeStage]) -> str:
    """Return the plan's title. In an upgrade, the first difference is the Kubernetes version."""
    if not differences:
        return "Complete the last change" if stages else "Nothing to change"
    first = differences[0]
    if first.field != "kubernetes.version":
        return f"Change {abbreviate_list([difference.field for difference in differences])}"
    # Leave out the fields that have the same effect as the upgrade, such as etcd's version.
    others = [difference.field for difference in differences if difference.effect is not first.effect]
    workers = " on the worker nodes" if first.effect is Effect.WORKERS else ""
    rest = f", with {abbreviate_list(others)}" if others else ""
    return f"Kubernetes {first.present} to {first.desired}{workers}{rest}"


def _warn_of_open_api(present: ClusterConfig, desired: ClusterConfig) -> Iterator[str]:
    """Warn if the change removes the allow-list of the API server, or makes it match every address."""

    def is_open(config: ClusterConfig) -> bool:
        sources = config.api_endpoint.allowed_sources
        return sources is None or "0.0.0.0/0" in sources

    if is_open(desired) and not is_open(present):
        who = "anyone on the internet" if desired.api_endpoint.public else "anyone with a route into the VPC"
        yield f"the API server is no longer limited by apiEndpoint.allowedSources: it opens to {who}"


def _list_notes(desired: ClusterConfig, differences: Sequence[Difference]) -> list[str]:
    fields = [difference.field for difference in differences]
    notes = list(list_proxy_notes(differences))
    if {"iaas.encryptDisks", "iaas.disk.type", "iaas.zones"} & set(fields):
        notes += describe_plain_disks(desired)
    if "iaas.workerCount" in fields:
        notes.append("iaas.workerCount adds no machines; set a NodePool's desiredCapacity")
    if desired.token() is not None:
        notes.append("kubernetes.kubeadmToken is not used: the cluster's token does not change")
    if any(field.startswith("kubernetes.oidc") for field in fields):
        notes.append(
            "until all masters are replaced, "
            "old masters use the old OIDC settings and new masters use the new ones"
        )
    if "kubernetes.encryptSecrets" in fields and desired.kubernetes.encrypt_secrets:
        notes.append("the Secrets in earlier backups are not re-encrypted")
    if "kubernetes.reserveResources" in fields and desired.kubernetes.reserve_resources:
        notes.append("new Nodes have less allocatable CPU and memory, so a full pool needs more machines")
        notes.append(
            "the API server is a pod, so it cannot use the memory that a master reserves "
            "(a third of 8 GiB); check that the rest is enough"
        )
    return notes


def _list_upgrade_notes(record: ClusterRecord, chain: Sequence[PackageEntry]) -> Iterator[str]:
    if len(chain) > 1:
        steps = ", then ".join(f"{step.versions.kubernetes} (etcd {step.versions.etcd})" for step in chain)
        yield f"the masters are replaced {len(chain)} times: {steps}; `--back` rolls back only the last step"
    if chain and (rollback := record.way_back) and rollback.new.software == record.software:
        version = rollback.old.software.versions.kubernetes
        yield f"after this upgrade, you can no longer roll back to Kubernetes {version}"
