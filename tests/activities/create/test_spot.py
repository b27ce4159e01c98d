"""Spot instances and subscriptions, through the real SDK against a local cloud without machines."""

import asyncio
from dataclasses import replace
from uuid import uuid4

import pytest
from temporalio.testing import ActivityEnvironment

from activities.machine.launch import read_outputs
from activities.machine.lookup import cluster_tags, find_machine
from activities.tasks import ReclaimTask
from activities.watch import reclaims
from starters.client.leftovers import describe_subscriptions
from tests.localcloud.ecs.cloud import IMAGE, TYPE, ZONE
from tests.localcloud.running import wait_until
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import OutOfStockError
from wdrip.models.api.node_pool import SpotOptions


def launch(local, record, spot: SpotOptions | None) -> str:
    outputs = read_outputs(local.clients, record)
    return EcsClient(local.provider).run_instance(
        name="worker",
        image_id=IMAGE,
        type_id=TYPE,
        zone_id=ZONE,
        vswitch_id=outputs.vswitch_ids[ZONE],
        security_group_id=outputs.security_group_id,
        disk_type="cloud_essd",
        disk_gigabytes=40,
        role_name="",
        tags={**cluster_tags(record), names.TAG_ROLE: names.ROLE_WORKER, names.TAG_NODE_POOL: "batch"},
        client_token=uuid4().hex,
        spot=spot,
    )


def test_price_limit_below_the_market_counts_as_sold_out(local, create) -> None:
    record = create()
    with pytest.raises(OutOfStockError, match=r"raise spec\.infra\.spot\.priceLimit"):
        launch(local, record, SpotOptions(price_limit=0.001))
    ids = [launch(local, record, spot) for spot in (SpotOptions(price_limit=2), None)]
    assert [EcsClient(local.provider).instance(one).spot for one in ids] == [True, False]


def test_one_poll_gives_each_cluster_of_an_account_its_own_notices(local, create, monkeypatch) -> None:
    first, ecs, polls = create(), EcsClient(local.provider), []
    records = [first, first.model_copy(update={"uid": uuid4().hex, "provider": "other"})]
    providers = {
        first.provider: local.provider,
        "other": replace(local.provider, key="other", bucket="other"),
    }
    monkeypatch.setattr(local.clients, "provider", providers.__getitem__)
    *ids, _without_notice = [launch(local, record, SpotOptions()) for record in (*records, first)]
    for instance_id in ids:
        local.admin.request("POST", f"/machines/{instance_id}/reclaim", {})
    poll, watch = EcsClient.reclaimed_instances, reclaims.ReclaimWatch(local.clients)
    monkeypatch.setattr(EcsClient, "reclaimed_instances", lambda client: polls.append(1) or poll(client))
    monkeypatch.setattr(reclaims, "POLL_SECONDS", 3600)

    async def watch_all() -> list[dict[str, str]]:
        tasks = [ReclaimTask(cluster=record.key, machines={}) for record in records]
        return await asyncio.gather(
            *(ActivityEnvironment().run(watch.await_reclaims, task) for task in tasks)
        )

    assert (asyncio.run(watch_all()), len(polls)) == ([{one: "batch"} for one in ids], 1)
    local.admin.request("POST", f"/machines/{ids[0]}/reclaim", {"seconds": 0})
    assert wait_until(lambda: ecs.instance(ids[0]) is None)


def test_subscription_is_named_for_a_delete_and_blocks_nothing_once_it_has_expired(local, create) -> None:
    record, ecs = create(), EcsClient(local.provider)
    instance_id = launch(local, record, None)
    local.admin.request("PUT", f"/machines/{instance_id}/lock", {"reason": "financial"})
    for days, lock in ((30, "financial"), (-1, "")):
        local.admin.request("PUT", f"/machines/{instance_id}/subscription", {"days": days})
        machine = find_machine(ecs, record, instance_id)
        assert (bool(machine.subscribed_until), machine.lock) == (days > 0, lock)
        assert (instance_id in describe_subscriptions(local.provider, record)) == (days > 0)
