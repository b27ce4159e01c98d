"""What happened to others, as histories of this world: see `Stage.play` for what must hold in each."""

import pytest

from tests.world.adversarial.history import (
    POOL,
    Breaks,
    ClockWrong,
    CutOff,
    Fails,
    Hangs,
    Happening,
    Loops,
    Masters,
    NodeDeleted,
    NoStock,
    Part,
    PoolDeleted,
    Released,
    Stage,
    Stops,
    Untagged,
    Worker,
    Workers,
    ZoneDown,
)
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.sources import Lie, Source
from tests.world.machines import ZONES
from wdrip.models.reconcile.step_kind import StepKind

INCIDENTS: dict[str, tuple[int, int, tuple[Happening, ...]]] = {
    "the-only-master-hangs": (1, 1, (Hangs(60, 0),)),
    "no-way-to-the-masters-for-30-minutes": (
        3,
        2,
        (Fails(60, Source.API, Lie.SILENT, 1, 1800), Fails(0, Source.ASSISTANT, Lie.SILENT, 1, 1800)),
    ),
    "all-tags-are-gone-for-four-minutes": (3, 6, (Untagged(60, 1, 240),)),
    "ecs-shows-no-machine-for-four-minutes": (
        3,
        6,
        (Fails(60, Source.TAGS, Lie.LOSES, 1, 240), Fails(0, Source.IDS, Lie.LOSES, 1, 240)),
    ),
    "the-oldest-master-is-cut-off": (3, 1, (CutOff(60, 0, 1800),)),
    "the-oldest-of-three-hangs": (3, 1, (Hangs(60, 0),)),
    "the-three-oldest-of-seven-hang": (7, 0, (Hangs(60, 0), Hangs(0, 1), Hangs(0, 2))),
    "the-api-server-refuses-wdrip": (3, 1, (Fails(60, Source.API, Lie.LOSES, 1, 7200),)),
    "a-masters-clock-is-six-minutes-behind": (
        3,
        3,
        (ClockWrong(60, 0, -360), Breaks(60, 4, StepKind.REBOOT)),
    ),
    "the-stack-is-unknown-while-a-master-dies": (
        3,
        1,
        (Fails(60, Source.STACK, Lie.SILENT, 1, 7200), Breaks(60, 1, StepKind.DELETE_MACHINE), Masters(0, 5)),
    ),
    "the-stack-is-broken-while-a-master-dies": (
        3,
        1,
        (Fails(60, Source.STACK, Lie.LOSES, 1, 7200), Breaks(60, 1, StepKind.DELETE_MACHINE), Masters(0, 5)),
    ),
    "no-bucket-for-ten-minutes-while-a-master-is-released": (
        3,
        1,
        (Fails(60, Source.BUCKET, Lie.SILENT, 1, 600), Released(10, 1)),
    ),
    "no-bucket-for-an-hour-while-machines-need-others": (
        3,
        4,
        (
            Fails(60, Source.BUCKET, Lie.SILENT, 1, 3600),
            Breaks(0, 2, StepKind.DELETE_MACHINE),
            Breaks(0, 4, StepKind.DELETE_MACHINE),
            Breaks(600, 5, StepKind.REBOOT),
            Workers(900, 2),
        ),
    ),
    "a-worker-is-well-again-when-the-next-remedy-begins-late": (
        3,
        3,
        (ZoneDown(0, 1, 520), Worker(480, Mishap.LATE)),
    ),
    "a-worker-is-well-again-when-its-deletion-begins-late": (
        3,
        3,
        (ZoneDown(0, 1, 1150), Worker(1110, Mishap.LATE)),
    ),
    "the-only-master-hangs-without-tags-and-for-a-moment-no-source-lists-it": (
        1,
        0,
        (Hangs(5, 0), Untagged(0, 1, 800), Fails(400, Source.IDS, Lie.LOSES, 1, 30)),
    ),
    "a-worker-is-released-when-its-pool-is-to-lose-one": (
        3,
        2,
        (Masters(400, 1), Released(400, 1), Workers(0, 1)),
    ),
    "ecs-still-lists-a-removed-worker-while-the-only-master-hangs": (
        1,
        2,
        (Workers(60, 1), Fails(210, Source.TAGS, Lie.LAGS, 1, 250), Hangs(60, 0)),
    ),
    "a-master-reboots-in-a-loop": (3, 1, (Loops(60, 0, 40),)),
    "the-only-master-reboots-in-a-loop": (1, 1, (Loops(60, 0, 40),)),
    "a-master-reboots-in-a-loop-while-another-loses-its-kubelet": (
        3,
        0,
        (Loops(60, 0, 40), Breaks(30, 1, StepKind.REBOOT, Part.KUBELET)),
    ),
    "a-master-reboots-in-a-loop-while-two-of-three-are-to-go": (3, 0, (Loops(60, 1, 40), Masters(200, 1))),
    "an-api-server-with-old-data-while-a-master-hangs": (
        3,
        0,
        (Hangs(0, 0), Fails(0, Source.API, Lie.LAGS, 1, 800)),
    ),
    "an-api-server-with-old-data-while-a-worker-joins": (
        3,
        3,
        (Workers(60, 4), Fails(5, Source.API, Lie.LAGS, 1, 2500)),
    ),
    "an-api-server-with-old-data-while-a-growing-pool-is-deleted": (
        1,
        1,
        (Workers(400, 2), Fails(60, Source.API, Lie.LAGS, 3, 2500), PoolDeleted(60)),
    ),
    "the-only-master-is-stopped-and-its-type-is-sold-out": (1, 3, (NoStock(60, 1500), Stops(0, 0))),
    "stopped-workers-that-the-cloud-cannot-start": (
        1,
        5,
        (NoStock(60, 3600), *(Stops(0, number) for number in range(1, 6))),
    ),
}


@pytest.mark.parametrize("incident", INCIDENTS)
def test_known_incident_does_no_harm_and_the_cluster_converges(incident: str) -> None:
    masters, workers, events = INCIDENTS[incident]
    Stage(masters, workers).play(events)


@pytest.mark.parametrize("workers", [6, 9])
def test_a_zone_that_is_down_for_an_hour_keeps_its_workers_and_its_master_moves(workers: int) -> None:
    stage = Stage(3, workers)
    before = {worker.id for worker in stage.cluster.workers(POOL)}
    stage.play((ZoneDown(60, 0, 3600),))
    assert {worker.id for worker in stage.cluster.workers(POOL)} == before
    assert ZONES[0] not in {master.zone for master in stage.cluster.masters()}


def test_a_dead_member_is_removed_while_the_bucket_with_the_secrets_is_down() -> None:
    stage = Stage(3, 1)
    voters: list[int] = []
    stage.later(3000, lambda: voters.append(stage.cluster.voting()))
    stage.play((Fails(60, Source.BUCKET, Lie.SILENT, 1, 3600), Released(10, 1)))
    assert voters == [2]
    assert not any(StepKind.RESTART_SERVICES.value in item for item in stage.loop.judge.log)


@pytest.mark.parametrize("second", [StepKind.REBOOT, StepKind.DELETE_MACHINE])
@pytest.mark.long
def test_two_masters_without_a_kubelet_are_kept_until_a_user_deletes_a_node(second: StepKind) -> None:
    stage = Stage(3, 0)
    before = {master.id for master in stage.cluster.masters()}
    stage.later(3 * 3600, lambda: None)
    stage.happen(
        (Breaks(0, 0, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET), Breaks(0, 1, second, Part.KUBELET))
    )
    assert {master.id for master in stage.cluster.masters()} == before
    assert "kubectl delete node" in stage.loop.decision.reason
    stage.play(())


@pytest.mark.parametrize("deleted", [0, 1])
def test_deleting_a_node_replaces_its_master_while_another_master_is_restarted(deleted: int) -> None:
    stage = Stage(3, 0)
    master = stage.cluster.masters()[deleted]
    faults = (Breaks(0, which, StepKind.DELETE_MACHINE, Part.KUBELET) for which in (0, 1))
    stage.play((*faults, NodeDeleted(1200, deleted)))
    assert master.id not in stage.cluster.hosts
    assert not any("lost their Nodes" in line for line in stage.loop.judge.log)


def test_masters_that_lose_their_nodes_at_once_register_them_again() -> None:
    stage = Stage(3, 0)
    before = set(stage.cluster.hosts)
    stage.play((NodeDeleted(60, 0), NodeDeleted(0, 1)))
    assert set(stage.cluster.hosts) == before


def test_a_master_that_a_resumed_launch_buys_in_vain_is_removed_again() -> None:
    stage = Stage(1, 0)
    stage.play([Loops(0, 0, 6), Worker(0, Mishap.REPEATED), Worker(0, Mishap.LATE)])
    assert any("LaunchMaster" in line for line in stage.loop.judge.log)
    assert len(stage.cluster.masters()) == 1


def test_an_outage_does_not_cost_the_replacement_of_a_master_whose_node_was_deleted() -> None:
    stage = Stage(1, 0)
    stage.play([NodeDeleted(400, 0), Loops(400, 0, 5), Loops(400, 0, 5)])
    assert [line for line in stage.loop.judge.log if "scaling down" in line] == []


@pytest.mark.parametrize(("masters", "which"), [(1, 0), (3, 0), (1, 1)], ids=["only", "master", "worker"])
def test_a_started_machine_is_not_replaced_while_ecs_still_lists_it_as_stopped(masters, which) -> None:
    stage = Stage(masters, 1)
    before = set(stage.cluster.hosts)
    stage.play([Stops(0, which), Fails(0, Source.TAGS, Lie.LAGS, 1, 800), NoStock(60, 250)])
    assert any("NoStock" in line for line in stage.loop.judge.log)
    assert set(stage.cluster.hosts) == before


def test_a_single_master_that_wdrip_cannot_reach_is_rebooted_but_keeps_its_data() -> None:
    stage = Stage(1, 1)
    stage.play([Fails(0, source, Lie.SILENT, 1, 800) for source in (Source.API, Source.ASSISTANT)])
    steps = {line.split()[1] for line in stage.loop.judge.log if not line.startswith(" ")}
    assert steps == {"RestartServices", "Reboot"}


@pytest.mark.parametrize("seconds", [-7200, 7200])
def test_a_started_worker_with_a_wrong_clock_is_not_replaced_while_ecs_lists_it_as_stopped(seconds) -> None:
    stage = Stage(1, 1)
    before = set(stage.cluster.hosts)
    lags = Fails(0, Source.TAGS, Lie.LAGS, 1, 800)
    stage.play([ClockWrong(0, 1, seconds), Stops(0, 1), lags, NoStock(60, 250)])
    assert set(stage.cluster.hosts) == before
