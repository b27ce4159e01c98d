"""Admission rules from which a recovered cluster cannot free itself, and the commands that free it."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.addon import ADMISSION_BLOCKS, AddonHealth
from wdrip.models.observation.refusal import Refusal, RefuserKind


class BlockedKind(Enum):
    """What was refused in a dry run."""

    POD = "pod"
    NODE = "Node"
    CSI_NODE = "CSINode"
    """A kubelet is not Ready before it has written one."""


@dataclass(frozen=True)
class Webhook:
    """One webhook of a configuration."""

    name: str
    kind: str
    """Of the configuration, as kubectl takes it."""
    configuration: str
    fails_closed: bool
    namespace: str = ""
    """Of its Service; empty when it is called by a URL."""
    service: str = ""


@dataclass(frozen=True)
class RefusedDryRun:
    """A dry run that was refused."""

    blocked: BlockedKind
    refusal: Refusal
    namespace: str = ""
    """Of a pod."""


def list_webhooks(kind: str, configurations: Iterable[Mapping[str, Any]]) -> list[Webhook]:
    """The webhooks in configurations (JSON) of that kind."""
    found = []
    for configuration in configurations:
        for webhook in configuration.get("webhooks") or ():
            service = webhook.get("clientConfig", {}).get("service") or {}
            closed = webhook.get("failurePolicy") != "Ignore"
            where = service.get("namespace", ""), service.get("name", "")
            found.append(Webhook(webhook["name"], kind, configuration["metadata"]["name"], closed, *where))
    return found


def find_worst_blockage(
    webhooks: Sequence[Webhook], findings: Iterable[RefusedDryRun], essential: Collection[str]
) -> AddonHealth | None:
    """The worst finding with its remedy; None when the cluster can help itself.

    essential: namespaces of the pods that every Node needs.
    """
    by_name = {webhook.name: webhook for webhook in webhooks if webhook.fails_closed}
    by_name = {webhook.name: webhook for webhook in webhooks} | by_name
    refused = [(finding, by_name.get(finding.refusal.name)) for finding in findings]
    waits_for = {
        finding.namespace: webhook.namespace
        for finding, webhook in refused
        if webhook and finding.blocked is BlockedKind.POD and finding.refusal.unreachable
    }
    described = [_describe(finding, webhook, waits_for, essential) for finding, webhook in refused]
    worst = min(filter(None, described), default=None)
    return worst and AddonHealth(ok=False, reason=ADMISSION_BLOCKS, message=worst[1])


def _waits_for_itself(namespace: str, waits_for: Mapping[str, str]) -> bool:
    """waits_for: by namespace, the namespace of the webhook that is down and blocks its pods."""
    reached = namespace
    for _ in waits_for:
        reached = waits_for.get(reached, "")
        if reached == namespace:
            return True
    return False


def _describe(
    finding: RefusedDryRun, webhook: Webhook | None, waits_for: Mapping[str, str], essential: Collection[str]
) -> tuple[int, str] | None:
    """Its rank and its message. A rule may deny the made-up pod or CSINode and admit real ones."""
    refusal = finding.refusal
    if webhook is None or refusal.kind is not RefuserKind.WEBHOOK:
        policy = refusal.kind in (RefuserKind.VALIDATING_POLICY, RefuserKind.MUTATING_POLICY)
        if finding.blocked is BlockedKind.NODE and policy:
            return 1, f"{refusal.refuser} blocks every new Node; {refusal.remedy}"
        return None
    if not refusal.unreachable:
        command = f"kubectl delete {webhook.kind} {webhook.configuration}"
        message = f'webhook "{webhook.name}" denies every new Node; to free it: {command}'
        return (1, message) if finding.blocked is BlockedKind.NODE else None
    if finding.blocked is not BlockedKind.POD:
        rank, what = 1, "every new Node"
    elif finding.namespace == webhook.namespace:
        rank, what = 0, "its own pods"
    elif _waits_for_itself(finding.namespace, waits_for):
        rank, what = 0, f"the pods of {finding.namespace}, which it waits for"
    elif finding.namespace in essential:
        rank, what = 2, f"the pods of {finding.namespace}"
    else:
        return None
    patch = json.dumps(
        {"webhooks": [{"name": webhook.name, "failurePolicy": "Ignore"}]}, separators=(",", ":")
    )
    problem = f'webhook "{webhook.name}" is down and blocks {what}; to free it'
    message = f"{problem}: kubectl patch {webhook.kind} {webhook.configuration} -p '{patch}'"
    if len(f"{ADMISSION_BLOCKS}: {message}") > MAX_TEXT_LENGTH:
        # A command that has lost its middle frees nothing.
        message = f"{problem}, set failurePolicy: Ignore: kubectl edit {webhook.kind} {webhook.configuration}"
    return rank, message
