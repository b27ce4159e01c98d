"""Makes recovery offers for a scripted cluster."""

from typing import Any
from unittest.mock import AsyncMock, patch

from activities.recovery.offers import RecoveryOffers
from activities.tasks import OfferTask
from starters.cli import main
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import Recovery
from tests.activities.step_helpers import REPORT
from tests.advice.follow import find_arguments
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan

UNHEALTHY_REPORT = REPORT.replace('"health": true', '"health": false')


def make_offer(recovery: Recovery, source: str = "", **more: Any) -> RecoveryPlan:
    request = RecoverRequest(source=source, date=more.pop("date", None), at=more.pop("at", None))
    return _offer(recovery, request, **more)


def make_advised_offer(recovery: Recovery, message: str) -> RecoveryPlan:
    """Return the offer for the request that the message's `wdrip recover` command sends."""
    return _offer_for_arguments(recovery, find_arguments(message, "wdrip recover"))


def make_offer_with(recovery: Recovery, *options: str) -> RecoveryPlan:
    """Return the offer for the request that `wdrip recover` sends with these options."""
    return _offer_for_arguments(recovery, ["recover", recovery.record.name, *options])


def _offer_for_arguments(recovery: Recovery, arguments: list[str]) -> RecoveryPlan:
    with patch("starters.shared.recovery.run_recovery", AsyncMock(return_value=0)) as send:
        assert main([*arguments, "--yes"]) == 0
    name, request, *_ = send.await_args.args
    assert name == recovery.record.name
    return _offer(recovery, request)


def _offer(recovery: Recovery, request: RecoverRequest, **more: Any) -> RecoveryPlan:
    task = OfferTask(
        cluster=add_to_index(recovery.cloud, recovery.record), request=request, wanted_masters=3, **more
    )
    plan: RecoveryPlan = recovery.run(RecoveryOffers(recovery.cloud.clients()).offer_recovery, task)
    return plan
