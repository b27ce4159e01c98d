"""Decides whether a cluster that lost its quorum is recovered automatically, and when the loss is over."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.base.times import describe_duration
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum

_MIN_INTERVAL = timedelta(hours=24)
"""A cluster that loses its quorum again within this time has a fault that a recovery does not fix."""


@dataclass(frozen=True)
class AutoApproval:
    """The policy allows the recovery to begin without a user's approval."""

    by: str
    """Describes the policy, in place of a user's name."""


def describe_quorum_return(api: Health, members: Sequence[EtcdMember] | None) -> str:
    """Describe the evidence that etcd has its quorum again; empty if there is none.

    members: from this observation, never cached; None if no master could be queried, which proves nothing.
    """
    if members is not None and has_quorum(members):
        return f"etcd has its quorum again: {describe_quorum(members)}"
    if api is Health.HEALTHY:
        return "etcd has its quorum again: the API server answers"
    return ""


def decide_auto_approval(
    policy: QuorumLossPolicy,
    lost: QuorumLost,
    since: datetime,
    plan: RecoveryPlan,
    now: datetime,
    *,
    last_automatic: datetime | None = None,
) -> AutoApproval | Wait:
    """Decide whether to recover now without a user's approval.

    since: when this loss was first observed; an observation with a quorum resets it.
    plan: the offered recovery.
    last_automatic: when wdrip last recovered the cluster automatically.
    """

    def wait(note: str = "", until: datetime | None = None) -> Wait:
        reason = "; ".join((f"approval of a recovery: {lost.reason}", *lost.evidence))
        # The command comes last, because a long message keeps its end.
        approve = "If you know that the cluster is really down, approve it" if lost.silent else "Approve it"
        advice = f"{approve} with `wdrip approve -n {plan.target}`"
        message = ". ".join(filter(None, (reason, f"It would lose {plan.loss}", note, advice)))
        return Wait(message=message, until=until, reason_code=Reason.APPROVAL_NEEDED)

    if plan.doubts or policy.act_after_seconds is None:
        return wait(f"Warning: {plan.doubts[0]}. Only a user can accept that" if plan.doubts else "")
    if lost.silent:
        silent = f"Neither the API server nor Cloud Assistant of {', '.join(lost.silent)} answers"
        return wait(f"{silent}, so wdrip does not recover it automatically")
    if not plan.in_place:
        return wait(f"The backup is of {plan.source}, and wdrip does not replace all machines automatically")
    if last_automatic is not None and now - last_automatic < _MIN_INTERVAL:
        ago = describe_duration(now - last_automatic)
        return wait(f"wdrip recovered it automatically {ago} ago and does not do so again this soon")
    due = since + timedelta(seconds=policy.act_after_seconds)
    if now < due:
        return wait(f"wdrip recovers it automatically in {describe_duration(due - now)}", due)
    return AutoApproval(f"policy: quorum lost for {describe_duration(now - since)}")
