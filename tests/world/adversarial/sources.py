"""The cluster as a worker sees it, when each source of evidence can fail on its own."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any, cast
from uuid import uuid4

from activities.observation.load import check_loads
from tests.world.cluster import ApiAnswer, SimulatedCluster
from tests.world.load import LoadAssistant
from tests.world.machines import Host
from wdrip.clients.oss import ObjectContent
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState, NodeState, Observed
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.etcd.quorum import choose_report
from wdrip.planning.facts.load_checks import confirm_only_member, plan_etcd_queries
from wdrip.planning.facts.machine_inventory import LookupResult


class Word(StrEnum):
    """Printed as it is written in a test."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}.{self.name}"


class Source(Word):
    """Where evidence comes from."""

    TAGS = "machines by tag"
    IDS = "machines by id"
    ASSISTANT = "Cloud Assistant"
    API = "API server"
    STACK = "load balancer"
    BUCKET = "bucket"


class Lie(Word):
    """How a source fails."""

    SILENT = "silent"
    LAGS = "lags"
    """It answers as things were when the lag began."""
    LOSES = "loses entries"
    """Cloud Assistant does not reach every machine; the API server refuses wdrip; the load balancer's stack
    is broken until it is updated."""


@dataclass
class HostileCluster(SimulatedCluster):
    """A simulated cluster whose sources lie, on a clock that only `advance` moves."""

    lies: dict[Source, tuple[Lie, int]] = field(default_factory=dict)
    """With the number that says which entries are lost: every second, third, …"""
    skew: timedelta = timedelta()
    """How far the worker's clock is ahead of Temporal's: activities/support/clock.py leaves little."""
    renewed: dict[str, datetime] = field(default_factory=dict)
    """When a Node's lease was last seen renewed, by its kubelet's clock."""
    frozen: dict[Source, Any] = field(default_factory=dict)
    """What a source that lags answers."""
    locked_out: Health | None = None
    """How the API server seems to a worker that lacks the secrets; None: it has them."""
    spared: frozenset[str] = frozenset()
    """The overloaded masters that the running observation does not ask for etcd's members."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.assistant = LoadAssistant(self)

    def observed(self, record: ClusterRecord, memory: Memory) -> Observed:
        """Also measure the masters' load, with the product's own code."""
        queries = plan_etcd_queries(memory, record, [host.state for host in self.masters()], self.now())
        self.spared = queries.overloaded if queries.are_spared else frozenset()
        try:
            observed = super().observed(record, memory)
        finally:
            self.spared = frozenset()
        seen = observed.observation
        serves = seen.api is Health.HEALTHY
        is_slow = serves and seen.members is None
        checks = check_loads(self.assistant, memory, seen.machines, seen.at, is_slow=is_slow, etcd=queries)
        changes = {"load_checks": checks}
        if serves and (only := confirm_only_member(memory, seen.machines, seen.members, seen.at)):
            changes |= {"members": only, "members_read": seen.members_read and seen.members is not None}
        return observed.model_copy(update={"observation": seen.model_copy(update=changes)})

    def lie(self, source: Source, lie: Lie, every: int) -> None:
        """Let the source fail from now on."""
        self.tell_truth(source)
        if lie is Lie.LAGS:
            self.frozen[source] = self._present(source)
        if source is Source.STACK and lie is Lie.LOSES:
            self.stack_failed = "ROLLBACK_FAILED"
        self.lies[source] = (lie, every)

    def _present(self, source: Source) -> Any:
        """What the source answers now."""
        match source:
            case Source.TAGS:
                return self._listed()
            case Source.IDS:
                return super()._looked_up(self.hosts)
            case Source.API:
                return self._read_api("uid-1")
            case _:
                return self.backends

    def tell_truth(self, source: Source) -> None:
        """The source answers again, truly."""
        self.lies.pop(source, None)
        if source is Source.STACK:
            self.stack_failed = ""
        self.frozen.pop(source, None)

    def is_silent(self, source: Source) -> bool:
        """Whether it answers nothing at all."""
        return self.lies.get(source, (None, 0))[0] is Lie.SILENT

    def loses(self, source: Source, instance_id: str) -> bool:
        """Whether the machine is missing in the source."""
        lie, every = self.lies.get(source, (None, 1))
        return lie is Lie.LOSES and int("".join(filter(str.isdigit, instance_id))) % every == 0

    def is_paused(self, host: Host) -> bool:
        """Whether a user has paused the machine's Node."""
        return host.node_name in self.nodes and self.nodes[host.node_name].paused

    def hides(self, host: Host) -> bool:
        """Whether nothing shows that the machine exists: ECS lacks it by tag and by id, and nothing on it
        runs."""
        unlisted = host.id in self.untagged or self.loses(Source.TAGS, host.id)
        return unlisted and self.loses(Source.IDS, host.id) and not host.runs

    def seen_nodes(self) -> tuple[NodeState, ...]:
        """With the leases that working kubelets renew."""
        for host in self.hosts.values():
            if host.kubelet_works:
                self.renewed[host.node_name] = self.now() + host.ahead
        return tuple(
            node.model_copy(update={"lease_renewed": self.renewed.get(node.name)})
            for node in super().seen_nodes()
        )

    # --- see SimulatedCluster --------------------------------------------------------------------

    def _worker_time(self) -> datetime:
        return self.now() + self.skew

    def _listed(self) -> tuple[MachineState, ...]:
        if self.is_silent(Source.TAGS):
            raise TemporaryError("Throttling: DescribeInstances by tag was refused")
        if Source.TAGS in self.frozen:
            return cast(tuple[MachineState, ...], self.frozen[Source.TAGS])
        return tuple(item for item in super()._listed() if not self.loses(Source.TAGS, item.instance_id))

    def _looked_up(self, instance_ids: Iterable[str]) -> LookupResult:
        wanted = set(instance_ids)
        if self.is_silent(Source.IDS) and wanted:
            return LookupResult(
                failed=dict.fromkeys(wanted, "Throttling: DescribeInstances by id was refused")
            )
        if Source.IDS in self.frozen:
            then = cast(LookupResult, self.frozen[Source.IDS])
            found = tuple(item for item in then.found if item.instance_id in wanted)
            return LookupResult(found, then.foreign & wanted)
        return super()._looked_up(item for item in wanted if not self.loses(Source.IDS, item))

    def answers(self, host: Host) -> bool:
        """Whether its Cloud Assistant takes commands."""
        away = self.is_silent(Source.ASSISTANT) or self.loses(Source.ASSISTANT, host.id)
        return super().answers(host) and not away

    def _report_members(self) -> tuple[tuple[EtcdMember, ...] | None, tuple[str, ...]]:
        """The masters are asked as the real ones are: all, unless the oldest reports a quorum."""
        asked = [master for master in self.masters() if self.answers(master) and master.id not in self.spared]
        reports = [self._report(item) for item in asked]
        return choose_report(reports), tuple(sorted(item.id for item in asked))

    def _report(self, host: Host) -> tuple[EtcdMember, ...] | None:
        """etcd's members as this master sees them; None: no etcd that it reaches lists them."""
        truth = self.seen_members()
        if not host.cut_off:
            return truth if any(item.revision is not None for item in truth) else None
        own = self.member_of(host)
        if own is None or not host.etcd_works:
            return None
        away = {"health": Health.UNHEALTHY, "revision": None, "leader": False}
        return tuple(
            item.model_copy(update=away if item.id != own.id else {**away, "revision": own.revision})
            for item in truth
        )

    def serves(self) -> bool:
        """Whether a master behind the load balancer answers wdrip."""
        return super().serves() and not self.is_silent(Source.API)

    def set_backends(self, instance_ids: Sequence[str]) -> None:
        """An update makes a broken stack whole."""
        if self.is_silent(Source.STACK):
            raise PermanentError("ROS does not answer")
        self.tell_truth(Source.STACK)
        super().set_backends(instance_ids)

    def back_up(self) -> None:
        """Back up into a bucket that may be unreachable."""
        if Source.BUCKET in self.lies:
            raise PermanentError("the bucket does not answer")
        super().back_up()

    def _read_api(self, cluster_uid: str) -> tuple[Health, ApiAnswer | None]:
        if self.locked_out is not None:
            return self.locked_out, None
        found = super()._read_api(cluster_uid)
        if found[1] is not None and self.lies.get(Source.API, (None, 0))[0] is Lie.LOSES:
            return Health.UNKNOWN, None
        if found[1] is not None and Source.API in self.frozen:
            return cast(tuple[Health, ApiAnswer | None], self.frozen[Source.API])
        return found

    def _seen_backends(self) -> tuple[str, ...] | None:
        if Source.STACK in self.lies and Source.STACK not in self.frozen:
            return None
        return cast(tuple[str, ...], self.frozen.get(Source.STACK, self.backends))


@dataclass
class HostileBucket:
    """A bucket that may be unreachable, as one worker sees it: a new worker has no cached documents."""

    cluster: HostileCluster
    objects: dict[str, bytes] = field(default_factory=dict)
    writes: int = 0
    workers: int = 0
    _id: str = field(default_factory=lambda: uuid4().hex)
    """Not `id(self)`, which Python reuses: a history would find an earlier one's documents in the cache."""

    @property
    def name(self) -> str:
        """Differs for each worker, because it is the key of this process's cache."""
        return f"simulated-{self._id}-{self.workers}"

    def read(self, key: str, known: str = "") -> ObjectContent:
        """See `Bucket`."""
        self._require()
        content = self.objects.get(key)
        etag = "" if content is None else str(hash(content))
        return ObjectContent(etag, None if etag == known else content)

    def get(self, key: str) -> bytes | None:
        """See `Bucket`."""
        return self.read(key).content

    def put(self, key: str, content: bytes) -> str:
        """See `Bucket`."""
        self._require()
        self.objects[key] = content
        return str(hash(content))

    @property
    def is_reachable(self) -> bool:
        return Source.BUCKET not in self.cluster.lies

    def _require(self) -> None:
        if not self.is_reachable:
            raise TemporaryError("the bucket does not answer")
