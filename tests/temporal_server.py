"""A Temporal server for tests: the dev server of the environment, as `wdrip up` starts it."""

import os
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from pathlib import Path
from unittest.mock import patch

from temporalio.common import SearchAttributeKey
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.testing import WorkflowEnvironment

from starters.local.stack import TEMPORAL_ENVIRONMENT
from tests.abandoned import if_killed
from wdrip import names


def find_temporal_binary() -> str:
    """Return the path of the `temporal` binary that was installed with the test dependencies."""
    found = shutil.which("temporal", path=str(Path(sys.executable).parent)) or shutil.which("temporal")
    assert found, "`temporal` is not installed: run `make setup`"
    return found


@asynccontextmanager
async def temporal_server(
    *dynamic_config: str, database: Path | None = None
) -> AsyncIterator[WorkflowEnvironment]:
    """Run a server with wdrip's search attributes. `dynamic_config`: further `key=value` settings.

    database: the SQLite file of the server, which is created if it is missing; None for one in memory.
    """
    settings = (
        # One shard handles 20 tasks a second by default: every activity would wait 50 ms.
        "history.transferProcessorMaxPollRPS=2000",
        "history.timerProcessorMaxPollRPS=2000",
        "history.visibilityProcessorMaxPollRPS=2000",
        # Each queue has four partitions by default: every worker has four queues, and every test its own.
        "matching.numTaskqueueReadPartitions=1",
        "matching.numTaskqueueWritePartitions=1",
        # By default no timer fires within a second of being created, so every retry would take that long.
        'history.timerProcessorMaxTimeShift="20ms"',
        # A new run of a workflow waits until the previous one is a second old.
        'history.workflowIdReuseMinimalInterval="0s"',
        *dynamic_config,
    )
    arguments = [part for setting in settings for part in ("--dynamic-config-value", setting)]
    # Worker versions are workflows of the server. TEMPORAL_DEBUG lifts their limit of 1 s for a task.
    with patch.dict(os.environ, TEMPORAL_ENVIRONMENT | {"TEMPORAL_DEBUG": "1"}):
        environment = await WorkflowEnvironment.start_local(
            dev_server_existing_path=find_temporal_binary(),
            dev_server_database_filename=str(database) if database else None,
            dev_server_extra_args=arguments,
            dev_server_log_level="error",
            # Far more than it needs alone: other tests may run beside.
            dev_server_startup_timeout=timedelta(minutes=1),
            data_converter=pydantic_data_converter,
            search_attributes=[SearchAttributeKey.for_keyword(name) for name in names.SEARCH_ATTRIBUTES],
        )
    async with environment:
        port = environment.client.service_client.config.target_host.rpartition(":")[2]
        # Process 1 is the parent of orphans.
        removal = f"pkill --parent 1 --full 'temporal server start-dev --port {port} ' || true"
        with if_killed("sh", "-c", removal):
            yield environment
