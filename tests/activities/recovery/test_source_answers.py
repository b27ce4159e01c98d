"""The offer of another cluster's backup says whether that cluster still runs."""

import pytest

from tests.activities.recovery.offers import make_offer
from tests.activities.recovery.recoveries import OLD
from wdrip import names
from wdrip.clients.errors import ForbiddenError, ThrottledError
from wdrip.errors import TemporaryError, UnreachableError
from wdrip.models.cluster.record import Endpoints

ADDRESS = "203.0.113.9"


def back_up_old(recovery):
    recovery.back_up(of=recovery.old.model_copy(update={"endpoints": Endpoints(public=ADDRESS)}))


@pytest.mark.parametrize(
    ("errors", "answers"),
    [
        ([], True),
        ([ForbiddenError("403")] * 9, True),
        ([ThrottledError("429")] * 9, True),
        ([UnreachableError("one master is down")] * 2, True),
        ([UnreachableError("nothing listens there")] * 9, False),
        ([TemporaryError("no answer in time")] * 9, False),
    ],
)
def test_any_response_from_the_sources_address_counts(recovery, monkeypatch, errors, answers):
    left = iter(errors)

    def reach():
        if error := next(left, None):
            raise error

    back_up_old(recovery)
    monkeypatch.setattr(recovery.cloud.api, "check_health", reach)
    plan = make_offer(recovery, OLD)
    assert (plan.source_answers, recovery.cloud.api.server) == (answers, names.api_server(ADDRESS))
    assert (plan.check_sharing(allowed=False) is not None) == answers, "its backup records nothing"


def test_a_recovery_in_place_shares_nothing(recovery):
    recovery.record = recovery.record.model_copy(update={"endpoints": Endpoints(public=ADDRESS)})
    recovery.back_up()
    assert make_offer(recovery).check_sharing(allowed=False) is None


def test_plan_differs_once_the_source_responds(recovery):
    back_up_old(recovery)
    plan = make_offer(recovery, OLD)
    assert plan.is_equivalent_to(make_offer(recovery, OLD))
    assert not plan.is_equivalent_to(plan.model_copy(update={"source_answers": False}))
