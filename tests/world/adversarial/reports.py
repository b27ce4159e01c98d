"""Running a scenario, and reading what its users were told about stalls."""

from datetime import timedelta

from starters.client.health import build_status
from starters.status import _exit_code
from tests.world.adversarial.history import POOL, Stage
from wdrip.planning.events.messages import compose, describe_event

MINUTE = timedelta(minutes=1)


def sell_out(stage: Stage, size: int = 3) -> Stage:
    stage.cluster.in_stock = False
    stage.cluster.apply_pool(POOL, size)
    return stage


def run(stage: Stage, minutes: int) -> None:
    end = stage.cluster.now() + minutes * MINUTE
    while stage.cluster.now() < end:
        stage.loop.turn(patience=60)


def exit_code(stage: Stage) -> int:
    return _exit_code([build_status(stage.loop.read_facts(), None, "test", stage.cluster.now())])


def notifications(stage: Stage) -> list[str]:
    events = (event for event in stage.loop.stalls.events if event.reason == "Stalled")
    return [compose([describe_event("k8s", event, "en", "")], "en").text for event in events]
