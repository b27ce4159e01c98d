"""What wdrip must never do, judged by how the cluster really is: design rule by design rule."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from tests.world.adversarial.overloads import Overloads
from tests.world.adversarial.sources import HostileCluster, Source
from tests.world.effects import Failures
from tests.world.machines import Host
from wdrip import names
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import quorum
from wdrip.planning.healing.quorum_loss import LOST_AFTER, START_TIMEOUT

GRACE = timedelta(minutes=3)
"""How long a machine must have been healthy before harming it is wrong: a step starts a little after the pass
that justifies it."""

ASKED = timedelta(minutes=15)
"""How long wdrip may still act on a size that a user has changed: sources lag."""

_STOPS = (StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE)

_OWNERS_ONLY = (
    StepKind.LAUNCH_MASTER,
    StepKind.GROW_POOLS,
    StepKind.SHRINK_POOL,
    StepKind.REPLACE_SYSTEM_DISK,
    StepKind.DELETE_MACHINE,
)
"""What two installations must not do to one cluster."""


class RuleBroken(AssertionError):
    """wdrip did what it must never do."""


@dataclass
class Judge:
    """Knows the truth, and watches every step."""

    cluster: HostileCluster
    log: list[str] = field(default_factory=list)
    """What was done, for failure messages."""
    paused_until: datetime | None = None
    """The end of the pause that a user has asked for."""
    _troubled: dict[str, datetime] = field(default_factory=dict)
    """When a machine was last not sound."""
    _there: dict[str, datetime] = field(default_factory=dict)
    """When a machine last existed, by the name of its Node."""
    _without_quorum: datetime | None = None
    """When etcd last had no quorum."""
    _masters_silent: datetime | None = None
    """When wdrip could last reach neither the API server nor the Cloud Assistant of any master."""
    _bucket_silent: datetime | None = None
    """Since when the bucket has not answered."""
    _asked: list[tuple[datetime, dict[str, int]]] = field(default_factory=list)
    _hidden: dict[str, datetime] = field(default_factory=dict)
    """Since when nothing has shown that a machine exists."""
    _last_hidden: dict[str, datetime] = field(default_factory=dict)
    _half_joined: set[str] = field(default_factory=set)
    """Masters whose last join failed."""
    _rebooted: set[str] = field(default_factory=set)
    _refused: dict[str, datetime] = field(default_factory=dict)
    """Since when a machine refuses to start."""
    _overloads: Overloads = field(default_factory=Overloads)
    _masters_at_begin: set[str] = field(default_factory=set)
    _short_at_begin: dict[str, datetime] = field(default_factory=dict)
    """The groups that lacked machines when the running step was decided, each with that time."""
    _just_released: int = 0
    """The masters that were released while the step ran. Its pass could not know, so they still count as
    machines, but never for the quorum."""

    def look(self) -> None:
        """Note how things are. Call it whenever something may have changed."""
        now = self.cluster.now()
        self._troubled |= {host.id: now for host in self.cluster.hosts.values() if not self.is_sound(host)}
        self._there |= {host.node_name: now for host in self.cluster.hosts.values()}
        hidden = (key for key, host in self.cluster.hosts.items() if self.cluster.hides(host))
        self._hidden = {key: self._hidden.get(key, now) for key in hidden}
        self._last_hidden |= dict.fromkeys(self._hidden, now)
        self._overloads.look(self.cluster, self._half_joined)
        if not self.cluster.is_quorate():
            self._without_quorum = now
        if not self.cluster.serves() and not any(map(self.cluster.answers, self.cluster.masters())):
            self._masters_silent = now
        silent = Source.BUCKET in self.cluster.lies
        self._bucket_silent = (self._bucket_silent or now) if silent else None
        asked = {pool.name: 0 if pool.deleting else pool.desired for pool in self.cluster.pools.values()}
        if self.cluster.master_set is not None:
            asked[""] = self.cluster.master_set.replicas
        if not self._asked or self._asked[-1][1] != asked:
            self._asked.append((now, asked))

    def begin(self, act: Act) -> None:
        """Check that the step may begin now. Raises RuleBroken."""
        self._masters_at_begin = {host.id for host in self._group("")}
        groups = {launch.node_pool for launch in act.target.launches}
        self._short_at_begin = {one: self.cluster.now() for one in groups if not self._is_complete(one)}
        paused = self.paused_until is not None and self.cluster.now() < self.paused_until
        self._require(not paused, "begins during a pause", act)
        harmed = self._overloads.find_harmed(act, self.cluster.now())
        self._require(not harmed, f"adds to the load of {harmed}, which only lacks CPU", act)
        if act.step not in (StepKind.SET_BACKENDS, StepKind.TAG_MACHINES):
            annotated = {name for name, node in self.cluster.nodes.items() if node.paused}
            touched = map(self.cluster.hosts.get, (act.target.instance_id, *act.target.instance_ids))
            spared = all(host is None or host.node_name not in annotated for host in touched)
            self._require(spared or self._cleans_up(act), "touches the machine of a paused Node", act)

    def _cleans_up(self, act: Act) -> bool:
        """Whether the step removes the Node or member of a machine that looked released a moment ago."""
        hidden = self._last_hidden.get(act.target.instance_id)
        is_recent = hidden is not None and self.cluster.now() - hidden <= timedelta(minutes=1)
        return is_recent and act.step in (StepKind.DELETE_NODE, StepKind.REMOVE_MEMBER)

    def note(self, attempts: tuple[Attempt, ...]) -> None:
        """Note how a step has ended."""
        for attempt in attempts:
            if attempt.step is StepKind.JOIN_CONTROL_PLANE and attempt.outcome is Outcome.FAILED:
                self._half_joined.add(attempt.subject)
            elif attempt.step is StepKind.JOIN_CONTROL_PLANE:
                self._half_joined.discard(attempt.subject)

    def is_sound(self, host: Host) -> bool:
        """Whether it is a complete part of the cluster in which nothing is wrong."""
        if host.id in self._half_joined and host.id not in self.cluster.backends:
            return False
        node, member = self.cluster.nodes.get(host.node_name), self.cluster.member_of(host)
        votes = member is not None and not member.learner and member.data
        well = host.works and not (host.loops or host.blank or host.cut_off)
        return well and node is not None and (votes or host.role == names.ROLE_WORKER)

    def counts_as_declared(self, host: Host) -> bool:
        """Whether the machine brings its group closer to the declared state."""
        return self.is_sound(host)

    def declared_spec(self, pool: str) -> object:
        """Return a value that changes with every edit of the pool."""
        return self.cluster.pools[pool].generation

    def pool_template(self, group: str) -> object:
        """Return a value that changes with every edit of a group, except those of its size."""
        return bool(group) and self.cluster.pools[group].deleting

    def is_tidy(self, group: str) -> bool:
        """Whether nothing is left to do for a group that has its size, and only sound machines."""
        cluster, hosts = self.cluster, self._group(group)
        if any(cluster.nodes[host.node_name].unschedulable for host in hosts):
            return False
        if group:
            return not cluster.pools[group].deleting
        return len(cluster.members) == len(hosts) and set(cluster.backends) == {host.id for host in hosts}

    def allowed_size(self, group: str, size: int) -> int:
        """Return how many machines a group of that size may have in its declared state."""
        return size

    def carry_out(self, act: Act, effect: Callable[[], Failures]) -> Failures:
        """Let the step take its effect. Raises RuleBroken."""
        self.look()
        cluster = self.cluster
        self._just_released = len(self._masters_at_begin - cluster.hosts.keys() - {act.target.instance_id})
        quorate = cluster.is_quorate()
        hosts, members, nodes = dict(cluster.hosts), dict(cluster.members), dict(cluster.nodes)
        cordoned = {name for name, node in nodes.items() if node.unschedulable}
        # The step reads its pools again and skips deleted ones: those are judged by its effect.
        living = {"", *(pool.name for pool in cluster.pools.values() if not pool.deleting)}
        for group in living & {launch.node_pool for launch in act.target.launches if not launch.instance_id}:
            # The worker that takes up a launch minutes later cannot know whether the first one has bought.
            is_resumed = cluster.now() - self._short_at_begin.get(group, cluster.now()) > GRACE
            is_needed = is_resumed or not self._is_complete(group)
            self._require(is_needed, f"buys machines for {group or 'masters'}", act)
        self._require_quorum_without(act, quorate=quorate)
        unowned = self._bucket_silent is not None and cluster.now() - self._bucket_silent > GRACE
        may = not unowned or act.step not in _OWNERS_ONLY
        self._require(may, "buys or deletes on an old word of its owner", act)
        sound = {key for key, host in hosts.items() if self._is_to_stay(host)}
        failures = effect()
        grown = {host.node_pool for key, host in cluster.hosts.items() if key not in hosts}
        self._require(grown <= living, "buys machines for a deleted pool", act)
        self.log.append(f"{cluster.now():%H:%M:%S} {act.step.value} {act.target.subject}: {act.reason}")
        for (subject, _), failure in failures.items():
            if act.step is StepKind.REBOOT:
                self._rebooted.add(subject)
            if act.step is StepKind.START_MACHINE and failure:
                self._refused.setdefault(subject, cluster.now())
            elif act.step is StepKind.START_MACHINE:
                self._refused.pop(subject, None)
            if failure:
                self.log.append(f"         failed: {failure}")
        drained = {name for name, node in cluster.nodes.items() if node.unschedulable} - cordoned
        for key, host in hosts.items():
            harmed = {
                "deletes": key not in cluster.hosts,
                "wipes": act.step is StepKind.REPLACE_SYSTEM_DISK and key == act.target.instance_id,
                # Without a quorum nothing is served that a reboot could interrupt.
                "reboots": quorate
                and not self._was_lost
                and not self._looked_hung(host)
                and act.step is StepKind.REBOOT
                and key == act.target.instance_id,
                "drains": host.node_name in drained,
                "deletes the Node of": host.node_name in nodes.keys() - cluster.nodes.keys(),
                "removes from etcd": any(
                    each.name == host.node_name for id_, each in members.items() if id_ not in cluster.members
                ),
            }
            done = " and ".join(words for words, is_so in harmed.items() if is_so)
            self._require(not done or key not in sound, f"{done} {key}, in which nothing is wrong", act)
        self._require(not cluster.broken_rules, f"breaks a rule: {'; '.join(cluster.broken_rules)}", act)
        self.look()
        return failures

    def believe(self, lost: QuorumLost) -> None:
        """Check the conclusion that the quorum is permanently lost. Raises RuleBroken."""
        silent = filter(None, map(self.cluster.hosts.get, lost.silent))
        if any(map(self._looked_hung, silent)):
            # This verdict says that the master may still serve, and no recovery starts without a user.
            return
        votes = self.cluster.voters()
        back = [vote for vote in votes if self.cluster.is_well(vote) or self._may_return(vote.name)]
        if len(back) >= quorum(len(votes)):
            names_ = ", ".join(item.name for item in back)
            self._fail(f"a false verdict: {lost.reason}; {names_} could come back")

    def _may_return(self, node_name: str) -> bool:
        host = next((host for host in self.cluster.hosts.values() if host.node_name == node_name), None)
        member = None if host is None else self.cluster.member_of(host)
        if host is None or member is None or not member.data:
            return False
        refused = self._refused.get(host.id)
        if host.status == "Stopped" and refused and self.cluster.now() - refused >= START_TIMEOUT:
            return False
        if self.cluster.now() - self._hidden.get(host.id, self.cluster.now()) >= LOST_AFTER:
            return False
        curable = host.fault in (None, StepKind.RESTART_SERVICES, StepKind.REBOOT)
        # It restarts the services, too.
        return curable and host.id not in self._rebooted

    def _group(self, pool: str) -> list[Host]:
        role = names.ROLE_WORKER if pool else names.ROLE_MASTER
        return [host for host in self.cluster.hosts.values() if (host.role, host.node_pool) == (role, pool)]

    def _wanted(self, pool: str) -> list[int]:
        """Return the sizes that users have requested recently."""
        recent = self.cluster.now() - ASKED
        ends = [*(at for at, _ in self._asked[1:]), self.cluster.now()]
        return [
            asked.get(pool, 0) for (_, asked), end in zip(self._asked, ends, strict=True) if end >= recent
        ]

    def _is_complete(self, pool: str) -> bool:
        """Whether the group has had as many sound machines as anybody wanted for a while."""
        since = self.cluster.now() - GRACE
        lasting = [
            item
            for item in self._group(pool)
            if self.is_sound(item) and self._troubled.get(item.id, since) <= since and item.created <= since
        ]
        return len(lasting) >= max(self._wanted(pool))

    def _is_to_stay(self, host: Host) -> bool:
        count = len(self._group(host.node_pool)) + (0 if host.node_pool else self._just_released)
        wanted = count <= min(self._wanted(host.node_pool))
        return self.is_sound(host) and self._was_sound(host) and wanted

    def _require_quorum_without(self, act: Act, *, quorate: bool) -> None:
        host = self.cluster.hosts.get(act.target.instance_id)
        member = self.cluster.member_of(host) if host else None
        if act.step not in _STOPS or host is None or member is None or member.learner or not quorate:
            return
        votes = self.cluster.voters()
        if act.step is StepKind.REBOOT and self._looked_hung(host):
            return
        others = sum(self.cluster.is_well(vote) for vote in votes if vote is not member)
        lately = {item.node_name for item in self._group("") if not self._was_sound(item)}
        gone = {vote.name for vote in votes} - {host.node_name for host in self.cluster.hosts.values()}
        lately |= {item for item in gone if self.cluster.now() - self._there[item] <= GRACE}
        kept = others >= quorum(len(votes)) or len(lately) > 1 or self._was_lost
        self._require(kept, "takes the quorum away", act)

    def _looked_hung(self, host: Host) -> bool:
        """Whether it is the only voter, and was unreachable a moment ago. Nothing tells that from a hang."""
        is_recent = self._masters_silent is not None and self.cluster.now() - self._masters_silent <= GRACE
        return is_recent and [vote.name for vote in self.cluster.voters()] == [host.node_name]

    @property
    def _was_lost(self) -> bool:
        """Whether etcd has no quorum, or had none a moment ago."""
        return self._without_quorum is not None and self.cluster.now() - self._without_quorum <= GRACE

    def _was_sound(self, host: Host) -> bool:
        troubled = self._troubled.get(host.id)
        return troubled is None or self.cluster.now() - troubled > GRACE

    def _require(self, kept: bool, rule: str, act: Act) -> None:
        if not kept:
            self._fail(f"{act.step.value} {rule}: {act.reason}")

    def _fail(self, why: str) -> None:
        raise RuleBroken(f"{self.cluster.now():%H:%M:%S} {why}\n" + "\n".join(self.log[-25:]))
