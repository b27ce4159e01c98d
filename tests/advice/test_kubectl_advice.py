"""The `kubectl` commands that conditions and notifications advise help, and destroy only what they name."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import timedelta

import pytest

from starters.client.health import build_status
from tests.advice import kubectl
from tests.advice.kubectl import list_data
from tests.world.adversarial.history import POOL, Breaks, NodeDeleted, Part, PoolDeleted, Stops, Workers
from tests.world.adversarial.neighbours.history import Finalizers
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.workloads.history import DeletesNode, WorkloadStage
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.step_kind import StepKind

MINUTE = timedelta(minutes=1)


@pytest.fixture
def start() -> Iterator[Callable[..., WorkloadStage]]:
    """Takes the numbers of masters and worker nodes, and how many of each have a local volume."""

    def enter(masters: int, workers: int, on_masters: int = 0, on_workers: int = 0) -> WorkloadStage:
        replicas = {"metrics": ("", on_masters), "db": (POOL, on_workers)}
        workloads = tuple(
            Workload(name, pool, count, storage=Storage.LOCAL)
            for name, (pool, count) in replicas.items()
            if count
        )
        return stages.enter_context(WorkloadStage(masters, workers, workloads=workloads))

    with ExitStack() as stages:
        yield enter


def break_kubelets(stage: WorkloadStage, *which: int) -> None:
    """Only a new machine repairs them."""
    stage.happen([Breaks(0, one, StepKind.DELETE_MACHINE, Part.KUBELET) for one in which])


def await_advice(stage: WorkloadStage, command: str) -> str:
    """Return the first message that advises the command: in a notification, a wait or a warning."""

    def find() -> str:
        loop = stage.loop
        shown = [alert.problem for alert in loop.stalls.alerts.open if alert.announced]
        shown += [loop.decision] if isinstance(loop.decision, Wait) else []
        # The advice on differing data is complete only once the next pass has read the volumes.
        stored = (one for one in loop.memory.problems if one.reason != Reason.DATA_DIFFERS)
        messages = (one.message for one in (*shown, *stored))
        return next((message for message in messages if re.search(f"`{command}", message)), "")

    stage.loop.turn()
    stage.run(90 * MINUTE, until=find)
    assert find(), "\n".join([*stage.judge.log, repr(stage.loop.decision)])
    return find()


def follow(stage: WorkloadStage, message: str, improved: Callable[[], object]) -> set[str]:
    """Run the message's command, and require the improvement. Return the claims whose data is lost."""
    before = list_data(stage)
    kubectl.run(stage, kubectl.find_command(message))
    stage.run(30 * MINUTE, until=improved)
    assert improved(), "\n".join([*stage.judge.log, repr(stage.loop.decision)])
    lost = {claim for machine, claim in before if machine not in stage.cluster.hosts}
    assert [claim for claim in lost if claim not in message] == [], message
    return lost


def replace_as_advised(stage: WorkloadStage, pool: str = POOL) -> set[str]:
    """Delete the advised Node, and require that a working machine takes the place of its machine.

    No data may be lost. Return the claims whose machine is held, as the advice must say.
    """
    message = await_advice(stage, "kubectl delete node")
    host = stage.cluster._host_named(kubectl.find_command(message).split()[-1])
    known = set(stage.cluster.hosts)

    def is_replaced() -> bool:
        held = {action.subject for action in stage.loop.memory.actions_needed}
        has_left = host.id in held or host.id not in stage.cluster.hosts
        return has_left and any(one.id not in known for one in stage.sound(pool))

    assert not follow(stage, message, is_replaced)
    claims = {claim for machine, claim in list_data(stage) if machine == host.id}
    assert ("holds it" in message) == bool(claims) == (host.id in stage.cluster.hosts)
    return claims


@pytest.mark.parametrize(("with_data", "held"), [(1, 0), (3, 1)], ids=["one has data", "all have data"])
def test_a_circuit_breaker_names_the_machine_with_the_least_data(start, with_data, held):
    stage = start(1, 3, on_workers=with_data)
    break_kubelets(stage, 1, 2)
    assert len(replace_as_advised(stage)) == held


def test_the_advice_for_a_disrupted_zone_says_that_a_machine_with_data_is_held(start):
    stage = start(1, 6, on_workers=6)
    break_kubelets(stage, 1, 4)
    assert "zone" in await_advice(stage, "kubectl delete node")
    assert len(replace_as_advised(stage)) == 1


def test_a_stopped_machine_that_does_not_start_is_replaced_as_advised(start, monkeypatch):
    stage = start(1, 3)
    stage.cluster.in_stock = False
    stage.happen([Stops(0, 1), Stops(0, 2)])
    await_advice(stage, "kubectl delete node")
    # The instance type of the stopped machines stays sold out.
    stage.cluster.in_stock = True
    effects = stage.loop._effects
    carry_out = effects.of

    def fail_starts(act, token):
        stage.cluster.in_stock = act.step is not StepKind.START_MACHINE
        try:
            return carry_out(act, token)
        finally:
            stage.cluster.in_stock = True

    monkeypatch.setattr(effects, "of", fail_starts)
    assert not replace_as_advised(stage)


def test_three_masters_with_broken_kubelets_are_replaced_one_by_one_as_advised(start):
    stage = start(3, 0, on_masters=1)
    old = set(stage.cluster.hosts)
    break_kubelets(stage, 0, 1, 2)
    assert not replace_as_advised(stage, "")
    assert not replace_as_advised(stage, "")
    stage.run(120 * MINUTE, until=lambda: len(stage.sound()) == len(stage.cluster.members) == 3)
    assert len({host.id for host in stage.sound()} - old) == len(stage.cluster.members) == 3


@pytest.mark.parametrize("pool", ["", POOL], ids=["masters", "pool"])
def test_broken_machines_are_replaced_if_the_advice_is_followed_for_all_at_once(start, pool):
    stage = start(1, 3) if pool else start(3, 0)
    old = stage.sound(pool)
    break_kubelets(stage, *((1, 2, 3) if pool else (0, 1, 2)))
    await_advice(stage, "kubectl delete node")
    for host in old:
        kubectl.run(stage, f"kubectl delete node {host.node_name}")

    def is_done() -> bool:
        return len(stage.sound(pool)) == 3 and not any(host.id in stage.cluster.hosts for host in old)

    stage.run(45 * MINUTE, until=is_done)
    assert is_done(), "\n".join([*stage.judge.log, repr(stage.loop.decision)])


def lose_nodes(stage: WorkloadStage, *which: int) -> None:
    """Remove the Nodes of machines whose kubelets have just broken, as a restore of etcd would."""
    stage.loop.turn()
    faults = [Breaks(0, one, StepKind.DELETE_MACHINE, Part.KUBELET) for one in which]
    stage.happen([*faults, *(NodeDeleted(0, one) for one in which)])
    stage.run(9 * MINUTE)


@pytest.mark.parametrize("pool", ["", POOL], ids=["masters", "pool"])
def test_the_advised_release_of_a_machine_without_a_node_deletes_only_the_data_that_it_names(start, pool):
    stage = start(1, 3, on_workers=3) if pool else start(3, 0, on_masters=3)
    lose_nodes(stage, 1, 2)
    before, message = list_data(stage), stage.loop.decision.message
    stage.judge.count_loss(stage._release_if_advised())
    stage.run(30 * MINUTE)
    (lost,) = (claim for machine, claim in before if machine not in stage.cluster.hosts)
    assert lost in message
    assert len(stage.sound(pool)) == 3
    (held,) = (event for event in stage.loop.stalls.events if event.reason == "MachineHeld")
    assert "`wdrip release " in held.message


@pytest.mark.parametrize("pool", ["", POOL], ids=["masters", "pool"])
def test_releasing_a_held_machine_without_a_node_as_advised_ends_the_hold_and_nothing_else(start, pool):
    stage = start(1, 3, on_workers=3) if pool else start(3, 0, on_masters=3)
    lose_nodes(stage, 1, 2)
    stage.judge.count_loss(stage._release_if_advised())
    stage.run(30 * MINUTE)
    (held,) = (event for event in stage.loop.stalls.events if event.reason == "MachineHeld")
    before = list_data(stage)
    others = set(stage.cluster.hosts) - {held.subject}
    kubectl.release(stage, held.message)
    stage.run(15 * MINUTE)
    (lost,) = (claim for machine, claim in before if machine not in stage.cluster.hosts)
    assert lost in held.message
    assert (stage.cluster.hosts.keys(), len(stage.sound(pool))) == (others, 3)
    assert [alert for alert in stage.loop.stalls.alerts.open if alert.problem.reason == "MachineHeld"] == []


def test_a_node_that_was_lost_with_others_keeps_its_data_after_they_have_returned(start):
    stage = start(1, 3, on_workers=3)
    lose_nodes(stage, 1, 2)
    repaired, broken, _ = stage.cluster.workers(POOL)
    repaired.fault = None
    stage.run(130 * MINUTE)
    assert broken.id in stage.cluster.hosts
    assert len(stage.sound(POOL)) == 3


def test_a_master_whose_etcd_data_differs_is_replaced_as_advised(start, monkeypatch):
    stage = start(3, 0, on_masters=3)
    wrong = stage.cluster.masters()[1]
    ids = {key for key, member in stage.cluster.members.items() if member.name == wrong.node_name}
    monkeypatch.setattr(
        "activities.observation.cluster.compare_members", lambda *_: tuple(ids & stage.cluster.members.keys())
    )
    assert len(replace_as_advised(stage, "")) == 1
    assert wrong not in stage.cluster.masters()


def test_consent_deletes_only_the_data_that_the_hold_names(start):
    stage = start(1, 2, on_workers=2)
    held = stage.cluster.workers(POOL)[0]
    break_kubelets(stage, 1)
    message = await_advice(stage, "kubectl annotate node")
    assert len(follow(stage, message, lambda: held.id not in stage.cluster.hosts)) == 1


def test_a_paused_node_is_healed_once_its_annotation_is_removed_as_advised(start):
    stage = start(1, 1, on_workers=1)
    (host,) = stage.cluster.workers(POOL)
    stage.cluster.nodes[host.node_name].annotations[names.ANNOTATION_PAUSED] = "true"
    stage.happen([Breaks(0, 1, StepKind.RESTART_SERVICES, Part.KUBELET)])
    stage.run(10 * MINUTE)
    assert not stage.sound(POOL)
    assert not follow(
        stage, await_advice(stage, "kubectl annotate node"), lambda: stage.sound(POOL) == [host]
    )


def test_a_node_that_a_finalizer_holds_is_removed_as_advised(start):
    stage = start(1, 2, on_workers=1)
    host = stage.cluster.workers(POOL)[1]
    stage.happen([Finalizers(0), DeletesNode(0, 2)])
    stage.judge.count_loss(host)
    message = await_advice(stage, "kubectl patch node")
    assert not follow(
        stage, message, lambda: host.id not in stage.cluster.hosts and len(stage.sound(POOL)) == 2
    )


def test_a_pool_that_stays_outdated_is_rolled_as_advised(start):
    stage = start(1, 2)
    # wdrip has not seen the pool yet, so it finds the machines outdated.
    for host in stage.cluster.workers(POOL):
        host.spec = "0123456789.9876543210"
    message = await_advice(stage, "kubectl patch nodepool")
    stage.run(20 * MINUTE)
    assert not stage.cluster.bought
    stage.judge.note_edit()
    assert not follow(stage, message, lambda: not stage.outdated())


def test_a_protected_pool_is_deleted_as_advised_except_for_its_data(start):
    stage = start(1, 2, on_workers=1)
    stage.patch_pool({"deletionProtection": True})
    stage.happen([PoolDeleted(0)])
    message = await_advice(stage, "kubectl patch nodepool")
    assert not follow(stage, message, lambda: len(stage.cluster.workers(POOL)) == 1)
    kubectl.run(stage, kubectl.find_command(await_advice(stage, "kubectl annotate node")))
    stage.run(20 * MINUTE, until=lambda: POOL not in stage.cluster.pool_objects)
    assert list(stage.cluster.hosts.values()) == stage.cluster.masters()


@pytest.mark.parametrize("differing", [1, 2], ids=["one differs", "no majority"])
def test_a_master_with_other_data_is_replaced_as_the_status_advises(start, monkeypatch, differing):
    stage = start(3, 0, on_masters=3)
    wrong = stage.cluster.masters()[1:][:differing]
    nodes = {host.node_name for host in wrong}
    ids = {key for key, member in stage.cluster.members.items() if member.name in nodes}
    monkeypatch.setattr(
        "activities.observation.cluster.compare_members",
        lambda *_: tuple(ids) if ids <= stage.cluster.members.keys() else (),
    )

    def find_advice() -> list[str]:
        status = build_status(stage.loop.read_facts(), None, "test", stage.cluster.now())
        return [reason for reason in status.reasons if "kubectl delete node" in reason]

    stage.loop.turn()
    stage.run(90 * MINUTE, until=find_advice)
    (message,) = find_advice()
    kubectl.run(stage, kubectl.find_command(message).replace("NAME", wrong[0].node_name))
    stage.run(30 * MINUTE, until=lambda: len(stage.sound()) == 3 and wrong[0] not in stage.cluster.masters())
    assert (find_advice(), len(list_data(stage))) == ([], 3)
    kubectl.release(stage, await_advice(stage, "wdrip release"))
    stage.run(30 * MINUTE, until=lambda: not stage.unfinished())
    assert (stage.unfinished(), wrong[0].id in stage.cluster.hosts) == ("", False)


def test_stray_machines_are_removed_as_advised_unless_they_have_data(start):
    stage = start(1, 2, on_workers=1)
    database, _ = stage.cluster.workers(POOL)
    stage.run(MINUTE)
    del stage.cluster.pool_objects[POOL]
    stage.cluster._record_requests()
    stage.run(10 * MINUTE)
    assert "those without local data" in stage.loop.decision.message
    stage.happen([Workers(0, 2), PoolDeleted(400)])
    stage.run(20 * MINUTE)
    assert stage.cluster.workers(POOL) == [database]
