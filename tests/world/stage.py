"""A stage for workflow tests: worker, world, and the calls that the `wdrip` command makes."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from uuid import uuid4

from temporalio.client import Client, WithStartWorkflowOperation, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.service import RPCError

from tests.world.access import SimulatedEntries
from tests.world.activities import SimulatedActivities
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.sandbox import sandbox
from tests.world.world import World
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.pause import PauseRequest, ResumeRequest
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.requests import Accepted, AdoptRequest, CreateRequest, DeleteRequest, ScaleRequest
from wdrip.models.cluster.settings import ConfigureRequest, Settings
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.recovery.plan import ApproveRequest, OfferResponse, RecoverRequest, SizesChoice
from worker import GRACE, running_workers
from workflows.cluster.state import ClusterState
from workflows.cluster.workflow import Cluster

ENOUGH_SECONDS = 90.0
"""Far more than anything in the simulated world takes, also on a busy host."""
POLL_SECONDS = 0.2
"""Pause between two queries. Each is a task for server and worker."""


@dataclass
class Stage:
    """One cluster's name, its world and its worker's task queue."""

    client: Client
    world: World = field(default_factory=World)
    name: str = field(default_factory=lambda: f"c-{uuid4().hex[:12]}")
    queue: str = ""
    """The workflows' task queue; empty: one of this cluster's own, named like it."""

    @property
    def handle(self) -> "WorkflowHandle[Cluster, str]":
        """The cluster's workflow."""
        return self.client.get_workflow_handle_for(Cluster.run, self.name)

    def worker(
        self, build: str = "", activities: SimulatedActivities | None = None, grace: timedelta = GRACE
    ) -> AbstractAsyncContextManager[None]:
        """The workers of one process, on the simulated world. build: the version of wdrip's deployment that
        they belong to, and their identity; empty: none. grace: how long activities may go on when it ends."""
        self.world.loop = asyncio.get_running_loop()
        simulated = activities or SimulatedActivities(self.world)
        return running_workers(
            self.client,
            simulated.all_of(),
            build,
            task_queue=self.queue or self.name,
            grace=grace,
            identity=build or None,
            workflow_runner=sandbox(),
            entries=SimulatedEntries(self.world),
        )

    def request(self, region: str = "cn-hangzhou", keep_on_failure: bool = False) -> CreateRequest:
        """Return a request for the example cluster, and put its token in transit."""
        reference = f"wdrip/transit/{self.name}.sealed"
        self.world.transit.add(reference)
        return CreateRequest(
            config=example_config(self.name, region),
            provider="alibaba.test",
            token_reference=reference,
            keep_on_failure=keep_on_failure,
        )

    def _start(self, state: ClusterState | None = None) -> "WithStartWorkflowOperation[Cluster, str]":
        return WithStartWorkflowOperation(
            Cluster.run,
            state or ClusterState(cluster=self.name),
            id=self.name,
            task_queue=self.queue or self.name,
            id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
        )

    async def create(self, request: CreateRequest | None = None) -> Accepted:
        """Ask for the create; returns when it is accepted."""
        accepted: Accepted = await self.client.execute_update_with_start_workflow(
            "create", request or self.request(), start_workflow_operation=self._start(), result_type=Accepted
        )
        return accepted

    async def start_running(
        self, masters: int = 1, workers: int = 0, config: ClusterConfig | None = None
    ) -> None:
        """Start the workflow of a cluster that exists already, and wait until it is idle.

        Much cheaper than `create`. The workers are in the pool `blue`.
        """
        config = config or example_config(self.name)
        state = add_running_cluster(self.world, config, masters=masters, workers=workers)
        await self.client.start_workflow(Cluster.run, state, id=self.name, task_queue=self.queue or self.name)
        await self.until_idle()

    async def ref(self, record: ClusterRecord | None = None) -> ClusterRef:
        """Return which cluster a request means: the record's, or the one that the workflow manages."""
        if record is not None:
            return record.ref()
        with suppress(RPCError):
            kept = await self.handle.query(Cluster.record)
            if kept is not None:
                return kept.ref()
        return ClusterRef(uid="of-no-cluster", provider="alibaba.test")

    async def delete(self, force: bool = False, record: ClusterRecord | None = None) -> Accepted:
        """Ask for the delete; returns when it is accepted."""
        state = ClusterState(cluster=self.name, record=record)
        accepted: Accepted = await self.client.execute_update_with_start_workflow(
            "delete",
            DeleteRequest(force=force, **dict(await self.ref(record))),
            start_workflow_operation=self._start(state),
            result_type=Accepted,
        )
        return accepted

    async def scale(self, target: int, record: ClusterRecord | None = None) -> Accepted:
        """Ask for so many masters; returns when it is accepted."""
        accepted: Accepted = await self.client.execute_update_with_start_workflow(
            "scale",
            ScaleRequest(target=target, requested_by="a test", **dict(await self.ref(record))),
            start_workflow_operation=self._start(ClusterState(cluster=self.name, record=record)),
            result_type=Accepted,
        )
        return accepted

    async def configure(self, settings: Settings) -> Accepted:
        """Change settings of the cluster; returns when it is accepted."""
        accepted: Accepted = await self.handle.execute_update(
            "configure", ConfigureRequest(settings=settings, **dict(await self.ref())), result_type=Accepted
        )
        return accepted

    async def pause(self, seconds: int = 7200, reason: str = "") -> Accepted:
        request = PauseRequest(
            seconds=seconds, reason=reason, requested_by="a test", **dict(await self.ref())
        )
        return await self.handle.execute_update(Cluster.pause, request)

    async def resume(self) -> Accepted:
        request = ResumeRequest(requested_by="a test", **dict(await self.ref()))
        return await self.handle.execute_update(Cluster.resume, request)

    async def adopt(self, take_over: bool = False) -> Accepted:
        """Request to manage the cluster again, from its index entry."""
        record = self.world.index[self.name]
        accepted: Accepted = await self.client.execute_update_with_start_workflow(
            "adopt",
            AdoptRequest(take_over=take_over, **dict(await self.ref(record))),
            start_workflow_operation=self._start(ClusterState(cluster=self.name, record=record)),
            result_type=Accepted,
        )
        return accepted

    async def recover(
        self,
        source: str = "",
        date: str | None = None,
        consented: bool = False,
        record: ClusterRecord | None = None,
        sizes: SizesChoice = SizesChoice.NOW,
    ) -> OfferResponse:
        """Request a recovery offer; with `consented`, also approve it."""
        offered: OfferResponse = await self.client.execute_update_with_start_workflow(
            "recover",
            RecoverRequest(
                source=source,
                date=date,
                sizes=sizes,
                consented=consented,
                requested_by="a test",
                **dict(await self.ref(record)),
            ),
            start_workflow_operation=self._start(ClusterState(cluster=self.name, record=record)),
            result_type=OfferResponse,
        )
        return offered

    async def approve(self, date: str) -> Accepted:
        """Approve the current recovery offer, if it is from the backup of that date."""
        offer = (await self.handle.query(Cluster.offer)).offer
        accepted: Accepted = await self.handle.execute_update(
            "approve",
            ApproveRequest(
                offered=offer.at if offer else None,
                restores=date,
                approved_by="a test",
                **dict(await self.ref()),
            ),
            result_type=Accepted,
        )
        return accepted

    async def operations(self) -> list[Operation]:
        """What was done, by the workflow's own word."""
        return (await self.handle.query(Cluster.full_operations)).operations

    async def until_operations(self, count: int) -> list[Operation]:
        """Wait until as many operations are on record: what the world shows is there before its record."""
        async with asyncio.timeout(ENOUGH_SECONDS):
            while len(done := await self.operations()) < count:
                await asyncio.sleep(POLL_SECONDS)
        return done

    async def until_seen(self, what: str, seen: Callable[[], bool], seconds: float = ENOUGH_SECONDS) -> None:
        """Wait until the world is like that."""
        try:
            async with asyncio.timeout(seconds):
                while not seen():
                    await asyncio.sleep(0.02)
        except TimeoutError:
            done = [
                f"{operation.what} {operation.subject}: {operation.detail}"
                for operation in await self.operations()
            ]
            raise AssertionError(f"never {what}: {await self.progress()}, after {done}") from None

    async def until_masters(self, count: int) -> None:
        """Wait until so many masters vote, each with a Node and behind the load balancer, and no other."""
        cluster = self.world.cluster

        def there() -> bool:
            ids = {master.id for master in cluster.masters()}
            return (
                len(ids) == cluster.voting() == len(cluster.members) == len(cluster.nodes) == count
                and set(cluster.backends) == ids
            )

        await self.until_seen(f"{count} masters", there)

    async def progress(self) -> Progress:
        """The workflow's own word."""
        return await self.handle.query(Cluster.full_progress)

    async def until(self, phase: Phase) -> Progress:
        """Wait until the workflow reports this phase of the cluster."""
        async with asyncio.timeout(ENOUGH_SECONDS):
            while (progress := await self.progress()).phase is not phase:
                await asyncio.sleep(POLL_SECONDS)
        return progress

    async def until_called(self, activity: str) -> None:
        """Wait until that activity has had its effect. An earlier call counts too."""
        await self.until_seen(f"called {activity}", lambda: self.world.await_call(activity, 0))

    async def until_idle(self, *running: str) -> None:
        """Wait until the workflow has dealt with all that has happened so far, and only waits for a change or
        a timer. running: the activities of a step that hangs."""
        quiet = self.world.quiet_watches
        quiet.clear()
        await self.until_seen("watched", lambda: bool(quiet or running))
        async with asyncio.timeout(ENOUGH_SECONDS):
            while True:
                found = await self.handle.describe()
                raw = found.raw_description
                names = {
                    (found.run_id, one.activity_id): one.activity_type.name for one in raw.pending_activities
                }
                busy = {name for key, name in names.items() if key not in quiet}
                if names and busy == {*running} and not raw.HasField("pending_workflow_task"):
                    return
                await asyncio.sleep(POLL_SECONDS / 4)

    async def result(self) -> str:
        """The workflow's end."""
        async with asyncio.timeout(ENOUGH_SECONDS):
            return await self.handle.result()
