"""A Temporal server that the tests of one file share."""

from collections.abc import AsyncIterator

import pytest_asyncio
from temporalio.client import Client

from tests.temporal_server import temporal_server


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client() -> AsyncIterator[Client]:
    async with temporal_server() as server:
        yield server.client
