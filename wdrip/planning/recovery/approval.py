"""Whether a cluster that permanently lost its quorum may be recovered now: by consent, or after a set time;
and what ends the loss."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.config.quorum_loss import APPROVAL_NEEDED, QuorumLossPolicy
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.backup.schedule import format_duration
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum

_ONCE_IN = timedelta(hours=24)
"""A cluster that is lost again within this time has a fault that recoveries do not cure."""


@dataclass(frozen=True)
class AutoApproval:
    """The recovery may begin, without a person's consent."""

    by: str
    """The policy, in words."""


def describe_quorum_return(api: Health, members: Sequence[EtcdMember] | None) -> str:
    """How an observation shows that etcd has its quorum, in words; empty when it does not.

    members: as read in this very observation; None: no master could be queried. Silence does not end a loss.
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
    """Whether to recover now without anybody's consent.

    since: when this loss was first observed; an observation that finds a quorum resets it. plan: what was
    offered for it. last_automatic: when wdrip last recovered the cluster by itself.
    """
    said = "; ".join((f"approval of a recovery: {lost.reason}", *lost.evidence))
    said = f"{said}. It would lose {plan.loss}. Approve it with `wdrip approve -n {plan.target}`"
    if policy.act_after_seconds is None:
        return Wait(reason=said, condition=APPROVAL_NEEDED)
    if lost.silent:
        who = ", ".join(lost.silent)
        return Wait(
            reason=f"{said}, if you know that the cluster serves nobody. The policy does not recover it by "
            f"itself, because neither the API server nor Cloud Assistant of {who} answers",
            condition=APPROVAL_NEEDED,
        )
    if last_automatic is not None and now - last_automatic < _ONCE_IN:
        ago = format_duration(now - last_automatic)
        return Wait(
            reason=f"{said}; wdrip recovered it automatically {ago} ago and does not do so again this soon",
            condition=APPROVAL_NEEDED,
        )
    due = since + timedelta(seconds=policy.act_after_seconds)
    if now < due:
        return Wait(
            reason=f"{said}, or wdrip recovers it automatically in {format_duration(due - now)}",
            until=due,
            condition=APPROVAL_NEEDED,
        )
    return AutoApproval(f"policy: quorum lost for {format_duration(now - since)}")
