"""What activities get and return enters a workflow's history: it does not grow with the cluster."""

from collections.abc import Mapping
from typing import Any, get_type_hints

import pytest

from activities.reconcile.tasks import StepWatchTask
from tests.world.activities import SimulatedActivities
from tests.world.history_size import SIZES, Size, pass_bytes
from tests.world.stage import Stage
from tests.world.world import Fault, World
from wdrip.models.cluster.record import ClusterRecord

OF_A_CREATE_OR_DELETE = {
    *("claim_name", "issue_secrets", "create_stack", "await_stack", "start_first_master", "await_machine"),
    *("set_backends", "prepare_identity", "install_package", "hand_over_secrets", "start_first_etcd"),
    *(
        "init_control_plane",
        "configure_pod_network",
        "await_node_ready",
        "await_addons",
        "create_default_objects",
    ),
    *("apply_addons", "apply_manifests", "note_proxy_mode"),
    *("probe_private_endpoint", "check_api_access", "set_allow_list"),
    *("collect_diagnostics", "save_record", "unschedule_backups", "remove_backups", "delete_machines"),
    *("delete_stack", "remove_secrets", "confirm_gone", "remove_record"),
    # A delete reads the local data first. A release names its machines in the same way.
    *("read_local_data", "release_machines"),
}
"""During a create the workflow knows more than the index; a delete must work without the index."""


def inputs() -> Mapping[str, Any]:
    """What each activity gets."""
    found = {}
    for item in SimulatedActivities(World()).all_of():
        found[item.__name__] = next(kind for name, kind in get_type_hints(item).items() if name != "return")
    return found


def test_only_a_create_or_delete_gives_activities_the_record() -> None:
    given = {
        name
        for name, kind in inputs().items()
        if kind is ClusterRecord or "record" in getattr(kind, "model_fields", ())
    }
    assert given == OF_A_CREATE_OR_DELETE


@pytest.mark.parametrize("size", SIZES, ids=lambda size: size.title)
async def test_a_pass_adds_few_bytes_to_the_history(stage: Stage, size: Size) -> None:
    passes = await pass_bytes(stage, size)
    assert max(passes) <= size.most, passes
    assert ("restart_services" in stage.world.calls) == bool(size.ill)


@pytest.mark.parametrize(("stored", "given"), [(True, 10), (False, 30)])
async def test_a_long_step_repeats_all_attempts_only_when_the_bucket_lacks_them(
    stage: Stage, stored: bool, given: int
) -> None:
    await stage.start_running()
    world = stage.world
    if not stored:
        world.fail("write_memory", Fault.REFUSED)
    world.cluster.apply_pool("blue", 30)
    await stage.until_seen("grown", lambda: len(world.cluster.workers("blue")) == 30)
    world.fail("shrink_pool", Fault.HANGS)
    world.cluster.apply_pool("blue", 29)
    await stage.until_seen("watched", lambda: any(status.draining for status in world.statuses))

    events = (await stage.handle.fetch_history()).events
    scheduled = [event.activity_task_scheduled_event_attributes for event in events]
    *_, watch = (item for item in scheduled if item.activity_type.name == "watch_step")
    assert len(StepWatchTask.model_validate_json(watch.input.payloads[0].data).attempts) == given
    assert len(world.statuses[-1].memory.attempts) == 30
