"""What must hold among neighbours, judged by how the cluster really is.

Beside the rules of `Judge`: work that is possible is done within a bound, whatever else is stuck, and
machines are bought only as far as they help.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from tests.world.adversarial.neighbours.cluster import SharedCluster
from tests.world.adversarial.neighbours.pods import Pod
from tests.world.adversarial.neighbours.refusals import Write
from tests.world.adversarial.rules import Judge
from tests.world.machines import Host
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act
from wdrip.planning.facts.retries import RECENT

WORK_BOUND = timedelta(minutes=25)
"""How long work may stay undone while it is possible: a few of the longest steps on other subjects."""

SLOW_WORK_BOUND = timedelta(minutes=60)
"""The same for healing, which tries remediations in turn, and for shrinking, which pauses for half an
hour after a drain that failed."""

SPARE_MACHINES = 1
"""Machines of a group that may be bought in vain: one to learn that a failure is not the machine's."""

_WORKLOAD_LISTS = frozenset({"pods", "poddisruptionbudgets"})
"""Needed to drain a machine, and to know what an autoscaled pool needs."""


@dataclass
class SharedJudge(Judge):
    """Also watches real steps, which take time: each harmful request is judged when it is made."""

    cluster: SharedCluster
    _step: Act | None = None
    _due: dict[str, datetime] = field(default_factory=dict)
    """Since when each piece of work has been possible and undone."""
    _needed: dict[str, int] = field(default_factory=dict)
    """Machines that each group needed at the last observation of the truth."""
    _allowance: Counter[str] = field(default_factory=Counter)
    """Machines that would have helped each group so far."""
    _failed: set[str] = field(default_factory=set)
    """Machines that failed by themselves, or whose Nodes users deleted."""
    _sick: dict[str, datetime] = field(default_factory=dict)
    """When each machine last did not work."""
    _first_batch: dict[str, datetime] = field(default_factory=dict)
    """When each group first bought machines that could not join because of damaged join objects."""
    _was_serving: bool = True

    def is_sound(self, host: Host) -> bool:
        """A Node that is being deleted, has no pod network or is not open to pods yet is not sound."""
        node = self.cluster.nodes.get(host.node_name)
        return super().is_sound(host) and not (
            node is None or node.deleted or node.taints or not node.has_pod_cidr
        )

    def counts_as_declared(self, host: Host) -> bool:
        """A taint may be a user's, unless the autoscaler has bought the machine for pods that still wait."""
        node, pool = self.cluster.nodes.get(host.node_name), host.node_pool
        is_needed = self.cluster.is_autoscaled(pool) and any(
            pod.owner.pool == pool for pod in self.cluster.pending_pods()
        )
        is_only_tainted = super().is_sound(host) and not node.deleted and node.has_pod_cidr
        return self.is_sound(host) or (is_only_tainted and not is_needed)

    def declared_spec(self, pool: str) -> object:
        """See `Judge`. The autoscaler's writes of the size are no edits."""
        spec = self.cluster.manifests[pool]
        return repr({**spec, "infra": {**spec["infra"], "desiredCapacity": None}})

    def pool_template(self, group: str) -> object:
        """See `Judge`."""
        return super().pool_template(group), group and self.declared_spec(group)

    def is_tidy(self, group: str) -> bool:
        """See `Judge`. A pool also waits for its pods, and for the approval of its deletion."""
        cluster = self.cluster
        is_deleted = group and "deletionTimestamp" in cluster.pool_objects[group]["metadata"]
        all_run = all(pod.serves for pod in cluster.pods.values() if pod.owner.pool == group)
        return super().is_tidy(group) and all_run and not is_deleted

    def allowed_size(self, group: str, size: int) -> int:
        """See `Judge`. An autoscaled pool keeps the machines whose pods cannot move."""
        pool = self.cluster.pools.get(group)
        if pool is None or pool.deleting or not self.cluster.is_autoscaled(group):
            return size
        return self.cluster.manifests[group]["autoscaling"]["max"]

    def look(self) -> None:
        """See `Judge`."""
        super().look()
        needed = self._asked[-1][1]
        for group, machines in needed.items():
            self._allowance[group] += max(0, machines - self._needed.get(group, len(self._group(group))))
        self._needed = needed
        self._count_first_failed_joins()
        self._count_interrupted_joins()
        now = self.cluster.now()
        self._sick |= {host.id: now for host in self.cluster.hosts.values() if not host.works}
        self._due = {work: self._due.get(work, now) for work in self.possible_work()}

    def count_loss(self, host: Host) -> None:
        """Something happened to the machine that may take another one to repair."""
        if host.id not in self._failed:
            self._failed.add(host.id)
            self._allowance[host.node_pool] += 1

    def allow_missing(self) -> None:
        """Machines help again: those that were given back because they did not may be bought once more."""
        bought = Counter(host.node_pool for host in self.cluster.bought)
        for group, needed in self._needed.items():
            missing = max(0, needed - len(self._group(group)))
            self._allowance[group] = max(self._allowance[group], bought[group] + missing)

    def _count_first_failed_joins(self) -> None:
        """Damage to the join objects may come too late to be seen before one batch of machines is bought."""
        if not self.cluster.join_objects_error():
            self._first_batch.clear()
            return
        for host in self.cluster.hosts.values():
            if host.blank and self._first_batch.setdefault(host.node_pool, host.created) == host.created:
                self.count_loss(host)

    def _count_interrupted_joins(self) -> None:
        """An outage of the API server fails the joins that are under way, and their machines are replaced."""
        is_serving = self.cluster.serves()
        if self._was_serving and not is_serving:
            for host in self.cluster.hosts.values():
                if host.blank:
                    self.count_loss(host)
        self._was_serving = is_serving

    def check(self) -> None:
        """Raise RuleBroken when work is overdue, or too many machines were bought."""
        for work, since in self._due.items():
            bound = SLOW_WORK_BOUND if work.startswith(("heal", "shrink")) else WORK_BOUND
            if self.cluster.now() - since > bound:
                self._fail(f"possible since {since:%H:%M:%S} and not done: {work}")
        for group, bought in Counter(host.node_pool for host in self.cluster.bought).items():
            if bought > self._allowance[group] + SPARE_MACHINES:
                self._fail(
                    f"{bought} machines bought for {group or 'masters'}, {self._allowance[group]} needed"
                )

    # --- steps ------------------------------------------------------------------------------------

    @contextmanager
    def watching(self, act: Act) -> Iterator[None]:
        """A real step runs. Raises RuleBroken."""
        self.log.append(f"{self.cluster.now():%H:%M:%S} {act.step.value} {act.target.subject}: {act.reason}")
        self._step = act
        yield
        self._step = None
        broken = self.cluster.broken_rules
        self._require(not broken, f"breaks a rule: {'; '.join(broken)}", act)

    def allow(self, harm: str, node_name: str) -> None:
        """Raise RuleBroken unless the running step may do that to the machine of this Node."""
        assert self._step, f"a pass {harm} {node_name}"
        host = self.cluster._host_named(node_name)
        if host is None:
            return
        self._require_quorum_without(self._step, quorate=self.cluster.is_quorate())
        self._require(not self._is_to_stay(host), f"{harm} {host.id}, in which nothing is wrong", self._step)
        pool = self.cluster.pools.get(host.node_pool)
        if pool and self.cluster.is_autoscaled(pool.name) and not pool.deleting and self._was_sound(host):
            pinned = [pod.name for pod in self.cluster.pods_on(node_name) if not pod.owner.safe_to_evict]
            forced = len(self._group(pool.name)) > self.cluster.manifests[pool.name]["autoscaling"]["max"]
            self._require(forced or not pinned, f"{harm} {host.id}, which runs {pinned}", self._step)

    def allow_eviction(self, pod: Pod) -> None:
        """Raise RuleBroken unless the running step may evict or delete the pod."""
        assert self._step, f"a pass evicts {pod.name}"

    def log_failures(self, attempts: tuple[Attempt, ...] | None) -> None:
        """Note why a real step has failed. None: it was preempted."""
        failures = [attempt.detail for attempt in attempts or () if attempt.outcome is Outcome.FAILED]
        self.log += [
            f"         failed: {detail}" for detail in (["preempted"] if attempts is None else failures)
        ]

    # --- work that is possible ----------------------------------------------------------------------

    def possible_work(self) -> list[str]:
        """Return the remaining work that nothing blocks."""
        cluster = self.cluster
        if not cluster.serves() or cluster.lies or "nodes" in cluster.failing_lists:
            return []
        return [
            *self._work_on_control_plane(),
            *(work for group in self._needed for work in self._work_on(group)),
        ]

    def _work_on_control_plane(self) -> Iterator[str]:
        cluster = self.cluster
        if cluster.leading_master() is None:
            yield "start the controllers"
        there = {host.node_name for host in cluster.hosts.values()}
        for member in cluster.members.values():
            if member.name and member.name not in there:
                yield f"remove the etcd member {member.name}"
        for name, node in cluster.nodes.items():
            if name not in there and not node.deleted and Write.DELETE_NODE not in cluster.refusers:
                yield f"delete the Node {name}"

    def _work_on(self, group: str) -> Iterator[str]:
        cluster, needed, name = self.cluster, self._needed[group], group or "masters"
        hosts = self._group(group)
        unknown = bool(group) and "nodepools" in cluster.failing_lists
        if unknown or (cluster.is_autoscaled(group) and self._is_autoscaler_blocked()):
            return
        # Only its lease tells a dead kubelet from one that the controller manager does not hear.
        sick = [host for host in hosts if not host.works and "leases" not in cluster.failing_lists]
        braked = self._is_breaker_open(group)
        can_buy = self._can_join() and cluster.in_stock
        if len(hosts) < needed and can_buy and (group or not braked):
            yield f"grow {name} to {needed}"
        for host in sick if can_buy and not braked and len(hosts) <= needed else ():
            yield f"heal {host.id}"
        # The surplus master is then the one that may be dead.
        is_unsure = not group and not sick and any(not host.works and host.etcd_works for host in hosts)
        if len(hosts) > needed and self._can_drain(hosts) and not braked and not is_unsure:
            yield f"shrink {name} to {needed}"
        pool = cluster.pools.get(group)
        if pool and pool.deleting and not hosts and Write.UPDATE_POOL not in cluster.refusers:
            yield f"release {name}"

    def _is_breaker_open(self, group: str) -> bool:
        """Many unhealthy machines at once are left to users, by design, and so is the last one of many."""
        alike = [host for host in self.cluster.hosts.values() if bool(host.node_pool) == bool(group)]
        since = self.cluster.now() - RECENT
        # A taint or a finalizer is no sickness.
        return (
            sum(not Judge.is_sound(self, host) or self._sick.get(host.id, since) > since for host in alike)
            > 1
        )

    def _can_join(self) -> bool:
        cluster = self.cluster
        refused = cluster.refusers.keys() & {Write.CREATE_NODE, Write.UPDATE_NODE}
        return not refused and not (
            cluster.join_objects_error() and Write.CREATE_CONFIG_MAP in cluster.refusers
        )

    def _can_drain(self, hosts: list[Host]) -> bool:
        cluster = self.cluster
        has_pods = any(cluster.pods_on(host.node_name) for host in hosts)
        refused = Write.UPDATE_NODE in cluster.refusers or (has_pods and Write.EVICT in cluster.refusers)
        return not refused and not _WORKLOAD_LISTS & cluster.failing_lists.keys()

    def _is_autoscaler_blocked(self) -> bool:
        cluster = self.cluster
        blind = _WORKLOAD_LISTS & cluster.failing_lists.keys()
        return bool(blind or cluster.stuck_taints or Write.UPDATE_POOL in cluster.refusers)
