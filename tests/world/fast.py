"""Temporal clients whose workers do not wait in wall time. Only for the simulated world.

No deadline is shortened, so a busy host makes a test slower and does not fail it.
"""

import asyncio
from dataclasses import dataclass
from datetime import timedelta

from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.plugin import SimplePlugin
from temporalio.worker import (
    ActivityInboundInterceptor,
    Interceptor,
    PollerBehaviorSimpleMaximum,
    WorkflowRunner,
)

SPEED = 10
"""How many times faster than in production pauses pass."""

_LONGEST_PAUSE = timedelta(minutes=1)
"""Longer timers keep their duration: an idle cluster stays idle."""
_HEARTBEAT = timedelta(seconds=0.3)
"""An activity learns of its cancellation from the reply to a heartbeat."""


async def connect(address: str) -> Client:
    """Return a client whose workers run the timers between passes, and retries, `SPEED` times faster."""
    return await Client.connect(address, data_converter=pydantic_data_converter, plugins=[_FastWorkers()])


class _FastWorkers(SimplePlugin):
    def __init__(self) -> None:
        super().__init__("fast workers", interceptors=[_FrequentHeartbeats()])

    def configure_worker(self, config):
        config = super().configure_worker(config)
        config["workflow_runner"] = _FastRunner(config["workflow_runner"])
        config["max_heartbeat_throttle_interval"] = _HEARTBEAT
        config["activity_task_poller_behavior"] = PollerBehaviorSimpleMaximum(1)
        config["workflow_task_poller_behavior"] = PollerBehaviorSimpleMaximum(2)
        if not config["deployment_config"]:
            # The default is a hash of the bytecode of every loaded module.
            config["build_id"] = "tests"
        return config


@dataclass
class _FastRunner(WorkflowRunner):
    runner: WorkflowRunner

    def prepare_workflow(self, defn) -> None:
        self.runner.prepare_workflow(defn)

    def set_worker_level_failure_exception_types(self, types) -> None:
        self.runner.set_worker_level_failure_exception_types(types)

    def create_instance(self, det):
        instance = self.runner.create_instance(det)
        activate = instance.activate
        instance.activate = lambda activation: _shorten_pauses(activate(activation))
        return instance


def _shorten_pauses(completion):
    """Shorten the pauses in a workflow task's commands. Timers without a summary are deadlines."""
    for command in completion.successful.commands:
        if command.HasField("start_timer") and command.user_metadata.HasField("summary"):
            _shorten(command.start_timer.start_to_fire_timeout)
        elif command.HasField("schedule_activity") and command.schedule_activity.HasField("retry_policy"):
            _shorten(command.schedule_activity.retry_policy.initial_interval)
    return completion


def _shorten(duration) -> None:
    if duration.ToTimedelta() <= _LONGEST_PAUSE:
        duration.FromTimedelta(duration.ToTimedelta() / SPEED)


class _FrequentHeartbeats(Interceptor):
    def intercept_activity(self, next):  # noqa: A002
        return _Heartbeating(next)


class _Heartbeating(ActivityInboundInterceptor):
    def init(self, outbound) -> None:
        self._outbound = outbound
        super().init(outbound)

    async def execute_activity(self, input):  # noqa: A002
        if asyncio.iscoroutinefunction(input.fn):
            # The watch: no workflow waits for its cancellation.
            return await super().execute_activity(input)
        heartbeats = asyncio.create_task(self._send_heartbeats())
        try:
            return await super().execute_activity(input)
        finally:
            heartbeats.cancel()

    async def _send_heartbeats(self) -> None:
        while True:
            await asyncio.sleep(_HEARTBEAT.total_seconds())
            # Not `activity.heartbeat`: for an activity in a thread, it would block the event loop.
            self._outbound.heartbeat()
