"""Machines that a user has converted to subscriptions. ECS does not delete them, so wdrip holds them."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ClusterObservation, MachineState, RetiredMachine
from wdrip.models.reconcile.problem import Problem

EXPIRY_NOTICE = timedelta(days=7)
"""How long before a subscription expires users are notified."""

REMEDY = "change its billing method to pay-as-you-go in the ECS console"


def why_subscription_holds(machine: MachineState | RetiredMachine) -> str:
    """Return why the machine cannot be deleted; empty unless it has a subscription."""
    if machine.subscribed_until is None:
        return ""
    return (
        f"{machine.instance_id} is held: ECS does not delete it before its subscription expires on "
        f"{machine.subscribed_until:%Y-%m-%d}; to have it deleted earlier, {REMEDY}"
    )


def subscription_blockers(observation: ClusterObservation) -> Iterator[Problem]:
    """Yield a note that names the machines with subscriptions, for `wdrip status` and the MasterSet."""
    if expiries := _list_expiries(observation):
        machines = abbreviate_list([f"{instance_id} (until {end:%Y-%m-%d})" for end, instance_id in expiries])
        first_expiry, _ = expiries[0]
        soon = first_expiry - observation.at <= EXPIRY_NOTICE
        yield Problem(
            reason=Reason.SUBSCRIPTION_EXPIRING if soon else Reason.SUBSCRIBED,
            message=f"wdrip cannot delete or upgrade machines with a subscription: {machines}",
        )


def find_expiring(observation: ClusterObservation) -> list[Problem]:
    """Return a problem for each machine in service whose subscription expires soon."""
    return [
        Problem(
            kind=EventKind.MAINTENANCE_PLANNED,
            reason=Reason.SUBSCRIPTION_EXPIRING,
            subject=instance_id,
            message=f"the subscription of {instance_id} expires at {end:%Y-%m-%d %H:%M} UTC; "
            f"renew it, or {REMEDY}",
            until=end,
            urgent=True,
        )
        for end, instance_id in _list_expiries(observation)
        if end - observation.at <= EXPIRY_NOTICE
    ]


def _list_expiries(observation: ClusterObservation) -> list[tuple[datetime, str]]:
    return sorted(
        (machine.subscribed_until, machine.instance_id)
        for machine in observation.machines
        if machine.subscribed_until
    )
