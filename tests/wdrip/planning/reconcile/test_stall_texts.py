"""The cause and the remedy of a stall belong together, whatever else has failed meanwhile."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.reconcile.gaps import Gap
from wdrip.planning.reconcile.stalls import _explain

AT = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)


def fail(step, subject, detail, **fields):
    common = {"group": pool_group("a"), "started": AT, "finished": AT, "outcome": Outcome.FAILED}
    fields.setdefault("cause", Cause.from_error(PermanentError(detail)))
    return Attempt(step=step, subject=subject, detail=detail, **common, **fields)


FAILURES = {
    "instance types": fail(StepKind.GROW_POOLS, "zone-a", "sold out"),
    "more quota": fail(StepKind.GROW_POOLS, "zone-a", "no vCPUs are left", over_quota=True),
    "default/db": fail(StepKind.SHRINK_POOL, "i-1", "db-0 is not evicted", blocked_by="default/db"),
}
"""Each failure by the words of its remedy."""
LAUNCH_WAITS = Reason.LAUNCH_FAILED, Reason.QUOTA_EXCEEDED, Reason.DISK_ZONE_MISSING
"""Their messages quote the last failed launch."""


def explain(reason, *failures):
    plane = SimpleNamespace(memory=Memory(attempts=failures), record=None)
    return _explain(plane, Gap("nodepool/a", Wait(message="it waits", reason_code=reason)), AT)


@pytest.mark.parametrize("words", FAILURES)
def test_a_failure_supplies_the_remedy_only_if_it_is_the_cause(words):
    failure = FAILURES[words]
    for reason in Reason:
        cause, remedy = explain(reason, failure)
        is_quoted = reason in LAUNCH_WAITS and failure.step is StepKind.GROW_POOLS
        if remedy != explain(reason)[1]:
            assert words in remedy
            assert is_quoted or failure.detail in cause, reason


@pytest.mark.parametrize(
    ("reason", "words", "later"),
    [
        (Reason.LAUNCH_FAILED, "instance types", "default/db"),
        (Reason.DRAIN_BLOCKED, "default/db", "instance types"),
    ],
)
def test_a_later_failure_of_another_step_does_not_displace_the_remedy(reason, words, later):
    assert words in explain(reason, FAILURES[words], FAILURES[later])[1]
