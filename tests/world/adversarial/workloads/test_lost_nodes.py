"""Random histories in which most Nodes of a group disappear at once, as after a restore of etcd.

No user has consented to anything, so wdrip deletes no local volume. With its advice, the group comes back.
"""

from dataclasses import dataclass
from random import Random

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.history import POOL, Event
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.neighbours.history import RECOVERY_TIME, ListFails
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.reports import MINUTE
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import SEEDS
from tests.world.adversarial.workloads.history import WorkloadStage
from wdrip.models.reconcile.step_kind import StepKind

HISTORIES = 2
"""Of one seed."""

_REMEDIES = (StepKind.RESTART_SERVICES, StepKind.DELETE_MACHINE, StepKind.DELETE_MACHINE)


@dataclass(frozen=True)
class History:
    pool: str
    """Empty for the masters. The group has three machines."""
    volumes: int
    events: tuple[Event, ...]

    def play(self) -> None:
        workload = Workload("db", self.pool, self.volumes, storage=Storage.LOCAL)
        with WorkloadStage(*((1, 3) if self.pool else (3, 0)), workloads=(workload,)) as stage:
            stage.happen(self.events)
            stage.send_neighbours_away()
            for _ in range(12):
                stage.run(15 * MINUTE)
                if len(stage.sound(self.pool)) == 3:
                    stage.require_pods(RECOVERY_TIME)
                    return
                stage._follow_advice()
            stage.judge._fail(f"the group has not come back: {stage.loop.decision!r}")


def draw_history(random: Random) -> History:
    pick, pool = random.choice, random.choice(["", POOL])
    group = range(1, 4) if pool else range(3)
    lost = random.sample(group, pick([2, 2, 3]))
    events = []
    if pick([False, True]):
        # A restart has repaired this machine, or is about to.
        events.append(happens.Breaks(0, pick(lost), StepKind.RESTART_SERVICES, happens.Part.KUBELET))
    after = pick([200, 600]) if events else 0
    first = happens.Breaks(after, lost[0], pick(_REMEDIES), happens.Part.KUBELET)
    events.append(pick([first, first, happens.Stops(after, lost[0])]))
    events += [happens.Breaks(0, which, pick(_REMEDIES), happens.Part.KUBELET) for which in lost[1:]]
    events += [happens.NodeDeleted(0, which) for which in lost]
    for _ in range(random.randint(1, 2)):
        after, which = pick([60, 400, 1500, 4000]), pick(group)
        faults = [
            happens.Breaks(after, which, pick(_REMEDIES), happens.Part.KUBELET),
            happens.Stops(after, which),
            happens.Worker(after, pick(list(Mishap))),
            ListFails(after, pick(["nodes", "pods", "persistentvolumes"])),
        ]
        events.append(pick(faults))
    return History(pool, random.randint(1, 3), tuple(events))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_no_data_is_deleted_and_the_group_comes_back(number: int) -> None:
    random = Random(number)
    for history in [draw_history(random) for _ in range(HISTORIES)]:
        try:
            history.play()
        except RuleBroken as error:
            pytest.fail(f"{history}\n{error}", pytrace=False)
