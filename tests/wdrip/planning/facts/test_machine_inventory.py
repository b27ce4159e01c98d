"""ECS lists that lag, lose tags or fail cause no machine to be deleted or launched."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from tests.world.cluster import SimulatedCluster
from tests.world.machines import Host, Node
from tests.world.planes import list_joined, plane, record
from tests.world.planners import plan_pools
from wdrip import names
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.observation.cluster import Discovery, Observed
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Act, Decision, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.circuit_breakers import CONFIRM_GONE_AFTER
from wdrip.planning.facts.known_machines import retain_workers
from wdrip.planning.facts.machine_inventory import LookupResult, MachineInventory
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.machine_guards import RETAG_AFTER
from wdrip.planning.reconcile.decide import decide

INTERVAL = timedelta(seconds=20)
ZONE = "cn-hangzhou-k"


@dataclass
class History:
    """A cluster of three masters and a pool of six, observed repeatedly. No step is run."""

    cluster: SimulatedCluster = field(default_factory=SimulatedCluster)
    memory: Memory = field(default_factory=Memory)
    decisions: list[Decision] = field(default_factory=list)

    def __post_init__(self) -> None:
        cluster = self.cluster
        cluster.start_masters(3)
        for number in range(6):
            self.worker(f"w{number}")
        cluster.apply_pool("a", 6)
        # Past the deadline for joining.
        cluster.advance(timedelta(minutes=10))
        self.record = record(cluster.now())
        self.observe()
        assert self.decisions == [self.decisions[0]]
        assert self.decisions[0].kind == "settled"
        self.decisions.clear()

    def worker(self, token: str, ready: bool = True) -> Host:
        host = self.cluster.add_host(token, ZONE, names.ROLE_WORKER, "a")
        self.cluster.nodes[host.node_name] = Node(ready=ready)
        return host

    def ids(self, role: str) -> list[str]:
        found = [machine for machine in self.cluster.hosts.values() if machine.role == role]
        return [host.id for host in found]

    @property
    def workers(self) -> list[str]:
        return self.ids(names.ROLE_WORKER)

    @property
    def masters(self) -> list[str]:
        return self.ids(names.ROLE_MASTER)

    def observe(self) -> Decision:
        observed = self.cluster.observed(self.record, self.memory)
        self.seen = observed.observation
        self.memory = refresh_memory(self.memory, observed.observation)
        decision = decide(observed, self.memory, self.record.config).chosen
        self.decisions.append(decision)
        return decision

    def watch(self, time: timedelta) -> Decision:
        """Observe for this long, and return the last decision."""
        until = self.cluster.now() + time
        decision = self.observe()
        while self.cluster.now() < until:
            self.cluster.advance(INTERVAL)
            decision = self.observe()
        return decision

    def acts(self) -> list[Act]:
        return [decision for decision in self.decisions if isinstance(decision, Act)]

    def lose(self, instance_ids: list[str]) -> None:
        """The machines are gone, and their Nodes are not Ready any more."""
        for instance_id in instance_ids:
            self.cluster.lose(instance_id)

    def done(self, step: StepKind, subject: str, outcome: Outcome = Outcome.DONE) -> None:
        now = self.cluster.now()
        attempt = Attempt(
            subject=subject, group=pool_group("a"), step=step, started=now, finished=now, outcome=outcome
        )
        self.memory = self.memory.record(attempt)


def expect_wait(decision: Decision) -> Wait:
    assert isinstance(decision, Wait), decision
    return decision


def untag(*which: str) -> Callable[[History], None]:
    return lambda history: history.cluster.untag(
        [instance_id for name in which for instance_id in getattr(history, name)]
    )


def hide(which: str, count: int = 9) -> Callable[[History], None]:
    """ECS shows them neither by tag nor by id; they work."""
    return lambda history: history.cluster.unseen.update(getattr(history, which)[:count])


def fail_lookups(history: History) -> None:
    history.cluster.untag([*history.workers, *history.masters[1:]])
    history.cluster.lookup_failure = "Throttling: DescribeInstances was refused"


def lose_memory(history: History) -> None:
    """The workflow is new and remembers nothing; the index and the Nodes' labels provide the facts."""
    observed = history.cluster.observed(history.record, history.memory).observation
    history.record = history.record.model_copy(
        update={
            "machines": [
                MachineRecord(
                    instance_id=machine.instance_id,
                    private_ip=machine.private_ip,
                    zone_id=machine.zone_id,
                    role=machine.role,
                )
                for machine in observed.machines
            ]
        }
    )
    history.memory = Memory()
    history.cluster.untag([*history.workers, *history.masters])


def untag_one_worker(history: History) -> None:
    history.cluster.untag(history.workers[:1])


@pytest.mark.parametrize("which", ["workers", "masters"])
def test_machine_listed_without_its_address_keeps_its_node_and_member(which: str) -> None:
    history = History()
    history.cluster.without_address.add(getattr(history, which)[0])
    assert history.watch(timedelta(minutes=4)).kind == "settled"
    assert history.acts() == []


@pytest.mark.parametrize(
    ("fault", "condition", "text"),
    [
        (untag("workers"), "TagsMissing", "the tags of i-worker"),
        (
            untag_one_worker,
            "TagsMissing",
            "are missing in ECS; the machines are left unchanged; wdrip restores the tags",
        ),
        (lambda history: history.cluster.untag(history.masters[1:]), "TagsMissing", "the tags of i-master"),
        (untag("workers", "masters"), "TagsMissing", "the tags of i-"),
        (lose_memory, "TagsMissing", "the tags of i-"),
        (hide("workers"), "MachinesUnclear", "and 3 more, but the Node or etcd member still responds"),
        (hide("workers", 1), "MachinesUnclear", "but the Node or etcd member still responds"),
        (hide("masters", 2), "MachinesUnclear", "ECS cannot find i-master"),
        (fail_lookups, "MachinesUnclear", "failed: Throttling: DescribeInstances was refused"),
    ],
)
def test_unlisted_machines_are_neither_replaced_nor_deleted(
    fault: Callable[[History], None], condition: str, text: str
) -> None:
    history = History()
    fault(history)
    wait = expect_wait(history.watch(timedelta(minutes=4)))
    assert history.acts() == []
    assert wait.reason_code == condition
    assert text in wait.reason
    # It comes back, and nothing has happened.
    cluster = history.cluster
    cluster.tag([*history.workers, *history.masters])
    cluster.unseen.clear()
    cluster.lookup_failure = ""
    assert history.watch(timedelta(minutes=1)).kind == "settled"
    assert history.acts() == []


def test_nothing_scales_down_while_tags_are_missing() -> None:
    history = History()
    history.cluster.untag([*history.masters[1:], *history.workers[1:]])
    history.cluster.scale(1)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"
    history.cluster.scale(3)
    history.cluster.apply_pool("a", 3)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"
    history.cluster.apply_pool("a", 0)
    act = history.observe()
    assert isinstance(act, Act)
    # One that is too many even without the others may go.
    assert (act.step, act.target.instance_ids) == (StepKind.SHRINK_POOL, (history.workers[0],))
    history.cluster.untag(history.workers)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"
    history.cluster.apply_pool("a", 3, deleting=True)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"


def test_unhealthy_master_without_tags_is_neither_drained_nor_rebooted() -> None:
    history = History()
    unhealthy, *others = history.masters
    history.cluster.set_backends(tuple(others))
    history.cluster.break_machine(unhealthy)
    history.cluster.untag([unhealthy])
    history.watch(timedelta(minutes=2))
    history.done(StepKind.RESTART_SERVICES, unhealthy)
    assert expect_wait(history.watch(timedelta(minutes=2))).reason_code == "TagsMissing"
    assert {act.step for act in history.acts()} == {StepKind.RESTART_SERVICES}


def test_missing_tags_are_restored() -> None:
    history = History()
    history.cluster.untag([*history.masters[:2], *history.workers])
    history.watch(RETAG_AFTER - INTERVAL)
    assert history.acts() == []
    history.watch(INTERVAL)
    act = history.acts()[0]
    assert act.step is StepKind.TAG_MACHINES
    assert (act.target.node_pool, list(act.target.instance_ids)) == ("", history.masters[:2])
    history.cluster.tag(act.target.instance_ids)
    pool = history.observe()
    assert isinstance(pool, Act)
    assert (pool.target.node_pool, sorted(pool.target.instance_ids)) == ("a", sorted(history.workers))
    # One that cannot be tagged is reported, and tried again later.
    for instance_id in history.workers:
        history.done(StepKind.TAG_MACHINES, instance_id, Outcome.FAILED)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"


def test_machine_that_is_gone_is_replaced() -> None:
    history = History()
    history.lose(history.workers[:2])
    assert expect_wait(history.observe()).until is not None
    history.cluster.advance(INTERVAL)
    act = history.observe()
    assert isinstance(act, Act)
    assert act.step is StepKind.DELETE_NODE
    for node in [name for name in history.cluster.nodes if name.endswith(act.target.instance_id)]:
        history.cluster.delete_node(node)
    history.done(StepKind.DELETE_NODE, act.target.instance_id)
    second = history.observe()
    assert isinstance(second, Act)
    history.cluster.delete_node(second.target.node_name)
    growth = history.observe()
    assert isinstance(growth, Act)
    assert (growth.step, len(growth.target.launches)) == (StepKind.GROW_POOLS, 2)


@pytest.mark.parametrize("joined", [True, False])
def test_voters_whose_machines_disappear_at_once_stay_for_ten_minutes(joined: bool) -> None:
    """Their members answer, and the quorum holds: so no machine has died."""
    history = History()
    cluster = history.cluster
    if not joined:
        history.memory = Memory()
    for master in history.masters[1:]:
        host = cluster.hosts[master]
        host.role = names.ROLE_RETIRED
        cluster.nodes.pop(host.node_name)
    wait = expect_wait(history.watch(CONFIRM_GONE_AFTER - INTERVAL))
    assert wait.reason_code == "Brake"
    assert all(part in wait.reason for part in ("2 of 3", "masters", "disappeared"))
    assert [act.step for act in history.acts()] == []
    # The circuit breaker resets, so dead members can be removed.
    history.watch(2 * INTERVAL)
    act = history.acts()[0]
    assert act.step is StepKind.BACK_UP
    assert "before removing etcd member" in act.reason


def test_many_machines_that_disappear_at_once_count_as_gone_after_ten_minutes() -> None:
    history = History()
    history.lose(history.workers[:3])
    wait = expect_wait(history.watch(CONFIRM_GONE_AFTER - INTERVAL))
    assert wait.reason_code == "Brake"
    assert all(part in wait.reason for part in ("3 of 6", "pool a", "disappeared", "40%"))
    assert history.acts() == []
    history.watch(INTERVAL)
    assert [act.step for act in history.acts()] == [StepKind.DELETE_NODE]


@pytest.mark.parametrize("lost", [1, 4])
def test_machines_that_come_back_without_their_nodes_register_again(lost: int) -> None:
    """All sources were wrong for so long that the Nodes were deleted. These are no failed launches."""
    history = History()
    cluster, ids = history.cluster, history.workers[:lost]
    hosts = [cluster.hosts[instance_id] for instance_id in ids]
    cluster.unseen.update(ids)
    for host in hosts:
        cluster.nodes.pop(host.node_name)
        history.done(StepKind.DELETE_NODE, host.id)
    history.watch(timedelta(minutes=2))
    cluster.unseen.clear()
    history.decisions.clear()
    for other in ids:
        history.watch(timedelta(seconds=40))
        act = history.acts()[-1]
        assert act.step is StepKind.RESTART_SERVICES
        history.done(StepKind.RESTART_SERVICES, act.target.instance_id)
        assert other in ids
    assert {act.step for act in history.acts()} == {StepKind.RESTART_SERVICES}


@pytest.mark.parametrize(("had_nodes", "condition"), [(False, ""), (True, "Brake")])
def test_only_machines_that_never_joined_bypass_the_circuit_breaker(had_nodes: bool, condition: str) -> None:
    history = History()
    history.cluster.apply_pool("a", 12)
    late = [history.worker(f"late{number}", ready=False) for number in range(6)]
    for host in late:
        host.fault = StepKind.RESTART_SERVICES
        if not had_nodes:
            history.cluster.nodes.pop(host.node_name)
        history.done(StepKind.GROW_POOLS, host.id, Outcome.FAILED)
    decision = history.observe()
    if condition:
        assert history.acts() == []
        pools = plan_pools(plane(history.seen, history.memory), {}, (ZONE,))
        assert expect_wait(pools).reason_code == condition
        return
    assert isinstance(decision, Act)
    assert decision.step is StepKind.SHRINK_POOL
    assert set(decision.target.instance_ids) == {host.id for host in late}


def delete_worker_nodes(history: History) -> None:
    """The store went back to a time before the workers: none has its Node."""
    for instance in history.workers:
        history.cluster.delete_node(history.cluster.hosts[instance].node_name)


def assert_restarts_then_trips(history: History) -> None:
    """Kubelets are restarted, which registers Nodes; where that does not help nothing is destroyed."""
    history.decisions.clear()
    for _ in history.workers:
        history.watch(timedelta(seconds=40))
        act = history.acts()[-1]
        assert act.step is StepKind.RESTART_SERVICES
        history.done(StepKind.RESTART_SERVICES, act.target.instance_id)
    assert expect_wait(history.watch(timedelta(minutes=30))).reason_code == "Brake"
    assert {act.step for act in history.acts()} == {StepKind.RESTART_SERVICES}


def test_workers_older_than_the_memory_count_as_joined() -> None:
    """An adopted cluster, or one whose first observation comes after a recovery."""
    history = History()
    history.cluster.advance(timedelta(days=1))
    delete_worker_nodes(history)
    history.memory = Memory()
    assert_restarts_then_trips(history)


def test_recovery_in_place_preserves_that_new_workers_have_joined() -> None:
    history = History()
    history.cluster.apply_pool("a", 12)
    for number in range(6):
        history.worker(f"young{number}")
    history.watch(timedelta(minutes=2))
    history.memory = retain_workers(history.memory)
    assert set(history.memory.machines) == set(history.workers) == list_joined(history.memory)
    delete_worker_nodes(history)
    assert_restarts_then_trips(history)


def test_recovery_preserves_only_the_memory_of_existing_workers() -> None:
    history = History()
    launched = history.worker("launched", ready=False).id
    history.cluster.nodes.pop(history.cluster.hosts[launched].node_name)
    gone, shrunk, *others = history.workers
    history.lose([gone])
    history.done(StepKind.SHRINK_POOL, shrunk)
    history.observe()
    here = retain_workers(history.memory)
    assert set(here.machines) == set(others)
    assert list_joined(here) == set(others) - {launched}
    assert here.attempts == ()


def test_launched_worker_does_not_count_as_older_than_the_memory() -> None:
    history = History()
    history.memory = Memory()
    for instance_id in history.workers:
        history.done(StepKind.GROW_POOLS, instance_id, Outcome.FAILED)
    delete_worker_nodes(history)
    act = history.observe()
    assert isinstance(act, Act)
    assert (act.step, set(act.target.instance_ids)) == (StepKind.SHRINK_POOL, set(history.workers))


def test_learner_whose_machine_is_not_listed_yet_is_not_removed() -> None:
    """An unstarted member has no name: the memory knows whose address it is."""
    history = History()
    cluster = history.cluster
    cluster.scale(5)
    host = cluster.add_host("new", ZONE, names.ROLE_MASTER)
    history.observe()
    cluster.add_learner(host.id)
    (key,) = [key for key, member in cluster.members.items() if member.learner]
    cluster.members[key].name, cluster.members[key].revision = "", 0
    cluster.untag([host.id])
    history.decisions.clear()
    history.watch(timedelta(minutes=2))
    assert history.acts() == []


def test_launched_machine_that_is_not_listed_yet_is_not_replaced() -> None:
    history = History()
    history.cluster.apply_pool("a", 7)
    host = history.cluster.add_host("young", ZONE, names.ROLE_WORKER, "a")
    history.cluster.untag([host.id])
    history.done(StepKind.GROW_POOLS, host.id, Outcome.FAILED)
    assert expect_wait(history.observe()).reason_code == "TagsMissing"


def test_another_clusters_machine_is_gone_from_this_one() -> None:
    history = History()
    observed: Observed = history.cluster.observed(history.record, history.memory)
    first, *others = [machine for machine in observed.observation.machines if machine.node_pool]
    inventory = MachineInventory(
        at=history.cluster.now(),
        record=history.record,
        memory=history.memory,
        listed=others,
        nodes=observed.observation.nodes,
        members=observed.observation.members,
    )
    assert first.instance_id in inventory.unlisted_ids()
    # Its Node is Ready: it is another cluster's all the same.
    there = inventory.machines(LookupResult(foreign=frozenset({first.instance_id})))
    assert first.instance_id not in {machine.instance_id for machine in there}
    doubted = inventory.machines(LookupResult())
    assert [machine.discovery for machine in doubted if machine.instance_id == first.instance_id] == [
        Discovery.UNCLEAR
    ]
    lagging = inventory.machines(LookupResult(found=(first,)))
    assert [machine.discovery for machine in lagging if machine.instance_id == first.instance_id] == [
        Discovery.LISTED
    ]


def test_gone_machines_are_dropped_from_the_memory_after_a_day() -> None:
    history = History()
    workers = history.workers
    history.lose(workers)
    for instance_id in workers:
        history.cluster.nodes.pop(next(name for name in history.cluster.nodes if name.endswith(instance_id)))
    history.observe()
    assert set(workers) <= set(history.memory.machines)
    assert set(workers) <= list_joined(history.memory)
    history.cluster.advance(timedelta(hours=25))
    history.observe()
    assert set(history.memory.machines) == set(history.masters) == list_joined(history.memory)
    # The version before wrote less, the version after writes more.
    stored = history.memory.model_dump(mode="json")
    assert Memory.model_validate({key: value for key, value in stored.items() if key != "machines"})
    assert Memory.model_validate({**stored, "later": 1}) == history.memory


def test_stack_whose_update_ended_halfway_is_updated_again() -> None:
    history = History()
    history.cluster.stack_failed = "ROLLBACK_FAILED"
    act = history.observe()
    assert isinstance(act, Act)
    assert (act.step, list(act.target.instance_ids)) == (StepKind.SET_BACKENDS, history.masters)
    assert "ROLLBACK_FAILED" in act.reason
    # One that cannot be updated is not tried at once again.
    history.done(StepKind.SET_BACKENDS, "", Outcome.FAILED)
    assert not isinstance(history.observe(), Act)


def add_joining_master(history: History) -> None:
    history.cluster.scale(4)
    history.cluster.add_host("new", ZONE)
    history.done(StepKind.BACK_UP, "")


@pytest.mark.parametrize(
    ("ask", "step"),
    [
        (lambda history: history.cluster.apply_pool("a", 7), StepKind.GROW_POOLS),
        (lambda history: history.cluster.apply_pool("a", 5), StepKind.SHRINK_POOL),
        (lambda history: history.cluster.scale(5), StepKind.LAUNCH_MASTER),
        (add_joining_master, StepKind.JOIN_ETCD),
    ],
)
def test_no_machine_is_launched_joined_or_deleted_while_the_bucket_is_unreachable(
    ask: Callable[[History], None], step: StepKind
) -> None:
    """Another installation may manage the cluster by now, and the software is in the bucket."""
    history = History()
    ask(history)
    act = history.observe()
    assert isinstance(act, Act) and act.step is step
    history.cluster.bucket_up = False
    observed = history.cluster.observed(history.record, history.memory)
    wait = expect_wait(decide(observed, history.memory, history.record.config).chosen)
    assert wait.reason_code == "BucketSilent" and step.value in wait.reason
