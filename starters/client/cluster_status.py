"""A cluster's state as seen from outside: from the bucket, and the workflow that keeps it.

Nothing asks the cluster's own API server: it may be what is broken.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from temporalio.service import RPCError

from starters.client.last_seen import STALE_AFTER, LastSeen, last_seen, read_memory
from starters.client.management import Keeping, look, owner_elsewhere, service_or_why
from starters.client.session import list_records, open_bucket, require_record
from starters.client.status_models import BackupStatus, ClusterHealth, ClusterStatus, MasterStatus, PoolStatus
from starters.log import log
from wdrip import names
from wdrip.clients.temporal.workflow_service import Service, query_workflow
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.config.quorum_loss import APPROVAL_NEEDED
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd, KnownMachine, Memory
from wdrip.models.recovery.plan import Offer, OfferResponse
from wdrip.planning.backup.health import evaluate_backup_health
from wdrip.planning.backup.schedule import format_duration
from wdrip.planning.certificates import describe_expiry
from wdrip.planning.etcd.consistency import describe_corrupt_alarm, describe_data_difference
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

__all__ = [
    "BackupStatus",
    "ClusterHealth",
    "ClusterStatus",
    "Facts",
    "MasterStatus",
    "Overview",
    "PoolStatus",
    "all_statuses",
    "conclude",
    "one_status",
    "read_memory",
    "warn",
]

_NOT_SEEN = "NotSeen"
"""`Progress.condition` after a pass that failed."""

_REQUEST_REFUSED = "RequestRefused"
"""`Progress.condition` while a webhook or a policy refuses a pool's step. wdrip retries, in vain."""

_PATIENCE = timedelta(seconds=5)
"""A status must not hang because Temporal is away."""

_Answer = TypeVar("_Answer")


@dataclass
class Facts:
    """The facts about a cluster, before any conclusion."""

    record: ClusterRecord
    progress: Progress | None = None
    """None: its workflow did not answer, or keeps another cluster."""
    offer: Offer | None = None
    objects: StoredObjects | None = None
    members: tuple[EtcdMember, ...] = ()
    different_members: tuple[str, ...] = ()
    machines: dict[str, KnownMachine] = field(default_factory=dict)
    certificates: dict[str, CertificateEnd] = field(default_factory=dict)
    deleted_addons: tuple[str, ...] = ()
    looked: datetime | None = None
    backups: BackupIndex | None = None
    """None: could not be read."""
    problems: list[str] = field(default_factory=list)
    """What could not be queried, in words."""
    unanswered: str = ""
    """Why the query of its workflow failed."""
    memory: Memory = field(default_factory=Memory)
    """As stored at `looked`."""


# --- what is concluded ----------------------------------------------------------------------------


def conclude(facts: Facts, keeping: Keeping | None, context: str, now: datetime) -> ClusterStatus:
    """The cluster's status, derived from the facts."""
    record, progress = facts.record, facts.progress
    phase = progress.phase if progress and progress.phase is not Phase.PENDING else record.phase
    observing = (
        phase is Phase.RUNNING
        and (keeping is None or bool(keeping.kept))
        and not (progress and progress.condition == _NOT_SEEN)
    )
    seen = last_seen(record, facts.memory, facts.looked, now, observing=observing)
    masters = _masters(facts, seen)
    desired = _desired_masters(facts)
    wrong, under_way = _wrong(facts, keeping, phase, now), _under_way(facts, phase)
    if phase is Phase.RUNNING:
        wrong += _outages(facts, seen, now)
        if facts.unanswered and observing:
            under_way.append(f"whether an operation is running is not known: {facts.unanswered}")
    if wrong:
        health = ClusterHealth.UNHEALTHY
    else:
        health = ClusterHealth.PROGRESSING if under_way else ClusterHealth.HEALTHY
    entries = facts.backups.entries if facts.backups else ()
    waits = progress if progress and progress.waiting_for else None
    return ClusterStatus(
        name=record.name,
        context=context,
        provider=record.provider,
        region=record.region,
        health=health,
        reasons=list(dict.fromkeys([*wrong, *under_way])),
        phase=phase,
        operation=_operation(progress),
        waiting_for=waits.waiting_for if waits else "",
        waiting_since=waits.waiting_since if waits else None,
        waiting_until=waits.waiting_until if waits else None,
        then=waits.then if waits else "",
        kept=keeping.kept if keeping else None,
        kept_by=keeping.by if keeping else "",
        endpoint=f"{record.endpoints.public or '-'}/{record.endpoints.private or '-'}",
        asked=record.asked,
        actual=record.actual,
        package=record.package,
        desired_masters=desired,
        masters=masters,
        members_seen=seen.members_seen if facts.members else None,
        members_remembered=seen.members_remembered,
        observed_at=facts.looked,
        stale=seen.stale,
        api_server_down_since=seen.api_down_since,
        database=describe_database_size(facts.members),
        certificates=describe_expiry(facts.certificates, now),
        deleted_addons=list(facts.deleted_addons),
        pools=_pools(facts),
        objects_seen=facts.objects.seen if facts.objects else None,
        last_backup=_backup(next((each for each in entries if each.good), None)),
        last_verified_backup=_backup(
            next((each for each in entries if each.quality is Quality.VERIFIED), None)
        ),
        offer=_offer(facts.offer),
        warnings=[each.message for each in facts.memory.obstacles if not each.serious],
        notes=[*record.notes, *facts.problems],
    )


def _wrong(facts: Facts, keeping: Keeping | None, phase: Phase, now: datetime) -> list[str]:
    """The problems that a person should know about; empty when nothing is wrong."""
    record, progress = facts.record, facts.progress
    found = []
    if keeping is not None and not keeping.kept:
        found.append(keeping.detail)
    if phase is Phase.FAILED or (progress and progress.failure):
        found.append((progress.failure if progress else "") or "it failed; see the notes")
    if progress and progress.condition == APPROVAL_NEEDED:
        found.append(f"a recovery waits for consent: wdrip approve -n {record.name}")
    elif progress and (progress.needs_user or progress.condition == _REQUEST_REFUSED):
        found.append(progress.wait_message)
    if alarm := describe_corrupt_alarm(facts.members):
        found.append(alarm)
    sick = [each for each in facts.members if each.health is Health.UNHEALTHY]
    found += [f"etcd member {each.name or each.id} is not healthy" for each in sick]
    if any(map(is_nearly_full, facts.members)):
        found.append(f"etcd's database is nearly full: {describe_database_size(facts.members)}")
    if difference := describe_data_difference(facts.members, facts.different_members):
        found.append(difference)
    if any(each.ends <= now for each in facts.certificates.values()):
        found.append(f"certificates have expired: {describe_expiry(facts.certificates, now)}")
    if phase is Phase.RUNNING and facts.backups is not None:
        health = evaluate_backup_health(facts.backups, record.config.backup, now, record.created)
        if not health.ok:
            found.append(f"{health.reason}: {health.message}")
    return found


def _outages(facts: Facts, seen: LastSeen, now: datetime) -> list[str]:
    """What is down or blocks wdrip, or why wdrip cannot tell."""
    found = []
    if seen.api_down_since and not seen.stale:
        found.append(f"the API server has been down for {format_duration(now - seen.api_down_since)}")
    elif seen.api_down_since:
        found.append("the API server was down when the cluster was last observed")
    found += [
        f"the machine of master {each.instance_id} is {each.machine}"
        for each in _masters(facts, seen)
        if each.machine
    ]
    found += [each.message for each in facts.memory.obstacles if each.serious]
    if facts.progress and facts.progress.condition == _NOT_SEEN:
        found.append(facts.progress.wait_message)
    elif facts.looked and now - facts.looked > STALE_AFTER and not _operation(facts.progress):
        found.append(f"the latest stored observation is {format_duration(now - facts.looked)} old")
    return found


def _under_way(facts: Facts, phase: Phase) -> list[str]:
    progress = facts.progress
    found = [] if phase in (Phase.RUNNING, Phase.DELETED, Phase.FAILED) else [f"it is {phase}"]
    if progress and progress.waiting_for:
        found.append(progress.wait_message)
    elif operation := _operation(progress):
        found.append(operation)
    desired = _desired_masters(facts)
    count = sum(each.role == names.ROLE_MASTER for each in facts.record.machines)
    if phase is Phase.RUNNING and desired is not None and desired != count:
        found.append(f"{count} of {desired} masters are there")
    if phase is Phase.RUNNING:
        found += [
            f"node pool {pool.name} has {pool.machines} of {pool.desired} machines"
            for pool in _pools(facts)
            if None not in (pool.desired, pool.machines) and pool.desired != pool.machines
        ]
    return found


def _operation(progress: Progress | None) -> str:
    """The steps that run, in words."""
    running = [step.title for step in progress.steps if step.status is StepStatus.RUNNING] if progress else []
    return ", ".join(running)


def _desired_masters(facts: Facts) -> int | None:
    replicas = facts.objects.master_set.spec.get("replicas") if facts.objects else None
    return replicas if isinstance(replicas, int) else None


def _masters(facts: Facts, seen: LastSeen) -> list[MasterStatus]:
    record = facts.record
    members = {each.name: each for each in facts.members if each.name}
    version = (record.actual or record.asked).kubernetes
    found = []
    for machine in record.machines:
        if machine.role != names.ROLE_MASTER:
            continue
        status = MasterStatus(
            instance_id=machine.instance_id,
            private_ip=machine.private_ip,
            zone_id=machine.zone_id,
            version=version,
            machine=seen.machines.get(machine.instance_id, ""),
        )
        member = members.get(names.node_name(machine.private_ip, machine.instance_id))
        if member is not None:
            status.member, status.last_health = member.id, member.health
            status.health = Health.UNKNOWN if seen.members_remembered else member.health
            status.leader, status.learner = member.leader, member.learner
        found.append(status)
    return found


def _pools(facts: Facts) -> list[PoolStatus]:
    workers = [each.instance_id for each in facts.record.machines if each.role == names.ROLE_WORKER]
    by_pool = {each: facts.machines[each].node_pool for each in workers if each in facts.machines}
    found = []
    for kept in facts.objects.node_pools if facts.objects else ():
        limits = kept.spec.get("autoscaling") or {}
        machines = sum(pool == kept.name for pool in by_pool.values()) if facts.looked else None
        # In an autoscaled pool, machines above `desiredCapacity` stay for as long as pods need them.
        needed = min(machines or 0, limits.get("max") or 0)
        found.append(
            PoolStatus(
                name=kept.name,
                desired=max(kept.desired, needed),
                machines=machines,
                autoscaling=f"{limits.get('min')}-{limits.get('max')}" if limits else "",
            )
        )
    known = {each.name for each in found}
    others = sum(by_pool.get(each) not in known for each in workers)
    if others and not (found and not facts.looked):
        found.append(PoolStatus(name="", machines=others))
    return found


def _backup(entry: BackupEntry | None) -> BackupStatus | None:
    if entry is None:
        return None
    return BackupStatus(date=entry.date, taken_at=entry.taken_at, quality=entry.quality)


def _offer(offer: Offer | None) -> str:
    if offer is None or offer.approved_by:
        return ""
    return f"recovery from backup {offer.plan.backup.date}, which loses {offer.plan.loss}"


# --- what is found --------------------------------------------------------------------------------


async def one_status(config: WdripConfig, name: str) -> ClusterStatus:
    """The status of one cluster of the current context. Raises InvalidInput when there is none."""
    provider = config.provider()
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    client, record = await asyncio.gather(
        service_or_why(config), asyncio.to_thread(lambda: require_record(bucket, name))
    )
    return (await _statuses(config, client, bucket, [record], config.current_context))[0]


@dataclass(frozen=True)
class Overview:
    """The clusters of several contexts."""

    statuses: list[ClusterStatus]
    not_understood: dict[tuple[str, str], str]
    """Name and context of a cluster to why this version cannot read its entry."""
    unread: dict[str, str]
    """Context to why its clusters are not known."""


async def all_statuses(config: WdripConfig) -> Overview:
    """All clusters of all contexts, or of the one that --context names.

    Raises InvalidInput when there is no such context.
    """
    if config.context:
        config.provider()
    client = await service_or_why(config)
    providers: dict[tuple[str, str, str], tuple[str, Provider]] = {}
    found = Overview([], {}, {})
    for each in config.file.contexts:
        if config.context not in (None, each.name):
            continue
        try:
            provider = config.provider(each.context.provider_key)
        except WdripError as error:
            found.unread[each.name] = str(error)
            continue
        # Contexts of one bucket have one index.
        providers.setdefault((provider.oss_endpoint, provider.bucket, provider.region), (each.name, provider))
    asked = list(providers.values())
    answers = await asyncio.gather(
        *(_of_context(config, client, context, provider) for context, provider in asked),
        return_exceptions=True,
    )
    for (context, _), answer in zip(asked, answers, strict=True):
        if isinstance(answer, WdripError):
            found.unread[context] = str(answer)
        elif isinstance(answer, BaseException):
            raise answer
        else:
            statuses, not_understood = answer
            found.statuses.extend(statuses)
            found.not_understood.update({(name, context): why for name, why in not_understood.items()})
    return found


async def _of_context(
    config: WdripConfig, client: Service | str, context: str, provider: Provider
) -> tuple[list[ClusterStatus], dict[str, str]]:
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    records, not_understood = await asyncio.to_thread(lambda: list_records(bucket))
    return await _statuses(config, client, bucket, records, context), not_understood


async def _statuses(
    config: WdripConfig,
    client: Service | str,
    bucket: "Bucket",
    records: Sequence[ClusterRecord],
    context: str,
) -> list[ClusterStatus]:
    keeping, facts, reminders = await asyncio.gather(
        look(client, records, partial(owner_elsewhere, config, bucket)),
        asyncio.gather(*(_facts(client, bucket, each) for each in records)),
        asyncio.to_thread(_key_reminders, bucket),
    )
    now = datetime.now(UTC)
    statuses = [conclude(each, keeping.get(each.record.name), context, now) for each in facts]
    return [each.model_copy(update={"reminders": reminders}) for each in statuses]


def _key_reminders(bucket: "Bucket") -> list[str]:
    from wdrip.clients.keys.index import key_reminders

    return key_reminders(bucket)


async def _facts(client: Service | str, bucket: "Bucket", record: ClusterRecord) -> Facts:
    facts = Facts(record=record)

    async def from_bucket(what: str, read: Callable[[], _Answer]) -> _Answer | None:
        try:
            return await asyncio.to_thread(read)
        except WdripError as error:
            facts.problems.append(f"{what} cannot be read: {error}")
            return None

    facts.backups, facts.objects, memory, _ = await asyncio.gather(
        from_bucket("backups", lambda: _read_backups(bucket, record)),
        from_bucket("MasterSet and NodePools", lambda: _read_objects(bucket, record)),
        from_bucket("what was seen last", lambda: read_memory(bucket, record)),
        _ask(client, facts),
    )
    if memory is not None:
        facts.members, facts.machines = memory.memory.last_members, memory.memory.machines
        facts.different_members = memory.memory.different_members
        facts.certificates = memory.memory.certificates
        facts.deleted_addons = memory.memory.deleted_addons
        facts.memory, facts.looked = memory.memory, memory.at
    return facts


async def _ask(client: Service | str, facts: Facts) -> None:
    """Put in what the cluster's workflow says; nothing when it does not answer, which `Keeping` tells."""
    if isinstance(client, str):
        return
    record = facts.record
    workflow_id = names.cluster_workflow_id(record.name)
    try:
        progress, offered = await asyncio.gather(
            query_workflow(client, workflow_id, names.QUERY_PROGRESS, Progress, _PATIENCE),
            query_workflow(client, workflow_id, names.QUERY_OFFER, OfferResponse, _PATIENCE),
        )
    except RPCError as error:
        facts.unanswered = error.message
        return
    except PermanentError as error:
        facts.problems.append(f"what wdrip does now cannot be read: {error}")
        return
    if progress.uid == record.uid:
        facts.progress, facts.offer = progress, offered.offer


def _read_backups(bucket: "Bucket", record: ClusterRecord) -> BackupIndex:
    from wdrip.clients.backup_store import BackupStore

    return BackupStore(bucket, record.name).index().of_cluster(record.uid)


def _read_objects(bucket: "Bucket", record: ClusterRecord) -> StoredObjects | None:
    key = names.stored_objects_key(record.name)
    found = bucket.get(key)
    objects = None if found is None else read_stored(StoredObjects, found, key)
    return objects if objects and objects.cluster_uid == record.uid else None


def warn(missing: dict[str, str]) -> None:
    """Say on stderr which contexts could not be read."""
    for context, why in missing.items():
        log(f"warning: context {context} cannot be read: {why}")
