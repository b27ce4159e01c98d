"""Finds admission rules that deadlock a recovered cluster, and the commands that unblock it."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from wdrip.models.api.conditions import Reason
from wdrip.models.base.refusal import Refusal, RefuserKind
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.addon import AddonHealth


class BlockedKind(Enum):
    """The kind of object that was rejected in a dry run."""

    POD = "pod"
    NODE = "Node"
    CSI_NODE = "CSINode"
    """A kubelet is not Ready until it has written its CSINode."""


@dataclass(frozen=True)
class Webhook:
    """One webhook of a configuration."""

    name: str
    kind: str
    """The configuration's kind, as an argument for kubectl."""
    configuration: str
    fails_closed: bool
    namespace: str = ""
    """The namespace of its Service; empty if it is called by URL."""
    service: str = ""


@dataclass(frozen=True)
class RefusedDryRun:
    """A dry-run request that admission rejected."""

    blocked: BlockedKind
    refusal: Refusal
    namespace: str = ""
    """Set for a pod."""


@dataclass(frozen=True, order=True)
class Deadlock:
    """An admission rule that deadlocks the cluster."""

    rank: int
    """0 is the worst."""
    problem: str
    remedy: str

    @property
    def message(self) -> str:
        return f"{self.problem}; {self.remedy}"

    @property
    def health(self) -> AddonHealth:
        return AddonHealth(ok=False, reason=Reason.ADMISSION_BLOCKS, message=self.message)


def list_webhooks(kind: str, configurations: Iterable[Mapping[str, Any]]) -> list[Webhook]:
    """List the webhooks in configurations (JSON) of one kind."""
    webhooks = []
    for configuration in configurations:
        for webhook in configuration.get("webhooks") or ():
            service = webhook.get("clientConfig", {}).get("service") or {}
            fails_closed = webhook.get("failurePolicy") != "Ignore"
            service_key = service.get("namespace", ""), service.get("name", "")
            webhooks.append(
                Webhook(webhook["name"], kind, configuration["metadata"]["name"], fails_closed, *service_key)
            )
    return webhooks


def find_worst_deadlock(
    webhooks: Sequence[Webhook], dry_runs: Iterable[RefusedDryRun], essential: Collection[str]
) -> Deadlock | None:
    """Return the most serious blocker with its fix; None if the cluster can unblock itself.

    essential: namespaces of the pods that every Node needs.
    """
    by_name = {webhook.name: webhook for webhook in webhooks}
    # Several configurations can use one name. Prefer the webhook that blocks requests while it is down.
    by_name |= {webhook.name: webhook for webhook in webhooks if webhook.fails_closed}
    refused = [(dry_run, by_name.get(dry_run.refusal.name)) for dry_run in dry_runs]
    waits_for = {
        dry_run.namespace: webhook.namespace
        for dry_run, webhook in refused
        if webhook and dry_run.blocked is BlockedKind.POD and dry_run.refusal.unreachable
    }
    described = [
        _find_deadlock(dry_run, webhook, webhooks, waits_for, essential) for dry_run, webhook in refused
    ]
    return min(filter(None, described), default=None)


def _is_in_cycle(namespace: str, waits_for: Mapping[str, str]) -> bool:
    """True if a chain of blocking webhooks leads from the namespace back to itself.

    waits_for: maps each namespace to the namespace of the webhook that blocks its pods.
    """
    reached = namespace
    # A cycle cannot have more links than there are entries.
    for _ in waits_for:
        reached = waits_for.get(reached, "")
        if reached == namespace:
            return True
    return False


def _find_deadlock(
    dry_run: RefusedDryRun,
    webhook: Webhook | None,
    webhooks: Sequence[Webhook],
    waits_for: Mapping[str, str],
    essential: Collection[str],
) -> Deadlock | None:
    """Return the deadlock that a rejected dry run reveals, ranked from 0 (worst) to 2; None without one.

    A denied pod or CSINode proves nothing: a rule may deny the dry run's object and admit real ones.
    """
    refusal = dry_run.refusal
    if webhook is None or refusal.kind is not RefuserKind.WEBHOOK:
        is_policy = refusal.kind in (RefuserKind.VALIDATING_POLICY, RefuserKind.MUTATING_POLICY)
        if dry_run.blocked is BlockedKind.NODE and is_policy:
            return Deadlock(1, f"{refusal.refuser} blocks every new Node", refusal.remedy)
        return None
    if not refusal.unreachable:
        if dry_run.blocked is not BlockedKind.NODE:
            return None
        return Deadlock(
            1, f'webhook "{webhook.name}" denies every new Node', _suggest_admitting(webhook, webhooks)
        )
    return _find_outage_deadlock(dry_run, webhook, waits_for, essential)


def _find_outage_deadlock(
    dry_run: RefusedDryRun, webhook: Webhook, waits_for: Mapping[str, str], essential: Collection[str]
) -> Deadlock | None:
    """Return the deadlock that an unreachable webhook causes, if any. Rank 0 is the worst.

    waits_for: maps each namespace to the namespace of the webhook that blocks its pods.
    essential: namespaces of the pods that every Node needs.
    """
    if dry_run.blocked is not BlockedKind.POD:
        rank, what = 1, "every new Node"
    elif dry_run.namespace == webhook.namespace:
        rank, what = 0, "its own pods"
    elif _is_in_cycle(dry_run.namespace, waits_for):
        rank, what = 0, f"the pods of {dry_run.namespace}, which it waits for"
    elif dry_run.namespace in essential:
        rank, what = 2, f"the pods of {dry_run.namespace}"
    else:
        return None
    problem = f'webhook "{webhook.name}" is down and blocks {what}'
    return Deadlock(rank, problem, _suggest_failing_open(webhook, problem))


def _suggest_admitting(webhook: Webhook, webhooks: Sequence[Webhook]) -> str:
    """Return how to stop a webhook from denying Nodes, without deleting any other webhook."""
    # A denial names only the webhook, so any configuration with that name may be the cause.
    suspects = sorted({(one.kind, one.configuration) for one in webhooks if one.name == webhook.name})
    if sum((one.kind, one.configuration) in suspects for one in webhooks) == 1:
        return f"to unblock it, delete the webhook: kubectl delete {webhook.kind} {webhook.configuration}"
    objects = " ".join(f"{kind}/{name}" for kind, name in suspects)
    return f"to unblock it, exclude Nodes from its rules: kubectl edit {objects}"


def _suggest_failing_open(webhook: Webhook, problem: str) -> str:
    """Return how to set `failurePolicy: Ignore`, briefly if `problem` leaves little room in the message."""
    patch = json.dumps(
        {"webhooks": [{"name": webhook.name, "failurePolicy": "Ignore"}]}, separators=(",", ":")
    )
    # The command comes last, so that it can be copied to the end of the line.
    advice = "the fix admits requests unchecked; to unblock it"
    remedy = f"{advice}: kubectl patch {webhook.kind} {webhook.configuration} -p '{patch}'"
    if len(f"{Reason.ADMISSION_BLOCKS}: {problem}; {remedy}") > MAX_TEXT_LENGTH:
        # A truncated command would be useless.
        command = f"kubectl edit {webhook.kind} {webhook.configuration}"
        remedy = f"{advice}, set failurePolicy: Ignore: {command}"
    return remedy
