"""Steps of the tests that use the fixtures `local` and `create`."""

from types import SimpleNamespace
from uuid import uuid4

import yaml

from activities.create.first_master import Machines
from activities.delete.teardown import CloudResources
from activities.machine.launch import read_outputs
from activities.support.clients import ConfiguredClients
from activities.tasks import MachineTask
from tests.localcloud.ecs.cloud import IMAGE, TYPE, ZONE
from tests.localcloud.running import wait_until
from wdrip.clients.ecs import EcsClient
from wdrip.models.cluster.record import ClusterRecord

NEW_TYPE = "ecs.g8i.large"


def start_master(local, run, record: ClusterRecord) -> str:
    task = MachineTask(record=record, outputs=read_outputs(local.clients, record))
    return run(Machines(local.clients).start_first_master, task)


def start_untagged(local, record: ClusterRecord, type_id: str = TYPE) -> str:
    outputs = read_outputs(local.clients, record)
    return EcsClient(local.provider).run_instance(
        name="untagged",
        image_id=IMAGE,
        type_id=type_id,
        zone_id=ZONE,
        vswitch_id=outputs.vswitch_ids[ZONE],
        security_group_id=outputs.security_group_id,
        disk_type="cloud_essd",
        disk_gigabytes=40,
        role_name="",
        tags={},
        client_token=uuid4().hex,
    )


def delete(local, run, record: ClusterRecord) -> None:
    # ECS does not delete a machine before its first start, and nothing retries the activity here.
    assert wait_until(lambda: all(machine["StartTime"] for machine in local.store.list("instance")))
    cloud = CloudResources(local.clients)
    for step in (cloud.delete_machines, cloud.delete_stack, cloud.confirm_gone):
        run(step, record)


def balancer(local, record: ClusterRecord):
    return local.fabric.balancers[
        local.clients.ros(record.provider).stack(record.stack_id).outputs["LoadBalancerId"]
    ]


def with_policy(local, policy: dict) -> SimpleNamespace:
    """Return `local` with the clients of a RAM user who has this policy."""
    key, document = local.admin.add_user("sre", policy), yaml.safe_load((local.home / "config").read_text())
    value = document["providers"][0]["provider"]["value"]
    value.update(accessKeyId=key["AccessKeyId"], accessKeySecret=key["AccessKeySecret"])
    path = local.home / uuid4().hex
    path.touch(0o600)
    path.write_text(yaml.safe_dump(document))
    return SimpleNamespace(**vars(local) | {"clients": ConfiguredClients({"WDRIP_CONFIG": str(path)})})
