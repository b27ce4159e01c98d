"""The interface of a long operation: a change to a cluster that takes many steps and excludes all others."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import ClassVar, Generic, TypeVar

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.models.cluster.record import Phase
from workflows.cluster.managed import ManagedCluster
from workflows.common.progress import StepInfo

Request = TypeVar("Request")
Response = TypeVar("Response")


class LongOperation(ABC, Generic[Request, Response]):
    """An update calls `validate` and `accept`. Once `is_queued` is true, the loop of `Cluster` calls `run`
    after the running step. The cluster is not reconciled until `run` returns."""

    name: ClassVar[str]
    """Shown as `Progress.operation`."""
    phase: ClassVar[Phase]
    """The phase that `begin` sets."""
    interruptible: ClassVar[bool] = True
    """True if a delete cancels `run`."""
    runs_after_takeover: ClassVar[bool] = False
    """True if a queued request still runs when another workflow has taken the cluster over."""

    def __init__(self, cluster: ManagedCluster) -> None:
        self.cluster = cluster
        self.state = cluster.state
        self.tracker = cluster.tracker

    @abstractmethod
    def validate(self, request: Request) -> None:
        """Raise `invalid_request(...)` to reject the request. Must not change any state."""

    @abstractmethod
    async def accept(self, request: Request) -> Response:
        """Record the request in `ClusterState`, and return the update's result."""

    @property
    @abstractmethod
    def is_queued(self) -> bool:
        """True if an accepted request is waiting for `run`."""

    @abstractmethod
    async def run(self) -> str | None:
        """Run the queued request. To end the workflow, return its result; otherwise dequeue the request."""

    @abstractmethod
    def plan_progress(self) -> Sequence[StepInfo]:
        """Return the steps that `wdrip watch` and the Web UI list as pending when the operation begins."""

    def begin(self) -> None:
        """Replace the cluster's progress with this operation's name, phase and steps."""
        self.state.begin(self.name, self.phase)
        self.tracker.end_wait()
        self.tracker.set_steps(self.plan_progress())
