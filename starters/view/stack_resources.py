"""The resources of a cluster's stack as rows of its progress."""

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from starters.runtime.logging import log
from starters.view.progress import Row
from wdrip.errors import WdripError

if TYPE_CHECKING:
    from wdrip.clients.ros import RosClient, Stack, StackResource
    from wdrip.models.config.provider import Provider

# ROS limits calls per minute and account, and users do not need faster updates.
_FRESH_SECONDS = 3.0


class StackResources:
    """Polls a ROS stack's resources, with a rate limit. Watching continues if the cloud does not answer."""

    def __init__(self, provider: "Provider") -> None:
        self._provider = provider
        self._client: RosClient | None = None
        self._rows: Sequence[Row] = ()
        self._fetched_at = 0.0
        self._warned = False

    def __call__(self, stack_id: str, at_the_end: bool) -> Sequence[Row]:
        """Return the stack and its resources; the last known ones when the cloud does not answer."""
        early = time.monotonic() - self._fetched_at < _FRESH_SECONDS
        if not stack_id or (early and not at_the_end):
            return self._rows
        try:
            self._rows = self._fetch(stack_id)
        except WdripError as error:
            if not self._warned:
                log(f"the stack's resources cannot be shown: {error}")
                self._warned = True
        self._fetched_at = time.monotonic()
        return self._rows

    def _fetch(self, stack_id: str) -> Sequence[Row]:
        if self._client is None:
            from wdrip.clients.ros import RosClient

            self._client = RosClient(self._provider)
        stack = self._client.stack(stack_id)
        return [
            *([_stack_row(stack)] if stack else []),
            *(_resource_row(resource) for resource in self._client.resources(stack_id)),
        ]


def _stack_row(stack: "Stack") -> Row:
    return Row("ALIYUN::ROS::Stack", stack.name, stack.status, _row_state(stack.status), detail=stack.reason)


def _resource_row(resource: "StackResource") -> Row:
    state = _row_state(resource.status)
    # ROS has the time of the create and of the last change, and not when an update or a delete began.
    created = resource.status.startswith("CREATE_")
    started = resource.updated if state == "running" else None
    return Row(
        kind=resource.type,
        name=resource.name,
        status=resource.status,
        state=state,
        started=resource.created if created else started,
        finished=resource.updated if state != "running" else None,
        detail=resource.reason,
    )


def _row_state(status: str) -> str:
    """Map `*_IN_PROGRESS` to running, `*_COMPLETE` to done, `*_FAILED` to failed, and `INIT_*` to pending."""
    if status.startswith("INIT_"):
        return "pending"
    if status.endswith("_FAILED"):
        return "failed"
    return "done" if status.endswith("_COMPLETE") else "running"
