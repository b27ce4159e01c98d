"""When a cluster without quorum may be recovered."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.wdrip.planning.recovery.plans import PLAN
from wdrip.errors import InvalidInput
from wdrip.models.base.parsing import read_document
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.planning.recovery.approval import AutoApproval, decide_auto_approval, describe_quorum_return

SINCE = datetime(2021, 10, 2, 10, 0, tzinfo=UTC)
LOST = QuorumLost(reason="2 of 3 etcd members are permanently gone", evidence=("a: released", "b: released"))
OFF = QuorumLossPolicy()
TEN_MINUTES = QuorumLossPolicy(act_after_seconds=600)


def after(minutes: float) -> datetime:
    return SINCE + timedelta(minutes=minutes)


def test_by_default_a_user_must_approve_however_long_it_takes() -> None:
    held = decide_auto_approval(OFF, LOST, SINCE, PLAN, after(60 * 24 * 30))
    assert isinstance(held, Wait)
    assert (held.until, held.reason_code) == (None, "ApprovalNeeded")
    assert LOST.reason in held.reason
    assert "every change after 09:50" in held.reason
    assert "wdrip approve" in held.reason


def test_a_policy_waits_and_then_acts() -> None:
    held = decide_auto_approval(TEN_MINUTES, LOST, SINCE, PLAN, after(9.99))
    assert isinstance(held, Wait)
    assert held.until == after(10)
    assert isinstance(decide_auto_approval(TEN_MINUTES, LOST, SINCE, PLAN, after(10)), AutoApproval)


def test_a_policy_never_approves_a_state_that_is_in_doubt() -> None:
    plan = PLAN.with_doubt("the deltas are not used")
    held = decide_auto_approval(TEN_MINUTES, LOST, SINCE, plan, after(60 * 24))
    assert isinstance(held, Wait)
    assert (held.until, held.reason_code) == (None, "ApprovalNeeded")
    assert "the deltas are not used" in held.message


def test_a_policy_does_not_act_twice_a_day() -> None:
    last = after(-60 * 23)
    assert isinstance(
        decide_auto_approval(TEN_MINUTES, LOST, SINCE, PLAN, after(20), last_automatic=last), Wait
    )
    assert isinstance(
        decide_auto_approval(TEN_MINUTES, LOST, SINCE, PLAN, after(60), last_automatic=last), AutoApproval
    )


@pytest.mark.parametrize("policy", [OFF, TEN_MINUTES])
@pytest.mark.parametrize("silent", [(), tuple(f"i-bp1abcdefghijklmnop{number}" for number in range(3))])
@pytest.mark.parametrize(("source", "last"), [("t", None), ("s", None), ("t", after(-60))])
def test_a_long_message_keeps_the_command_and_its_condition(policy, silent, source, last) -> None:
    plan = PLAN.model_copy(update={"target": "t" * 54, "source": source * 54, "loss": "x" * 200})
    lost = LOST.model_copy(update={"silent": silent})
    held = decide_auto_approval(policy, lost, SINCE, plan, after(1), last_automatic=last)
    assert f"`wdrip approve -n {plan.target}`" in held.message
    assert ("If you know that the cluster is really down" in held.message) == bool(silent)


def test_acting_at_once_on_a_lost_quorum_is_refused() -> None:
    assert QuorumLossPolicy().act_after_seconds is None
    with pytest.raises(InvalidInput, match=r"^actAfterSeconds: .*five minutes"):
        read_document(QuorumLossPolicy, {"actAfterSeconds": 299})


def member(name: str, health: Health) -> EtcdMember:
    return EtcdMember(id=name, name=name, peer_url=f"https://{name}:2380", health=health)


@pytest.mark.parametrize(
    ("api", "healths", "words"),
    [
        (Health.UNHEALTHY, "HHH", "etcd has its quorum again: 3 of 3 voters healthy, 2 needed"),
        (Health.UNHEALTHY, "HHU", "etcd has its quorum again: 2 of 3 voters healthy, 2 needed"),
        (Health.UNKNOWN, "HH?", "etcd has its quorum again: 2 of 3 voters healthy, 2 needed"),
        (Health.HEALTHY, "H??", "etcd has its quorum again: the API server answers"),
        (Health.HEALTHY, None, "etcd has its quorum again: the API server answers"),
        (Health.UNHEALTHY, "HUU", ""),
        (Health.UNHEALTHY, "???", ""),
        (Health.UNHEALTHY, None, ""),
        # An API server that rejects requests proves nothing about etcd.
        (Health.UNKNOWN, None, ""),
    ],
)
def test_only_an_observed_quorum_ends_a_loss(api: Health, healths: str | None, words: str) -> None:
    known = {"H": Health.HEALTHY, "U": Health.UNHEALTHY, "?": Health.UNKNOWN}
    members = None
    if healths is not None:
        members = tuple(member(f"m{number}", known[each]) for number, each in enumerate(healths))
    assert describe_quorum_return(api, members) == words
