"""What ECS says of a machine's events, locks, heartbeat and image is understood, through the real SDK."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from pydantic import SecretStr

from activities.machine.lookup import await_status, find_machine, responds_after_boot, start_when_possible
from activities.observation.cluster import read_system_events
from activities.pools.steps import choose_image
from tests.localcloud.ecs.cloud import running_ecs
from wdrip.clients.ecs import EcsClient
from wdrip.errors import PermanentError
from wdrip.models.config.config_file import Endpoints
from wdrip.models.reconcile.memory import Memory


@pytest.fixture
def local(tmp_path, cloud):
    """The local cloud, a client for it, and a running machine."""
    with running_ecs(tmp_path / "cloud") as ecs:
        access = ecs.cloud.access
        provider = replace(
            cloud.provider("alibaba.test"),
            access_key_id=access.access_key_id,
            access_key_secret=SecretStr(access.access_key_secret),
            endpoints=Endpoints(ecs=access.endpoints["ecs"]),
        )
        yield ecs.cloud.admin, EcsClient(provider), ecs.running()


def test_open_events_and_locks_are_read_and_outlast_a_failed_request(local, record):
    admin, ecs, instance_id = local
    admin.request(
        "PUT", f"/machines/{instance_id}/event", {"type": "SystemMaintenance.Redeploy", "seconds": 7200}
    )
    admin.request("PUT", f"/machines/{instance_id}/lock", {"reason": "Recycling"})
    machine, now = find_machine(ecs, record, instance_id), datetime.now(UTC)
    assert machine.lock == "recycling"

    found = read_system_events(ecs, [machine], Memory(), now)
    (event,) = found.events
    assert (event.instance_id, event.type, event.status) == (
        instance_id,
        "SystemMaintenance.Redeploy",
        "Scheduled",
    )
    assert abs(event.not_before - now - timedelta(hours=2)) < timedelta(minutes=5)
    memory, later = Memory(system_events=found), now + timedelta(minutes=5)
    assert read_system_events(ecs, [machine], memory, now) is None

    admin.add_fault("ecs", "DescribeInstanceHistoryEvents", "error", status=403, code="Forbidden.RAM")
    failed = read_system_events(ecs, [machine], memory, later)
    assert failed.events == found.events
    assert "Forbidden.RAM" in failed.error
    admin.request("PUT", f"/machines/{instance_id}/event", {"status": "Canceled"})
    assert read_system_events(ecs, [machine], memory, later).events == ()


def test_the_assistant_of_before_a_reboot_does_not_count_as_responding(local, run):
    admin, ecs, instance_id = local
    admin.request("PUT", f"/machines/{instance_id}/heartbeat", {"time": "2026-01-01T00:00:00Z"})
    assert ecs.assistant_ready(instance_id)
    assert not run(responds_after_boot, ecs, instance_id, 0)
    heartbeat = ecs.assistant_heartbeat

    def reports_again(instance_id):
        before = heartbeat(instance_id)
        admin.request("PUT", f"/machines/{instance_id}/heartbeat", {})
        return before

    ecs.assistant_heartbeat = reports_again
    assert run(responds_after_boot, ecs, instance_id, 0)


def test_a_start_waits_until_ecs_has_finished_with_the_disk(local, run):
    admin, ecs, instance_id = local
    ecs.stop_instance(instance_id, force=True)
    run(await_status, ecs, instance_id, "Stopped")
    admin.add_fault("ecs", "StartInstance", "error", status=403, code="IncorrectInstanceStatus")
    admin.add_fault("ecs", "StartInstance", "lost_reply", count=2)
    run(start_when_possible, ecs, instance_id)
    assert [call["code"] for call in admin.calls("ecs", "StartInstance")] == ["IncorrectInstanceStatus", ""]


def test_a_pool_stays_on_the_image_of_its_family_that_its_machines_have(local):
    ecs, family = local[1], "acs:alibaba_cloud_linux_3_2104_lts_x64"
    older, other = "aliyun_3_x64_20G_alibase_20250629.vhd", "centos_7_9_x64_20G_alibase_20210623.vhd"
    assert choose_image(ecs, family, {other}) == "aliyun_3_x64_20G_alibase_20260513.vhd"
    assert choose_image(ecs, family, {older, other}) == older
    with pytest.raises(PermanentError, match="no image of the family acs:none"):
        choose_image(ecs, "acs:none", set())
