"""The rules "no silent stall" and "no false stall", which `Loop` checks whenever wdrip observes the cluster.

If the masters or a pool have been short of their declared state for 30 minutes without coming closer to it,
`wdrip status` exits with 1 and a notification about them is open. The distance is measured on the simulated
machines and pods, and not by the product. If they were complete or came closer in that time, no stall is
announced. A paused Node excuses only its own machine, and the work that must wait for that machine.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from starters.client.health import Facts, build_status
from starters.status import _exit_code
from tests.world.adversarial.rules import Judge
from tests.world.adversarial.sources import Lie, Source
from tests.world.adversarial.stall_texts import find_mistake
from tests.world.machines import Host
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.events.alerts import Alerts, rate_severity
from wdrip.models.events.event import Event
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.step_kind import StepKind

STALLED_AFTER = timedelta(minutes=30)

DETECTION = timedelta(minutes=2)
"""How long a change may take to show, for example in a Node's condition."""


@dataclass
class _Shortfall:
    goal: object
    closest: int
    changed: datetime
    since: datetime | None = None
    """The first observation that could show the change. The simulation observes less often than wdrip."""
    is_unseen: bool = False
    """True if a failing list has hidden it from the start. A pool's time begins when the list works."""
    is_missed: bool = False
    """True if an outage has hidden it from the start. That is announced, and wdrip's time begins after it."""
    closest_before: int = 0
    """The distance that it improved on, if it began as progress."""
    fewest_missing: int = 0
    has_unseen_edit: bool = False
    """True if wdrip has not observed the group since its size was edited."""
    machines: object = None
    """The state and the template of the group's machines; None once that has changed."""


@dataclass
class _Approach:
    """How a group has approached one declared state, as far as wdrip must have seen that."""

    floor: int
    """No observation can have shown a smaller distance: it counts each new machine as working."""
    reached: dict[int, datetime] = field(default_factory=dict)
    """When each distance below the first may have been observed for the first time."""
    most_outdated: int = 0


@dataclass
class StallJudge:
    """Knows how far each group of machines really is from its declared state, and what users were told."""

    judge: Callable[[], Judge]
    outdated: Callable[[], Collection[str]] = tuple
    """Returns the ids of the machines that users have asked wdrip to replace."""
    is_disturbed: Callable[[str], bool] = lambda _group: False
    """Whether something other than its machines may keep a group short, or hide its state from wdrip."""
    count_stranded: Callable[[str], int] = lambda _group: 0
    """Counts the pods that can run again as soon as the pool has a machine in the zone of their disk."""
    hides_pools: Callable[[], bool] = lambda: False
    """Whether a list fails without which wdrip cannot tell that a pool is short."""
    hides_demand: Callable[[str], bool] = lambda _group: False
    """Whether the pods for which an autoscaled pool must grow are neither created nor marked as pending."""
    list_refused: Callable[[], Collection[str]] = tuple
    """Returns the pools whose spec wdrip refuses."""
    saved_pause: Pause | None = None
    """The last pause that the workflow could write to the record, unless a user has shortened it."""
    alerts: Alerts = field(default_factory=Alerts)
    """As the workflow keeps them."""
    events: list[Event] = field(default_factory=list)
    """All notifications about problems."""
    _short: dict[str, _Shortfall] = field(default_factory=dict)
    _reclaims: dict[str, object] = field(default_factory=dict)
    """The machines of each pool when it last lacked only those that ECS was reclaiming."""
    _approaches: dict[tuple[str, object], _Approach] = field(default_factory=dict)
    _goals: dict[str, object] = field(default_factory=dict)
    """The declared state of each group at the last observation."""
    _steady: dict[str, tuple[object, datetime]] = field(default_factory=dict)
    """The state of each undisturbed group, and since when it has had it."""
    _progress: dict[str, datetime] = field(default_factory=dict)
    """When wdrip must last have seen each group complete, or closer than before."""
    _paused_masters: set[str] = field(default_factory=set)
    """The masters whose Nodes were paused when wdrip could last read them, or have been paused since."""
    _missing: dict[str, int] = field(default_factory=dict)
    """How many working, up-to-date machines each group lacks."""
    _outdated: set[str] = field(default_factory=set)
    _orphans: tuple[set[str], datetime] | None = None
    """The Nodes without machines, and since when they have been the only work that is left."""
    _worked: set[str] = field(default_factory=set)
    _sound_at: dict[str, datetime] = field(default_factory=dict)
    """When each machine last worked."""
    _hosts: dict[str, set[str]] = field(default_factory=dict)
    """The machines of each group that was short at the last look."""
    _judged_events: int = 0

    def look(self) -> None:
        """Note each group's progress. Call it whenever something may have changed."""
        judge = self.judge()
        cluster, now = judge.cluster, judge.cluster.now()
        is_paused = judge.paused_until is not None and now < judge.paused_until
        if cluster.serves():
            self._paused_masters |= {host.id for host in cluster.masters() if cluster.is_paused(host)}
        else:
            # All work waits for the repair of a paused master, and its annotation cannot be removed.
            is_paused |= any(
                host.id in self._paused_masters and not judge.is_sound(host) for host in cluster.masters()
            )
        # While the API server answers from the past, nothing shows what users have declared since.
        is_hidden = cluster.lies.get(Source.API, (None, 0))[0] is Lie.LAGS
        before, self._short = self._short, {}
        sound_at = dict(self._sound_at)
        self._sound_at |= {host.id: now for host in cluster.hosts.values() if judge.is_sound(host)}
        earlier, self._outdated = self._outdated, set(self.outdated())
        for group, goal, distance in () if is_paused or is_hidden else self._measure():
            known = before.get(group)
            if known is not None and known.is_unseen and not self._hides_distance(group):
                # Nobody saw how close the group was. The masters' time goes on, because wdrip asks etcd.
                known.closest, known.is_unseen = max(known.closest, distance), False
                # But progress that an outage has hidden counts when wdrip first sees it.
                known = None if group or distance < known.closest_before else known
            if known is not None and {host.id for host in judge._group(group)} & (self._outdated - earlier):
                # A change suspends a pool's own rollout, so the earlier distances left these machines out.
                known.closest = max(known.closest, distance)
            hosts = [(host.id, judge.is_sound(host)) for host in judge._group(group)]
            machines = hosts, self._outdated, judge.pool_template(group)
            if known is not None and known.machines != machines:
                worked = sum(is_sound for _, is_sound in known.machines[0]) if known.machines else len(hosts)
                known.machines = None
                if known.has_unseen_edit and sum(is_sound for _, is_sound in hosts) > worked:
                    # wdrip sees both at once, and the repair is progress towards the size that it knew.
                    known = None
            elif known is not None and _is_resized(known.goal, goal):
                # An edit is no progress. Once machines have changed too, only wdrip knows what it has seen.
                known.goal, known.closest, known.fewest_missing = goal, distance, self._missing[group]
                known.has_unseen_edit = True
            has_moved = known is None or goal != known.goal or distance < known.closest
            has_moved = has_moved or distance - self._count_unnoticed(group, hosts, sound_at) < known.closest
            # The machines of failed launches that cannot be deleted do not cancel out a successful launch.
            has_failed_launches = bool(group) and any(host not in self._worked for host, _ in hosts)
            missing = self._missing[group]
            has_moved = has_moved or (has_failed_launches and missing < known.fewest_missing)
            self._short[group] = _Shortfall(goal, distance, now, machines=machines) if has_moved else known
            self._short[group].fewest_missing = missing if has_moved else min(missing, known.fewest_missing)
            if has_moved and known is not None and goal == known.goal:
                self._short[group].closest_before = known.closest
            if self._short[group].since is None:
                # A better state that lasted only until the next fault was never observable.
                self._short[group].closest = distance
                self._short[group].is_unseen = self._hides_distance(group)
        self._hosts = {group: {host.id for host in judge._group(group)} for group in self._short}
        steady, self._steady = self._steady, {}
        for group, goal in self._list_declared().items():
            if not self.is_disturbed(group):
                state = goal, [(host.id, judge.is_sound(host)) for host in judge._group(group)]
                is_same = group in steady and steady[group][0] == state
                self._steady[group] = steady[group] if is_same else (state, now)

    def _count_unnoticed(
        self, group: str, hosts: list[tuple[str, bool]], sound_at: dict[str, datetime]
    ) -> int:
        """If a machine has just begun to work, or one that worked has left, count the recent failures."""
        now = self.judge().cluster.now()
        has_gained = any(is_sound and host not in sound_at for host, is_sound in hosts)
        has_shrunk = bool((self._hosts.get(group, set()) & self._worked) - {host for host, _ in hosts})
        failed = {host for host, is_sound in hosts if not is_sound and host in sound_at}
        if not has_gained:
            # An outdated machine adds to the distance whether it works or not.
            failed = failed - self._outdated if has_shrunk else set()
        return sum(now - sound_at[host] < DETECTION for host in failed)

    def _api_answers(self) -> bool:
        """Whether an API server serves, and does not refuse wdrip's requests."""
        cluster = self.judge().cluster
        return cluster.serves() and cluster.lies.get(Source.API, (None, 0))[0] is not Lie.LOSES

    def _hides_distance(self, group: str) -> bool:
        cluster = self.judge().cluster
        # The members of etcd are read through Cloud Assistant.
        is_lost = all(cluster.loses(Source.ASSISTANT, host.id) for host in cluster.masters())
        shows_masters = self._api_answers() and not (is_lost or cluster.is_silent(Source.ASSISTANT))
        return self.hides_pools() or not (group or shows_masters)

    def _list_declared(self) -> dict[str, tuple[int, object]]:
        """Return the size of each group, and a value that changes with the rest of its declared state."""
        judge = self.judge()
        cluster = judge.cluster
        declared = {
            name: (0 if pool.deleting else pool.desired, judge.declared_spec(name))
            for name, pool in cluster.pools.items()
        }
        if cluster.master_set is not None:
            declared[""] = cluster.master_set.replicas, len(self.outdated()) > 0
        return declared

    def _measure(self) -> Iterator[tuple[str, object, int]]:
        """Yield the name, the declared state and the distance of each group that is short."""
        judge, outdated = self.judge(), set(self.outdated())
        cluster = judge.cluster
        # Users have been told of these machines, which stay until a user releases them.
        alerts = (alert for alert in self.alerts.open if alert.problem.reason == Reason.MACHINE_HELD)
        held = {alert.problem.subject for alert in alerts if alert.announced}
        for group, goal in self._list_declared().items():
            hosts = [host for host in judge._group(group) if host.id not in held]
            paused = {host.id: judge.is_sound(host) for host in hosts if cluster.is_paused(host)}
            # A rollout replaces nothing while a machine that stays is broken.
            rollout_waits = any(not is_sound and one not in outdated for one, is_sound in paused.items())
            due = set() if rollout_waits else outdated - paused.keys()
            staying = [host for host in hosts if host.id not in due]
            working_held = sum(judge.is_sound(host) for host in judge._group(group) if host.id in held)
            declared = sum(host.id in paused or judge.counts_as_declared(host) for host in staying)
            # A released machine is still a paused one to wdrip while ECS lists it.
            nodes = (cluster.nodes.get(one.node_name) for one in self._list_stale(group) if group)
            declared += sum(node is not None and node.paused for node in nodes)
            missing = max(0, goal[0] - working_held - declared)
            surplus = max(0, len(staying) - max(judge.allowed_size(group, goal[0]), len(paused)))
            if rollout_waits and any(host.id in outdated for host in hosts):
                # The surge machines wait too.
                surplus = 0
            if not group and not all(paused.values()):
                staying, (missing, surplus) = hosts, _measure_beside_paused_master(judge, goal[0])
            reclaimed = sum(host.has_notice for host in hosts)
            has_outdated = any(host.id in due and not host.has_notice for host in hosts)
            if reclaimed and max(missing, surplus) <= reclaimed and not has_outdated:
                # Reclaims may overlap for hours. Each step of a replacement that is in time is progress.
                self._reclaims[group] = {host.id for host in hosts if host.has_notice or judge.is_sound(host)}
            # A held machine that breaks gets a replacement, which is progress towards the pool's spec.
            holds = held & {host.id for host in judge._group(group)}, working_held
            # So does a machine that has never worked. Its removal then has its own time.
            self._worked |= {host.id for host in hosts if judge.counts_as_declared(host)}
            is_tidying = bool(group) and not missing and any(host.id not in self._worked for host in staying)
            aim = goal, holds, self._reclaims.get(group), paused, is_tidying
            if group in self.list_refused():
                # No machine can get the new spec, so the repair of an outdated one is progress.
                missing += sum(host.id in due and not judge.is_sound(host) for host in hosts)
            self._missing[group] = missing
            if distance := missing + surplus + len(hosts) - len(staying):
                yield group, aim, distance
            elif stranded := self.count_stranded(group):
                yield group, (aim, "pods"), stranded

    def check(
        self, read_facts: Callable[[], Facts], *, during_step: bool = False, is_blind: bool = False
    ) -> None:
        """Call it after each observation; with `is_blind` if that has failed. Raises RuleBroken."""
        judge = self.judge()
        now = judge.cluster.now()
        is_down = judge.cluster.lies.get(Source.API, (None, 0))[0] in (Lie.SILENT, Lie.LOSES)
        if self._api_answers() and not is_blind:
            self._paused_masters = {one.id for one in judge.cluster.masters() if judge.cluster.is_paused(one)}
        self.events += self.alerts.announce_due(now)
        self._forbid_false_stalls()
        self._note_progress(during_step=during_step)
        for group, shortfall in self._short.items():
            # Only a restart of the paused master may end such an outage, which must still be announced.
            waits_for_pause = not group and self._paused_masters and is_down
            is_hidden = is_blind or waits_for_pause or self._is_hidden(group)
            shortfall.has_unseen_edit &= is_blind or not self._api_answers()
            # What a Temporal worker could not write to the bucket is lost with that worker.
            is_unsaved = judge._bucket_silent and judge._bucket_silent <= (shortfall.since or now)
            is_excused = (is_blind and is_unsaved) or waits_for_pause or self._looks_complete(group)
            if (is_hidden and shortfall.since is None) or is_excused:
                shortfall.is_missed = True
            elif shortfall.is_missed and not is_hidden:
                shortfall.changed, shortfall.since, shortfall.is_missed = now, None, False
            if shortfall.since is None and now >= shortfall.changed + DETECTION:
                shortfall.since = now
            if shortfall.since is None or now - shortfall.since <= STALLED_AFTER + DETECTION:
                continue
            stall = f"a silent stall: {group or 'masters'} since {shortfall.changed:%H:%M:%S}"
            self._require_report(stall, self._was_announced(group), read_facts)
        self._check_orphans(read_facts, is_blind=is_blind)

    def _require_report(self, stall: str, was_announced: bool, read_facts: Callable[[], Facts]) -> None:
        judge = self.judge()
        if not was_announced:
            judge._fail(f"{stall}, and no notification names a cause and a remedy")
        # Without the bucket, `wdrip status` fails.
        if Source.BUCKET not in judge.cluster.lies:
            status = build_status(read_facts(), None, "test", judge.cluster.now())
            if (code := _exit_code([status])) != 1:
                judge._fail(f"{stall}, and `wdrip status` exits with {code}: {status.reasons}")

    def _check_orphans(self, read_facts: Callable[[], Facts], *, is_blind: bool) -> None:
        """Require a report if Nodes without machines are all that is left, and none of them goes."""
        judge = self.judge()
        cluster, now = judge.cluster, judge.cluster.now()
        orphans = cluster.nodes.keys() - {host.node_name for host in cluster.hosts.values()}
        is_paused = judge.paused_until is not None and now < judge.paused_until
        is_hidden = is_blind or cluster.lies or self.hides_pools() or not cluster.serves()
        if not orphans or self._short or is_paused or is_hidden:
            self._orphans = None
        elif self._orphans is None or self._orphans[0] != orphans:
            self._orphans = orphans, now
        elif now - self._orphans[1] > STALLED_AFTER + 2 * DETECTION:
            told = (alert.problem for alert in self.alerts.open if alert.announced)
            was_announced = any(problem.reason == Reason.STALLED for problem in told)
            self._require_report(
                f"a silent stall: the Nodes {sorted(orphans)} stay", was_announced, read_facts
            )

    def _looks_complete(self, group: str) -> bool:
        """Whether a pool's only surplus machines have no Node, and are missing from both lists of ECS."""
        judge = self.judge()
        cluster, hosts = judge.cluster, judge._group(group)
        visible = [
            host
            for host in hosts
            if host.node_name in cluster.nodes
            or not (cluster.loses(Source.TAGS, host.id) and cluster.loses(Source.IDS, host.id))
        ]
        is_complete = group in cluster.pools and len(visible) == cluster.pools[group].desired
        return is_complete and len(visible) < len(hosts) and all(map(judge.is_sound, visible))

    def _is_hidden(self, group: str) -> bool:
        """Whether wdrip cannot read the pool, or cannot confirm that a machine is gone."""
        cluster = self.judge().cluster
        if group and (not self._api_answers() or self.hides_demand(group)):
            return True
        if self._list_stale(group):
            return True
        is_unsure = cluster.is_silent(Source.IDS) or cluster.frozen.keys() & {Source.IDS, Source.TAGS}
        return bool(is_unsure and cluster.nodes.keys() - {host.node_name for host in cluster.hosts.values()})

    def _list_stale(self, group: str) -> list[MachineState]:
        """Return the group's machines that are gone, but still in a lagging list of ECS."""
        cluster = self.judge().cluster
        by_id = cluster.frozen[Source.IDS].found if Source.IDS in cluster.frozen else ()
        listed = {one.instance_id: one for one in (*cluster.frozen.get(Source.TAGS, ()), *by_id)}
        return [one for id_, one in listed.items() if one.node_pool == group and id_ not in cluster.hosts]

    def _forbid_false_stalls(self) -> None:
        judge, events = self.judge(), self.events[self._judged_events :]
        self._judged_events = len(self.events)
        begun = [event for event in events if event.reason == Reason.STALLED and not event.resolved]
        for event in begun:
            if (pause := self.saved_pause) and pause.since + DETECTION < event.at < pause.until - DETECTION:
                judge._fail(f"a false stall: {event.subject} during a pause")
            if mistake := find_mistake(event):
                judge._fail(f"the stall of {event.subject} {mistake}: {event.message}; {event.detail}")
        stalled = {event.subject for event in begun}
        for group, at in self._progress.items():
            if _subject(group) in stalled and judge.cluster.now() - at < STALLED_AFTER - DETECTION:
                judge._fail(f"a false stall: {_subject(group)} was complete or came closer at {at:%H:%M:%S}")

    def _note_progress(self, *, during_step: bool) -> None:
        """Note the progress that this observation must have shown. In doubt there is none."""
        judge, outdated = self.judge(), set(self.outdated())
        now = judge.cluster.now()
        for group, (size, _) in self._list_declared().items():
            hosts = judge._group(group)
            least, most = _bound_distance(hosts, size, outdated, judge.is_sound)
            goal = size, judge.pool_template(group)
            approach = self._approaches.setdefault((group, goal), _Approach(least))
            old = [host for host in hosts if host.id in outdated]
            approach.most_outdated = max(approach.most_outdated, len(old))
            # An outdated machine that is gone is progress only once it has a replacement.
            missing = size - sum(judge.is_sound(host) for host in hosts if host not in old)
            most += max(0, min(approach.most_outdated, missing) - len(old))
            if self._goals.get(group) != goal:
                # An edit is no progress, even if it returns to an earlier state.
                self._goals[group], approach.floor = goal, min(approach.floor, least)
            if group not in self._steady:
                # wdrip may have measured any distance now.
                approach.floor = 0
                continue
            approach.reached |= dict.fromkeys(range(least, approach.floor), now)
            approach.floor = min(approach.floor, least)
            if now - self._steady[group][1] < DETECTION:
                continue
            # A running step may still undo its work.
            is_complete = not most and not during_step and judge.is_tidy(group)
            at = now if is_complete else approach.reached.get(most)
            if at is not None:
                self._progress[group] = max(at, self._progress.get(group, at))

    def _was_announced(self, group: str) -> bool:
        """Whether an open notification is about the group, an outage, or what hides the group from wdrip."""
        told = [alert.problem for alert in self.alerts.open if alert.announced]
        subjects = {_subject(group), *([_subject("*")] if group else [])}
        # An unhealthy master takes the place of the warning, and then only the stall names the list.
        names_list = (one.reason == Reason.READ_FAILED or "cannot list" in one.message for one in told)
        if self.hides_pools() and any(names_list):
            subjects |= {_subject(""), "cluster"}
        for problem in told:
            if problem.kind is not EventKind.UNHEALTHY or not problem.message:
                continue
            is_stall = problem.subject in subjects and bool(problem.detail)
            if is_stall or rate_severity(problem.reason) == rate_severity(Reason.QUORUM_LOST):
                return True
        return False


def _subject(group: str) -> str:
    return f"nodepool/{group}" if group else "masterset"


def _is_resized(before: tuple, after: tuple) -> bool:
    """Whether the declared size differs between two aims of `StallJudge._measure`, and nothing else."""
    return len(before) == len(after) > 2 and before[0][0] != after[0][0] and before[1:] == after[1:]


def _measure_beside_paused_master(judge: Judge, size: int) -> tuple[int, int]:
    """Count the other broken voters, and the surplus masters that can leave, while a paused one is broken.

    No master joins meanwhile, and none leaves if the quorum needs it.
    """
    cluster, hosts = judge.cluster, judge._group("")
    unsound = [host for host in hosts if not judge.is_sound(host)]
    needs_every_vote = sum(map(cluster.is_well, cluster.voters())) <= len(cluster.voters()) // 2 + 1

    def must_wait(host: Host) -> bool:
        """Whether its only remedy is a replacement, or one that takes a vote which the quorum needs."""
        loses_vote = host.fault not in (None, StepKind.RESTART_SERVICES)
        return host.etcd_works and (host.node_name not in cluster.nodes or (loses_vote and needs_every_vote))

    curable = (host for host in unsound if not must_wait(host))
    members = (cluster.member_of(host) for host in curable if not cluster.is_paused(host))
    broken = sum(member is not None and not member.learner for member in members)
    smallest = max(size, 2 * len(unsound) + 1, sum(map(cluster.is_paused, hosts)))
    return broken, max(0, len(hosts) - smallest)


def _bound_distance(
    hosts: list[Host], size: int, outdated: Collection[str], is_sound: Callable[[Host], bool]
) -> tuple[int, int]:
    """Return the least and the most changes that may be left, whatever becomes of the unsound machines."""
    staying = [host for host in hosts if host.id not in outdated]
    sound, old = sum(map(is_sound, staying)), [host for host in hosts if host.id in outdated]
    least = max(0, size - len(staying)) + max(0, sound - size) + sum(map(is_sound, old))
    return least, max(0, size - sound) + max(0, len(staying) - size) + len(old)
