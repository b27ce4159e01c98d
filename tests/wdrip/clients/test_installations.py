"""An installation is known by the id of its Temporal namespace, or else by its address."""

import asyncio
from datetime import UTC, datetime

import pytest

from tests.temporal_server import temporal_server
from tests.wdrip.clients.temporal_config import config
from wdrip.clients.temporal.connection import (
    connect_service,
    installation,
    is_this_installation,
    namespace_id,
)
from wdrip.errors import InvalidInput
from wdrip.models.cluster.owner import Installation, Owner
from wdrip.planning.ownership import choose_epoch, require_installation

ADDRESS = "default at 127.0.0.1:7233 on host-1"


def owned_by(where):
    return Owner.of(where, epoch=1, run="run-1", since=datetime.now(UTC))


@pytest.mark.parametrize(
    ("owner_id", "asking", "same", "adopts"),
    [
        ("a", Installation("default at temporal.test:7233", "a"), True, True),
        ("a", Installation("default at temporal.test:7233", "b"), False, False),
        ("a", Installation(ADDRESS, "b"), False, True),
        ("a", Installation(ADDRESS), True, True),
        ("", Installation("default at localhost:7233 on host-1", "a"), True, True),
        ("", Installation("default at localhost:7233 on host-2", "a"), False, False),
    ],
    ids=[
        "another spelling",
        "another server",
        "a new database at the address",
        "the id may not be read",
        "owner of 0.3.0, another spelling",
        "owner of 0.3.0, another host",
    ],
)
def test_who_may_back_up_and_who_may_adopt(owner_id, asking, same, adopts):
    owner = Owner.model_validate_json(owned_by(Installation(ADDRESS, owner_id)).model_dump_json())

    def allowed(check):
        try:
            check()
        except InvalidInput:
            return False
        return True

    assert allowed(lambda: require_installation("c1", owner, asking)) is same
    assert (
        allowed(lambda: choose_epoch("c1", 1, owner, run="2", installation=asking, take_over=False)) is adopts
    )


async def test_temporal_gives_one_id_however_its_address_is_spelled(tmp_path):
    async with temporal_server() as environment:
        address = environment.client.service_client.config.target_host
        spelled = config(tmp_path, TEMPORAL_ADDRESS=address.replace("127.0.0.1", "localhost"))
        own = await namespace_id(environment.client)
        assert own
        assert await namespace_id(await connect_service(spelled)) == own
        elsewhere = f"not {installation(spelled)}"
        assert await asyncio.to_thread(is_this_installation, spelled, owned_by(Installation(elsewhere, own)))
        assert not await asyncio.to_thread(
            is_this_installation, spelled, owned_by(Installation(elsewhere, "b"))
        )
