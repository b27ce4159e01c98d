"""Work on the nodes of a graph: each after its dependencies, as many at once as allowed."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping

from localcloud.ros.engine.control import Control
from localcloud.ros.engine.failure import Failure, StepFailedError

Perform = Callable[[str], Awaitable[None]]


async def run_graph(
    graph: Mapping[str, frozenset[str]], perform: Perform, control: Control, limit: int = 0
) -> Failure | None:
    """Run every node. Return the first failure, or None if all succeed.

    After the first failure, or when `control` stops, nothing new is started and running work is awaited.
    `limit`: how many run at once; 0: no limit. Cancelling this coroutine aborts everything.
    """
    run = _Run(graph, perform, limit)
    stopping = asyncio.create_task(control.stopping.wait())
    try:
        while True:
            if run.failure is None and not control.stopping.is_set():
                run.start_ready()
            if not run.running:
                break
            watched = {*run.running} if stopping.done() else {*run.running, stopping}
            await asyncio.wait(watched, return_when=asyncio.FIRST_COMPLETED)
            run.collect()
    finally:
        left = [stopping, *run.running]
        for task in left:
            task.cancel()
        await asyncio.gather(*left, return_exceptions=True)
    if run.failure is None and run.waiting:
        return Failure(control.reason)
    return run.failure


class _Run:
    def __init__(self, graph: Mapping[str, frozenset[str]], perform: Perform, limit: int) -> None:
        self.waiting = dict(graph)
        self.running: dict[asyncio.Task[None], str] = {}
        self.failure: Failure | None = None
        self._done: set[str] = set()
        self._perform = perform
        self._limit = limit

    def start_ready(self) -> None:
        for name in list(self._ready()):
            if self._limit and len(self.running) >= self._limit:
                return
            del self.waiting[name]
            self.running[asyncio.create_task(self._run_node(name))] = name

    def collect(self) -> None:
        for task in [started for started in self.running if started.done()]:
            name = self.running.pop(task)
            try:
                task.result()
            except StepFailedError as error:
                self.failure = self.failure or error.failure
            else:
                self._done.add(name)

    def _ready(self) -> Iterator[str]:
        return (name for name, waits_for in self.waiting.items() if waits_for <= self._done)

    async def _run_node(self, name: str) -> None:
        await self._perform(name)
