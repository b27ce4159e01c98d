"""Makes recovery offers for a scripted cluster."""

from typing import Any

from activities.recovery.offers import RecoveryOffers
from activities.tasks import OfferTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import Recovery
from tests.activities.step_helpers import REPORT
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan

UNHEALTHY_REPORT = REPORT.replace('"health": true', '"health": false')


def make_offer(recovery: Recovery, source: str = "", **more: Any) -> RecoveryPlan:
    request = RecoverRequest(source=source, date=more.pop("date", None), at=more.pop("at", None))
    task = OfferTask(
        cluster=add_to_index(recovery.cloud, recovery.record), request=request, wanted_masters=3, **more
    )
    plan: RecoveryPlan = recovery.run(RecoveryOffers(recovery.cloud.clients()).offer_recovery, task)
    return plan
