"""Random histories with neighbours: whatever they hold up, all other work is done, and no machine is bought
in vain. Once they have left, the cluster ends as it was asked.

WDRIP_WORLD_SEEDS chooses the seeds, as for the other histories. One of these takes as long as ten of those,
too long for Hypothesis to shrink it: a failing one is only stripped of the events that it does not need.
"""

from random import Random

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.history import Event
from tests.world.adversarial.neighbours import history as neighbours
from tests.world.adversarial.neighbours.history import SharedStage, autoscaled
from tests.world.adversarial.neighbours.refusals import CILIUM, UNINITIALIZED, Failure, Refuser, Write
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import SEEDS
from wdrip.models.reconcile.step_kind import StepKind

HISTORIES = 6
"""Of one seed."""

DELAYS = (0, 5, 20, 60, 150, 400, 1500)
LISTS = ("events", "pods", "poddisruptionbudgets", "daemonsets", "leases", "nodes", "nodepools")
REMEDIATIONS = (
    StepKind.RESTART_SERVICES,
    StepKind.REBOOT,
    StepKind.REPLACE_SYSTEM_DISK,
    StepKind.DELETE_MACHINE,
)


def neighbour(random: Random) -> Event:
    pick, after = random.choice, random.choice(DELAYS)
    return pick(
        [
            *[neighbours.Refuses(after, pick(list(Write)), pick(list(Refuser)))] * 4,
            *[neighbours.ListFails(after, pick(LISTS), pick(list(Failure)))] * 2,
            neighbours.Finalizers(after),
            neighbours.Syncs(after, pick([180, 900])),
            neighbours.TaintStays(after, pick([UNINITIALIZED, CILIUM])),
        ]
    )


def work(random: Random) -> Event:
    pick, after, which = random.choice, random.choice(DELAYS), random.randrange(8)
    return pick(
        [
            happens.Hangs(after, which),
            happens.Breaks(after, which, pick(REMEDIATIONS), pick(list(happens.Part))),
            happens.Stops(after, which),
            happens.Released(after, which),
            happens.NodeDeleted(after, which),
            happens.Masters(after, pick([1, 3])),
            happens.PoolDeleted(after),
            neighbours.ControllersGone(after),
            neighbours.KubeadmConfigDamaged(after, deleted=pick([True, False])),
            *[happens.Workers(after, random.randrange(5))] * 2,
            *[neighbours.Jobs(after, random.randrange(5))] * 3,
        ]
    )


def history(random: Random) -> tuple[int, int, list[Event]]:
    """Masters, workers and events. In half of all histories the neighbours are there before the work."""
    events = [neighbour(random) for _ in range(random.randint(1, 3))]
    events += [work(random) for _ in range(random.randint(2, 5))]
    if random.random() < 0.5:
        random.shuffle(events)
    return random.choice([1, 3, 3]), random.choice([1, 3]), events


def broken_rule(masters: int, workers: int, events: list[Event]) -> str:
    with SharedStage(masters, workers, manifest=autoscaled(1, 1, most=4)) as stage:
        try:
            stage.play(events)
        except RuleBroken as error:
            return str(error)
    return ""


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_possible_work_is_done_and_only_helpful_machines_are_bought(number: int) -> None:
    random = Random(number)
    for masters, workers, events in [history(random) for _ in range(HISTORIES)]:
        if not (broken := broken_rule(masters, workers, events)):
            continue
        for index in reversed(range(len(events))):
            if still := broken_rule(masters, workers, events[:index] + events[index + 1 :]):
                broken = still
                del events[index]
        pytest.fail(f"{masters} masters, {workers} workers, {events}\n{broken}", pytrace=False)
