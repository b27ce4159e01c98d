"""A Temporal server whose database is backed up, and later put back, while the simulated world goes on."""

import sqlite3
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from shutil import copyfile
from uuid import uuid4

from tests.temporal_server import temporal_server
from tests.world.fast import connect
from tests.world.stage import Stage


@dataclass
class Database:
    """Runs the server and the worker of a stage."""

    folder: Path
    stage: Stage = field(default_factory=lambda: Stage(None))
    _server: AsyncExitStack = field(default_factory=AsyncExitStack)
    _worker: AsyncExitStack = field(default_factory=AsyncExitStack)
    _file: Path | None = None

    async def back_up(self) -> None:
        """Copy the database of the running server. The worker stops meanwhile, so an activity that hangs is
        due for its next attempt in the copy, and no test has to wait for its heartbeat timeout."""
        await self._worker.aclose()
        with closing(sqlite3.connect(self._file)) as source, closing(sqlite3.connect(self._backup)) as target:
            source.backup(target)
        await self._start_worker()

    async def restore(self) -> None:
        """Replace the server with one that starts from the copy. The world then lists only later calls."""
        await self.stop()
        world = self.stage.world
        world.lift_faults()
        world.calls.clear()
        world.looks.clear()
        await self.start()

    async def start(self) -> None:
        self._file = self.folder / f"{uuid4().hex}.db"
        if self._backup.exists():
            copyfile(self._backup, self._file)
        server = await self._server.enter_async_context(temporal_server(database=self._file))
        self.stage.client = await connect(server.client.service_client.config.target_host)
        await self._start_worker()

    async def stop(self) -> None:
        await self._worker.aclose()
        await self._server.aclose()

    @property
    def _backup(self) -> Path:
        return self.folder / "backup.db"

    async def _start_worker(self) -> None:
        await self._worker.enter_async_context(self.stage.worker(grace=timedelta()))


@asynccontextmanager
async def restorable_database(folder: Path) -> AsyncIterator[Database]:
    database = Database(folder)
    try:
        await database.start()
        yield database
    finally:
        database.stage.world.lift_faults()
        await database.stop()
