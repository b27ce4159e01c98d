"""The workflow responds to a spot instance's notice during any step, but not during a pause or a delete."""

from tests.workflows.recovery.helpers import prepare, start
from tests.world.machines import Host
from tests.world.stage import Stage
from tests.world.world import Fault

RESPONSE = {"drain_reclaimed", "replace_reclaimed"}


async def start_with_spot(stage: Stage) -> list[Host]:
    state = prepare(stage, masters=1, workers=2)
    hosts = stage.world.cluster.workers("blue")
    for host in hosts:
        host.spot = True
    await start(stage, state)
    await stage.until_idle()
    return hosts


async def until_responses(stage: Stage, count: int) -> None:
    await stage.until_seen(
        "a response", lambda: all(stage.world.calls.count(name) == count for name in RESPONSE)
    )


async def test_notice_waits_neither_for_a_step_nor_for_an_earlier_notice(stage: Stage) -> None:
    first, second = await start_with_spot(stage)
    for name in ("launch_master", "drain_reclaimed"):
        stage.world.fail(name, Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_called("launch_master")
    for count, host in enumerate((first, second), 1):
        host.has_notice = True
        await until_responses(stage, count)

    before = len(await stage.operations())
    stage.world.lift_faults("drain_reclaimed")
    done = (await stage.until_operations(before + 2))[before:]
    assert {(one.what, one.subject) for one in done} == {("reclaim", first.id), ("reclaim", second.id)}


async def test_pause_stops_the_response_until_resume_and_delete_ends_it(stage: Stage) -> None:
    first, _ = await start_with_spot(stage)
    stage.world.fail("drain_reclaimed", Fault.HANGS)
    first.has_notice = True
    await until_responses(stage, 1)

    await stage.pause()
    await stage.until_idle()
    await stage.resume()
    await until_responses(stage, 2)

    stage.world.fail("delete_machines", Fault.HANGS)
    await stage.delete()
    await stage.until_called("delete_machines")
    pending = (await stage.handle.describe()).raw_description.pending_activities
    assert RESPONSE.isdisjoint(one.activity_type.name for one in pending)
