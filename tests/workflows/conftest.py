"""Real workflows on a real Temporal server, acting on the simulated world."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import pytest_asyncio
from temporalio.service import RPCError

from starters.client import updates
from tests.temporal_server import temporal_server
from tests.world.fast import connect
from tests.world.stage import Stage


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def temporal_address() -> AsyncIterator[str]:
    """One server for the whole process; every test uses its own names and task queue."""
    async with temporal_server() as server:
        yield server.client.service_client.config.target_host


@pytest.fixture
async def stage(temporal_address: str) -> AsyncIterator[Stage]:
    """An empty world, a worker, and an unused cluster name."""
    async with _run_worker(temporal_address) as stage:
        yield stage


@pytest.fixture
async def short_runs(request: pytest.FixtureRequest) -> AsyncIterator[Stage]:
    """The same on a server that suggests continuing as new after 20 events, or the fixture's parameter."""
    events = getattr(request, "param", 20)
    async with (
        temporal_server(f"limit.historyCount.suggestContinueAsNew={events}") as server,
        _run_worker(server.client.service_client.config.target_host) as stage,
    ):
        _resend_aborted_updates(stage)
        yield stage


def _resend_aborted_updates(stage: Stage) -> None:
    """Resend an update that collides with a continue-as-new, as the `wdrip` command does."""
    service = stage.client.service_client
    call = service._rpc_call

    async def resend(*arguments, **options):
        for _ in range(updates._MAX_ABORTS):
            try:
                return await call(*arguments, **options)
            except RPCError as error:
                # An update-with-start has the cause in its details.
                if updates._ABORTED not in f"{error.message} {error.raw_grpc_status}":
                    raise
        return await call(*arguments, **options)

    service._rpc_call = resend


@asynccontextmanager
async def _run_worker(address: str) -> AsyncIterator[Stage]:
    stage = Stage(await connect(address))
    async with stage.worker():
        try:
            yield stage
        finally:
            stage.world.lift_faults()
