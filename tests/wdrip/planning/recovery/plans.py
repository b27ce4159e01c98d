"""A sample plan of a recovery."""

from tests.wdrip.backup_entries import CLUSTER, entry
from wdrip.models.recovery.plan import RecoveryPlan

PLAN = RecoveryPlan(
    target=CLUSTER,
    source=CLUSTER,
    backup=entry("20211002-0950"),
    loss="every change after 09:50",
    wanted_masters=3,
    steps=(),
)
