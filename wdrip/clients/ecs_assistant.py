"""Runs commands on machines through Cloud Assistant."""

import base64
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from wdrip.clients.alibaba import EcsSdk, parse_time, sdk_list
from wdrip.clients.errors import NotFoundError
from wdrip.errors import PermanentError

_UNFINISHED = frozenset({"Pending", "Scheduled", "Running", "Stopping"})
"""States of an invocation that has not ended (DescribeInvocationResults)."""

_UNDELIVERED = frozenset({"Pending", "Scheduled", "Invalid", "Aborted", "Cancelled"})
"""States of an invocation that has not started on the machine, or never will."""

_UNDELIVERED_CODES = frozenset(
    {
        "InstanceNotExists",
        "InstanceReleased",
        "InstanceNotRunning",
        "CommandNotApplicable",
        "ClientNotRunning",
        "ClientNotResponse",
        "ClientIsUpgrading",
        "ClientNeedUpgrade",
        "DeliveryTimeout",
    }
)
"""Error codes of an invocation that did not start on any machine."""


@dataclass(frozen=True)
class CommandResult:
    instance_id: str
    status: str
    """InvocationStatus, e.g. `Success`, `Failed`, `Timeout`, `Aborted`, `Running`."""
    exit_code: int | None
    """None while it runs, and when it never ran."""
    output: str
    """The last 24 KB of the output."""
    dropped: int
    """How many bytes of output were cut off."""
    error_code: str
    """Why it did not complete, e.g. `ClientNotResponse`; otherwise empty."""
    error_info: str

    @property
    def finished(self) -> bool:
        return self.status not in _UNFINISHED

    @property
    def started(self) -> bool:
        """True if the machine has started the command, which proves that the machine is alive."""
        return self.status not in _UNDELIVERED and self.error_code not in _UNDELIVERED_CODES


class AssistantClient(EcsSdk):
    """The Cloud Assistant calls of `EcsClient`."""

    def assistant_ready(self, instance_id: str) -> bool:
        """True if the machine's Cloud Assistant is connected, so that commands reach it."""
        # The API returns the text "true", not a boolean.
        return any(
            str(entry.cloud_assistant_status).lower() == "true"
            for entry in self._assistant_status(instance_id)
        )

    def assistant_heartbeat(self, instance_id: str) -> datetime | None:
        """Return when the machine's Cloud Assistant last reported, by the cloud's clock; None if unknown."""
        return next(
            (parse_time(entry.last_heartbeat_time) for entry in self._assistant_status(instance_id)), None
        )

    def _assistant_status(self, instance_id: str) -> list[Any]:
        request = self._models.DescribeCloudAssistantStatusRequest(
            region_id=self._region, instance_id=[instance_id]
        )
        action = f"read the Cloud Assistant status of {instance_id}"
        body = self._call(self._ecs.describe_cloud_assistant_status, request, action)
        statuses = sdk_list(body.instance_cloud_assistant_status_set, "instance_cloud_assistant_status")
        return [entry for entry in statuses if entry.instance_id == instance_id]

    def run_command(
        self, instance_id: str, content: str, *, name: str, timeout_seconds: int, client_token: str
    ) -> str:
        """Run a shell script as root on a machine; returns the id of the invocation, for `command_result`.

        `content` is at most 24 KB after base64. Cloud Assistant ends it after `timeout_seconds`. The same
        `client_token` returns the same invocation.
        """
        request = self._models.RunCommandRequest(
            region_id=self._region,
            type="RunShellScript",
            name=name,
            command_content=base64.b64encode(content.encode()).decode(),
            content_encoding="Base64",
            instance_id=[instance_id],
            timeout=timeout_seconds,
            client_token=client_token,
        )
        return str(self._call(self._ecs.run_command, request, f"run {name} on {instance_id}").invoke_id)

    def command_result(self, invocation_id: str, instance_id: str) -> CommandResult | None:
        """Return the state of an invocation on a machine; None if Cloud Assistant does not know it (yet)."""
        request = self._models.DescribeInvocationResultsRequest(
            region_id=self._region,
            invoke_id=invocation_id,
            instance_id=instance_id,
            content_encoding="Base64",
        )
        action = f"read the result of {invocation_id} on {instance_id}"
        try:
            body = self._call(self._ecs.describe_invocation_results, request, action)
        except NotFoundError:
            return None
        results = sdk_list(getattr(body.invocation, "invocation_results", None), "invocation_result")
        return next((_parse_result(entry) for entry in results if entry.instance_id == instance_id), None)


def _parse_result(entry: Any) -> CommandResult:
    # Before the end Cloud Assistant reports exit code 0 or nothing, depending on the agent's version.
    ran = entry.invocation_status in ("Success", "Failed")
    return CommandResult(
        instance_id=entry.instance_id,
        status=entry.invocation_status,
        exit_code=entry.exit_code if ran else None,
        output=_decode_output(entry.output or ""),
        dropped=entry.dropped or 0,
        error_code=entry.error_code or "",
        error_info=entry.error_info or "",
    )


def _decode_output(encoded: str) -> str:
    try:
        # The cut to 24 KB may fall inside a character.
        return base64.b64decode(encoded, validate=True).decode("utf-8", errors="replace")
    except ValueError:
        raise PermanentError("Cloud Assistant returned output that is not base64") from None
