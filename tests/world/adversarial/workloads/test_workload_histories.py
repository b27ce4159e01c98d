"""Random histories with workloads: no data is lost, no workload goes down, and possible work is done.

WDRIP_WORLD_SEEDS chooses the seeds, as for the other histories. A failing history is stripped of the events
and workloads that it does not need.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import Self

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.history import POOL, Event
from tests.world.adversarial.neighbours.history import ListFails
from tests.world.adversarial.neighbours.pods import Need, Storage, Workload
from tests.world.adversarial.neighbours.refusals import Failure
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import SEEDS
from tests.world.adversarial.workloads import history as users
from tests.world.adversarial.workloads.history import WorkloadStage
from wdrip.models.reconcile.step_kind import StepKind

HISTORIES = 8
"""Of one seed."""

DELAYS = (0, 5, 20, 60, 100, 150, 400, 1500, 3000)
STRATEGIES = ((1, 0), (1, 0), (2, 0), ("100%", 0), (0, 1), (0, 2), (0, "100%"), (1, 1))
LISTS = ("persistentvolumes", "persistentvolumeclaims", "pods", "poddisruptionbudgets", "services")
REMEDIATIONS = (StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE)


@dataclass(frozen=True)
class History:
    masters: int
    workers: int
    workloads: tuple[Workload, ...]
    events: tuple[Event, ...]

    def find_broken_rule(self) -> str:
        with WorkloadStage(self.masters, self.workers, workloads=self.workloads) as stage:
            try:
                stage.play(self.events)
            except RuleBroken as error:
                return str(error)
        return ""

    def shorten(self) -> Self:
        """Return a history that fails too, and from which nothing more can be left out."""
        return next((other.shorten() for other in self._list_shorter() if other.find_broken_rule()), self)

    def _list_shorter(self) -> Iterator[Self]:
        for name in ("events", "workloads"):
            items = getattr(self, name)
            for index in reversed(range(len(items))):
                yield replace(self, **{name: items[:index] + items[index + 1 :]})


def draw_workload(random: Random, name: str, workers: int) -> Workload:
    pick = random.choice
    workload = Workload(
        name,
        POOL,
        random.randint(1, 3),
        max_unavailable=pick([None, None, None, None, 1, 1, 0]),
        startup_seconds=pick([0, 20, 200]),
    )
    if name == "web":
        return replace(workload, replicas=pick([2, 3]), needs=pick([None, None, None, *Need]))
    if name == "large":
        return replace(workload, replicas=random.randint(1, workers), millicores=2500)
    return replace(workload, storage=pick(list(Storage)))


def draw_cause(random: Random, masters: int, workers: int) -> Event:
    """Return an event for which wdrip may want to remove a machine."""
    pick, after = random.choice, random.choice(DELAYS)
    which = random.randrange(masters + workers) if masters > 1 else 1 + random.randrange(workers)
    edit = users.EditsPool(after, *pick(STRATEGIES), cpu=pick([4, 4, 2]))
    return pick([edit, happens.Breaks(after, which, pick(REMEDIATIONS), happens.Part.KUBELET)])


def draw_event(random: Random, masters: int, workers: int) -> Event:
    pick, after, which = random.choice, random.choice(DELAYS), masters + random.randrange(workers)
    return pick(
        [
            *[draw_cause(random, masters, workers)] * 4,
            pick([happens.Hangs, happens.Stops, happens.Released])(after, which),
            *[happens.Workers(after, random.randrange(5))] * 2,
            happens.Masters(after, 1),
            pick([users.DeletesNode(after, which)] * 3 + [happens.PoolDeleted(after)]),
            *[users.Consents(after, which, pick([None, None, 100, 400]))] * 2,
            users.SetsDrain(after, "deleteLocalVolumes", True),
            users.SetsDrain(after, *pick([("onTimeout", "Delete"), ("ignoreBudgets", ["default/web"])])),
            pick([users.Repairs(after), users.Releases(after)]),
            users.ProbeFails(after, random.randrange(6), pick([60, 1500])),
            users.Deploys(after, draw_workload(random, "queue", workers)),
            users.Scales(after, pick(["web", "db"]), random.randrange(4)),
            users.SoldOut(after, random.randrange(3), pick([None, 400])),
            users.MisEdits(after, pick(list(users.Mistake))),
            *[ListFails(after, pick(LISTS), pick(list(Failure)))] * 2,
            *[users.WorkerDies(after, random.randint(1, 10))] * 2,
        ]
    )


def draw_history(random: Random) -> History:
    masters, workers = random.choice([1, 1, 1, 3]), random.choice([1, 2, 3, 3, 4])
    names = random.sample(["web", "db", "large"], random.choice([1, 2, 2, 3]))
    workloads = [draw_workload(random, name, workers) for name in names]
    if masters > 1:
        workloads.append(
            Workload("metrics", "", 2, storage=random.choice([Storage.LOCAL, Storage.HOST_PATH]))
        )
    events = [draw_event(random, masters, workers) for _ in range(random.randint(1, 4))]
    events.insert(random.randrange(2), draw_cause(random, masters, workers))
    return History(masters, workers, tuple(workloads), tuple(events))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_data_and_replicas_survive_and_possible_work_is_done(number: int) -> None:
    random = Random(number)
    for history in [draw_history(random) for _ in range(HISTORIES)]:
        if history.find_broken_rule():
            shortest = history.shorten()
            pytest.fail(f"{shortest}\n{shortest.find_broken_rule()}", pytrace=False)
