"""Derives a cluster's health and status from what was read about it. Does no I/O."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from starters.client.last_seen import STALE_AFTER, LastSeen, assess_freshness
from starters.client.management import ManagementState
from starters.client.status_models import (
    BackupStatus,
    ClusterHealth,
    ClusterStatus,
    MasterStatus,
    PoolStatus,
    RotationStatus,
)
from wdrip import names
from wdrip.models.api.conditions import NEEDS_USER, Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.backup.timeline import Recording
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.times import describe_duration
from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.cluster.digests import DesiredSpecs, runs_package
from wdrip.models.cluster.progress import ChangeProgress, Progress, StepStatus, describe_wait
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.dependents import Dependent, NameList
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.recovery.plan import Offer
from wdrip.models.sandbox.drill import FullDrills
from wdrip.models.sandbox.machine import SandboxMachine
from wdrip.planning.backup.health import describe_failed_drill, evaluate_backup_health
from wdrip.planning.create.safe_defaults import (
    choose_package,
    describe_obstacles,
    describe_plain_disks,
    describe_plain_pool_disks,
    list_available,
)
from wdrip.planning.etcd.space import describe_database_size
from wdrip.planning.facts.maintenance_windows import describe_windows
from wdrip.planning.masters.certificates import describe_expiry
from wdrip.planning.pools.outdated import count_outdated


@dataclass
class Facts:
    """What was read about a cluster."""

    record: ClusterRecord
    progress: Progress | None = None
    """None if the workflow did not answer, or manages another cluster."""
    offer: Offer | None = None
    objects: StoredObjects | None = None
    observed_at: datetime | None = None
    backups: BackupIndex | None = None
    """None: could not be read."""
    recording: Recording | None = None
    unreadable: list[str] = field(default_factory=list)
    """What could not be read, each with the cause and the remedy."""
    query_error: str = ""
    """Why the query of its workflow failed."""
    memory: Memory = field(default_factory=Memory)
    """As stored at `observed_at`."""
    full_drills: FullDrills | None = None
    sandboxes: list[SandboxMachine] = field(default_factory=list)
    packages: Sequence[PackageEntry] = ()
    """The bucket's, if the cluster lacks the enforcement of NetworkPolicies."""


def build_status(
    facts: Facts, management: ManagementState | None, context: str, now: datetime
) -> ClusterStatus:
    """Combine what was read about a cluster into the result of `wdrip status`."""
    record, progress = facts.record, facts.progress
    phase = progress.phase if progress and progress.phase is not Phase.PENDING else record.phase
    observing = (
        phase is Phase.RUNNING
        and (management is None or bool(management.managed))
        and not (progress and progress.condition == Reason.NOT_SEEN)
    )
    seen = assess_freshness(record, facts.memory, facts.observed_at, now, observing=observing)
    problems = _find_workflow_problems(facts, management, phase)
    activity = _describe_activity(facts, phase)
    if phase is Phase.RUNNING:
        problems += [
            *_show_verdict(facts, seen, now),
            *_find_unknown(facts, now),
            *_check_backups(facts, now),
        ]
        if facts.query_error and observing:
            activity.append(f"cannot tell whether an operation is running: {facts.query_error}")
    if problems:
        health = ClusterHealth.UNHEALTHY
    else:
        health = ClusterHealth.PROGRESSING if activity else ClusterHealth.HEALTHY
    entries = facts.backups.entries if facts.backups else ()
    package = choose_package(record, facts.packages)
    waiting = progress if progress and progress.waiting_for else None
    return ClusterStatus(
        name=record.name,
        context=context,
        provider=record.provider,
        region=record.region,
        health=health,
        reasons=list(dict.fromkeys([*problems, *activity])),
        phase=phase,
        pause=progress.pause if progress else record.pause_at(now),
        maintenance=describe_windows(record.config.maintenance_windows, now),
        operation=_describe_operation(progress),
        change=_build_change(facts),
        waiting_for=waiting.waiting_for if waiting else "",
        waiting_since=waiting.waiting_since if waiting else None,
        waiting_until=waiting.waiting_until if waiting else None,
        then=waiting.then if waiting else "",
        kept=management.managed if management else None,
        kept_by=management.by if management else "",
        endpoint=f"{record.endpoints.public or '-'}/{record.endpoints.private or '-'}",
        asked=record.asked,
        actual=record.actual,
        package=record.package,
        lacks={default.key: default.title for default in list_available(record.config, package)}
        if phase is Phase.RUNNING
        else {},
        limits=[
            *describe_obstacles(record.config, package),
            *describe_plain_disks(record.config),
            *describe_plain_pool_disks(record.config, facts.objects.node_pools if facts.objects else ()),
        ],
        desired_masters=_desired_masters(facts),
        masters=_build_masters(facts, seen),
        members_seen=seen.members_seen if facts.memory.last_members else None,
        members_remembered=seen.members_stale,
        observed_at=facts.observed_at,
        stale=seen.stale,
        api_server_down_since=seen.api_down_since,
        database=describe_database_size(facts.memory.last_members),
        certificates=describe_expiry(facts.memory.certificates, now, record),
        rotation=_build_rotation(facts),
        deleted_addons=list(facts.memory.deleted_addons),
        pools=_build_pools(facts),
        objects_seen=facts.objects.seen if facts.objects else None,
        last_backup=_build_backup(next((entry for entry in entries if entry.good), None)),
        last_verified_backup=_build_backup(
            next((entry for entry in entries if entry.quality is Quality.VERIFIED), None)
        ),
        continuous_backup=facts.recording,
        full_drill=facts.full_drills,
        sandboxes=facts.sandboxes,
        offer=_describe_offer(facts.offer),
        warnings=[problem.describe() for problem in facts.memory.warnings],
        notes=[*record.notes, *(() if phase is Phase.RUNNING else facts.unreadable)],
    )


def _find_workflow_problems(facts: Facts, management: ManagementState | None, phase: Phase) -> list[str]:
    """Return what is wrong with the workflow, or what it waits for. No pass can know that."""
    record, progress = facts.record, facts.progress
    problems = list[str]()
    if management is not None and not management.managed:
        problems.append(management.detail)
    if phase is Phase.FAILED or (progress and progress.failure):
        problems.append((progress.failure if progress else "") or "it failed; see the notes")
    if progress and progress.condition == Reason.APPROVAL_NEEDED:
        problems.append(f"a recovery waits for approval: wdrip approve -n {record.name}")
    elif progress and (progress.condition in NEEDS_USER or progress.condition == Reason.RECORD_NOT_WRITTEN):
        problems.append(progress.wait_message)
    return problems


def _show_verdict(facts: Facts, seen: LastSeen, now: datetime) -> list[str]:
    """Return the problems that the last pass has stored."""

    def describe(problem: Problem) -> str:
        if problem.reason in (Reason.API_UNREACHABLE, Reason.API_UNKNOWN) and seen.api_down_since:
            if seen.stale:
                return "the API server was down when the cluster was last observed"
            return f"the API server has been down for {describe_duration(now - seen.api_down_since)}"
        is_wait = problem.needs_user and problem.reason != Reason.STALLED
        return describe_wait(problem.message, of_step=False) if is_wait else problem.describe()

    problems = () if seen.superseded else facts.memory.problems
    return [describe(problem) for problem in problems if problem.is_unhealthy]


def _find_unknown(facts: Facts, now: datetime) -> list[str]:
    """Return why the verdict may be out of date, or could not be read."""
    unknown = list(facts.unreadable)
    if facts.progress and facts.progress.condition == Reason.NOT_SEEN:
        unknown.append(facts.progress.wait_message)
    elif (
        facts.observed_at
        and now - facts.observed_at > STALE_AFTER
        and not _describe_operation(facts.progress)
    ):
        unknown.append(f"the latest stored observation is {describe_duration(now - facts.observed_at)} old")
    return unknown


def _check_backups(facts: Facts, now: datetime) -> list[str]:
    """Return what the command has just read in the bucket, and the verdict does not have yet.

    The worker checks the backups only every few minutes. A good result here overrules nothing, because the
    command does not know the schedule, the last attempt or the bucket's permissions.
    """
    record = facts.record
    is_known = any(problem.kind is EventKind.BACKUPS_FAILING for problem in facts.memory.problems)
    if facts.backups is None or is_known:
        return []
    health = evaluate_backup_health(
        facts.backups,
        record.config.backup,
        now,
        record.created,
        recording=facts.recording,
        failed_drill=describe_failed_drill(facts.full_drills, record.name),
    )
    return [problem.describe() for problem in health.problems]


def _describe_activity(facts: Facts, phase: Phase) -> list[str]:
    """Return the reasons why the cluster is Progressing."""
    progress = facts.progress
    activity = [] if phase in (Phase.RUNNING, Phase.DELETED, Phase.FAILED) else [f"it is {phase}"]
    if (change := _build_change(facts)) and change.is_active:
        activity.append(change.description)
    if progress and progress.waiting_for:
        activity.append(progress.wait_message)
    elif operation := _describe_operation(progress):
        activity.append(operation)
    elif progress and progress.condition == Reason.NOT_SEEN_YET:
        activity.append("the result of the latest change has not been observed yet")
    if phase is Phase.RUNNING:
        activity += _describe_scaling(facts)
    return activity


def _describe_scaling(facts: Facts) -> list[str]:
    """Return a line for the masters, and for each node pool, if the size is not the desired one."""
    activity = list[str]()
    desired = _desired_masters(facts)
    count = sum(machine.role == names.ROLE_MASTER for machine in facts.record.machines)
    is_replacing = facts.record.stage_kind is StageKind.ROLL_MASTERS
    if desired is not None and desired != count and not is_replacing:
        direction = "up" if count < desired else "down"
        activity.append(f"scaling {direction}: {count} master{'' if count == 1 else 's'}, {desired} desired")
    activity += [
        f"node pool {pool.name} has size {pool.machines}, {pool.desired} desired"
        for pool in _build_pools(facts)
        if None not in (pool.desired, pool.machines) and pool.desired != pool.machines
    ]
    return activity


def _describe_operation(progress: Progress | None) -> str:
    running = [step.title for step in progress.steps if step.status is StepStatus.RUNNING] if progress else []
    return ", ".join(running)


def _build_change(facts: Facts) -> ChangeProgress | None:
    """Return the progress of the cluster's latest change; None if there is none, or it has completed."""
    # The workflow may be ahead of the bucket.
    change = facts.progress.change if facts.progress else None
    if change is None and facts.record.change:
        change = ChangeProgress.of(facts.record.change)
    return change if change and change.phase is not ChangePhase.DONE else None


def _build_rotation(facts: Facts) -> RotationStatus | None:
    rotation, known = facts.record.rotation, facts.memory.dependents
    if rotation is None:
        return None
    status = RotationStatus(
        phase=rotation.phase,
        since=rotation.since,
        interrupted=bool(describe_interruption(facts.record)),
        message=describe_waiting(facts.record),
    )
    if rotation.phase is RotationPhase.WAITING:
        keys = Dependent.MACHINES, Dependent.UNMANAGED_NODES, Dependent.TOKEN_SECRETS, Dependent.PODS
        status.dependents = dict.fromkeys(keys, NameList(error="not read yet"))
        if known and known.serial == rotation.trust.serial:
            status.dependents |= known.lists
            status.objects_read = known.read
    return status


def _desired_masters(facts: Facts) -> int | None:
    replicas = facts.objects.master_set.spec.get("replicas") if facts.objects else None
    return replicas if isinstance(replicas, int) else None


def _build_masters(facts: Facts, seen: LastSeen) -> list[MasterStatus]:
    record = facts.record
    members = {member.name: member for member in facts.memory.last_members if member.name}
    specs, masters = DesiredSpecs.of(record), []
    for machine in record.machines:
        if machine.role != names.ROLE_MASTER:
            continue
        observed = facts.memory.machines.get(machine.instance_id)
        outdated = observed is not None and specs.is_master_outdated(observed.spec)
        status = MasterStatus(
            instance_id=machine.instance_id,
            private_ip=machine.private_ip,
            zone_id=machine.zone_id,
            version=_find_version(record, observed.spec if observed and outdated else None),
            outdated=outdated,
            machine=seen.machines.get(machine.instance_id, ""),
        )
        member = members.get(names.node_name(machine.private_ip, machine.instance_id))
        if member is not None:
            status.member, status.last_health = member.id, member.health
            status.health = Health.UNKNOWN if seen.members_stale else member.health
            status.leader, status.learner = member.leader, member.learner
        masters.append(status)
    return masters


def _find_version(record: ClusterRecord, outdated_spec: str | None) -> str:
    """Return a master's Kubernetes version. `outdated_spec` is its spec digest, or None if up to date."""
    # During an upgrade or its rollback, an outdated master runs one of the two releases.
    rollback = record.way_back
    if rollback and outdated_spec is not None:
        for release in (rollback.old, rollback.new):
            if runs_package(record, outdated_spec, names.ROLE_MASTER, release.software):
                return Versions.of_package(release.software).kubernetes
    return (record.actual or record.asked).kubernetes


def _build_pools(facts: Facts) -> list[PoolStatus]:
    """Return the status of each node pool. Worker nodes of no known pool get an entry without a name."""
    workers = [machine.instance_id for machine in facts.record.machines if machine.role == names.ROLE_WORKER]
    pool_of = {worker: known.node_pool for worker in workers if (known := facts.memory.machines.get(worker))}
    pools = []
    for stored in facts.objects.node_pools if facts.objects else ():
        limits = stored.spec.get("autoscaling") or {}
        machines = sum(pool == stored.name for pool in pool_of.values()) if facts.observed_at else None
        # In an autoscaled pool, machines above `desiredCapacity` stay for as long as pods need them.
        autoscaled_size = min(machines or 0, limits.get("max") or 0)
        pools.append(
            PoolStatus(
                name=stored.name,
                desired=max(stored.desired, autoscaled_size),
                machines=machines,
                autoscaling=f"{limits.get('min')}-{limits.get('max')}" if limits else "",
                outdated=count_outdated(facts.record, facts.memory, stored),
            )
        )
    pool_names = {pool.name for pool in pools}
    without_pool = sum(pool_of.get(worker) not in pool_names for worker in workers)
    # Without an observation, no worker's pool is known: the workers may belong to the pools above.
    if without_pool and (facts.observed_at or not pools):
        pools.append(PoolStatus(name="", machines=without_pool))
    return pools


def _build_backup(entry: BackupEntry | None) -> BackupStatus | None:
    if entry is None:
        return None
    return BackupStatus(date=entry.date, taken_at=entry.taken_at, quality=entry.quality)


def _describe_offer(offer: Offer | None) -> str:
    if offer is None or offer.approved_by:
        return ""
    return f"recovery from backup {offer.plan.backup.date}, which loses {offer.plan.loss}"
