"""An update of the stack counts only if it has had its effect, and it changes nothing else."""

import dataclasses
from unittest.mock import AsyncMock

import pytest

from activities.create.api_access import AllowListChange, ApiAccess
from activities.machine.launch import read_outputs
from activities.support.load_balancer import update_backends, update_stack
from localcloud.ros.types.access_control import AccessControl
from localcloud.ros.types.base import ResourceResult
from localcloud.ros.types.listener import Listener
from tests.activities.create.on_local_cloud import (
    balancer,
    delete,
    start_master,
    with_policy,
)
from tests.localcloud.ecs.cloud import ZONE
from tests.localcloud.running import wait_until
from tests.policies import previous_policy
from tests.world.networks import config_with
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.errors import PermanentError
from wdrip.infrastructure.template import stack_parameters, stack_template

OFFICE = "203.0.113.0/24"


def set_backends(local, run, record, ids, attempt_id="a") -> None:
    run(update_backends, local.clients.ros(record.provider), record, ids, attempt_id)


def restrict(local, run, record) -> None:
    run(
        ApiAccess(local.clients).set_allow_list,
        AllowListChange(record=record, sources=[OFFICE]).changed_record,
    )


def test_an_update_that_ros_does_not_support_is_a_failure(local, run, create) -> None:
    record = create()
    master, ros = start_master(local, run, record), local.clients.ros(record.provider)
    ros.delete_stack(record.stack_id)
    assert wait_until(lambda: ros.stack(record.stack_id).status == "DELETE_FAILED")
    with pytest.raises(PermanentError, match=r"NotSupported .* cannot be updated"):
        restrict(local, run, record)
    with pytest.raises(PermanentError, match=r"NotSupported .* cannot be updated"):
        set_backends(local, run, record, [master])


def test_an_accepted_update_without_effect_is_a_failure(local, run, create) -> None:
    record = create()
    master = start_master(local, run, record)
    set_backends(local, run, record, [master], "first")
    set_backends(local, run, record, [], "second")
    # ROS answers a repeated client token with success, and does nothing.
    with pytest.raises(PermanentError, match="MasterInstanceIds is still ''"):
        set_backends(local, run, record, [master], "first")


def test_a_new_zone_leaves_the_masters_behind_the_load_balancer(local, run, create) -> None:
    record = create()
    set_backends(local, run, record, [start_master(local, run, record)])
    (server,) = balancer(local, record).servers
    template = stack_template(config_with(record.name, iaas={"zones": ["cn-hangzhou-j"]}), first_zones=[ZONE])
    run(update_stack, local.clients.ros(record.provider), record, template, {}, "zone")
    assert balancer(local, record).servers == (server,)
    assert "cn-hangzhou-j" in read_outputs(local.clients, record).vswitch_ids


@pytest.fixture
def _editable_listener(monkeypatch) -> None:
    """Let ROS change a listener's list in place, as the real one may."""
    for name in ("AclIds", "AclType"):
        monkeypatch.setitem(
            Listener.properties, name, dataclasses.replace(Listener.properties[name], updatable=True)
        )


@pytest.mark.usefixtures("_editable_listener")
def test_a_listener_that_can_change_in_place_needs_one_update(local, run, create) -> None:
    record, before = create(), len(local.admin.calls("ros", "UpdateStack"))
    restrict(local, run, record)
    assert OFFICE in balancer(local, record).listeners[0].allowed
    assert len(local.admin.calls("ros", "UpdateStack")) == before + 1


@pytest.mark.usefixtures("_editable_listener")
def test_an_allow_list_that_the_listener_did_not_get_is_a_failure(local, run, create, monkeypatch) -> None:
    monkeypatch.setattr(Listener, "update", AsyncMock(return_value=None))
    with pytest.raises(PermanentError, match=r"port 6443 of lb-\w+ admits every address; check"):
        restrict(local, run, create())


def test_a_removed_source_that_is_still_admitted_is_a_failure(local, run, create, monkeypatch) -> None:
    async def ignore(_self, step, _changed) -> ResourceResult:
        return ResourceResult(step.physical_id, step.attributes)

    def store(record) -> None:
        content = record.model_dump_json(by_alias=True).encode()
        local.clients.bucket(record.provider).put(names.cluster_key(record.name), content)

    record = create(apiEndpoint={"allowedSources": [OFFICE, "198.51.100.7"]})
    monkeypatch.setattr(AccessControl, "update", ignore)
    store(record)
    with pytest.raises(PermanentError, match=r"admits .*198\.51\.100\.7/32"):
        restrict(local, run, record)
    # An entry that the cluster's list did not have was added in the console, and may stay.
    store(AllowListChange(record=record, sources=[OFFICE]).changed_record)
    restrict(local, run, record)


def test_an_allow_list_never_replaces_the_load_balancer(local, run, create) -> None:
    record = create(iaas={"zones": ["cn-hangzhou-j"]})
    before = balancer(local, record)
    record.config = config_with(record.name, iaas={"zoneid": "cn-hangzhou-j", "zones": [ZONE]})
    with pytest.raises(PermanentError, match="without replacement"):
        restrict(local, run, record)
    assert balancer(local, record) == before


def test_a_failure_names_only_the_reasons_of_its_own_update(local, run, create) -> None:
    record = create()
    for code in ("Earlier", "Later"):
        local.admin.add_fault(
            "ros.resource", "ALIYUN::SLB::BackendServerAttachment", "error", code=code, count=1
        )
        with pytest.raises(PermanentError, match=code) as failed:
            set_backends(local, run, record, ["i-1"], code)
    assert "Earlier" not in str(failed.value)


def test_outputs_are_awaited_while_an_update_hides_them(local, run, create, monkeypatch) -> None:
    record = create()
    ros, before = local.clients.ros(record.provider), read_outputs(local.clients, record)
    local.admin.add_fault("ros.resource", "ALIYUN::SLB::BackendServerAttachment", "hang", count=1)
    ros.update_parameters(
        record.stack_id, stack_template(record.config), stack_parameters(record.name, ["i-1"]), "hangs"
    )
    assert ros.stack(record.stack_id).outputs == {}

    def end_update(_seconds) -> None:
        request = ros._models.CancelStackOperationRequest(
            region_id=record.region, stack_id=record.stack_id, cancel_type="Quick"
        )
        ros._ros.cancel_stack_operation(request)
        assert wait_until(lambda: not ros.stack(record.stack_id).in_progress)

    monkeypatch.setattr("activities.support.waiting.pause", end_update)
    assert run(read_outputs, local.clients, record) == before
    local.admin.clear_faults()


def test_a_name_that_tags_may_not_begin_with_gets_a_working_stack(local, run, create) -> None:
    record = create("aliyun-")
    set_backends(local, run, record, [start_master(local, run, record)])
    assert len(balancer(local, record).servers) == 1
    assert {"Key": names.TAG_CLUSTER, "Value": f"cluster_{record.name}"} in local.store.get(
        "vpc", record.vpc_id
    )["Tags"]
    delete(local, run, record)


@pytest.mark.parametrize("policy", ["current", "previous"])
def test_updates_and_the_delete_work_under_a_policy_that_satisfies_ros(
    policy, local, run, create, monkeypatch
) -> None:
    record, bucket = create(), local.provider.bucket
    if policy == "previous":
        monkeypatch.setattr("localcloud.ros.permissions.PUBLISHED_ACTIONS", {})
    user = with_policy(local, previous_policy(bucket) if policy == "previous" else least_policy([bucket]))
    set_backends(user, run, record, [start_master(user, run, record)])
    restrict(user, run, record)
    assert OFFICE in balancer(local, record).listeners[0].allowed
    delete(user, run, record)
