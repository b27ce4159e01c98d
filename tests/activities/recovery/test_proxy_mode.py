"""A recovery leaves one mode of kube-proxy, whenever its backup was taken."""

import pytest

from activities.recovery.identity import RecoveryIdentity
from tests.activities.recovery.backups import task_of
from tests.activities.recovery.offers import make_offer
from tests.activities.recovery.recoveries import NEWEST, OLD
from tests.wdrip.planning.change.clusters import NOW, apply, carry_out, cluster
from tests.wdrip.planning.change.upgrades import versions_of
from wdrip.models.change.transitions import begin_change, finish_stage
from wdrip.models.change_state.change import Change, StageKind

BEFORE = cluster()
_PLAN = apply(BEFORE, {"network.mode": "nftables"})
SWITCHING = begin_change(BEFORE, Change(id="1", summary="", started=NOW, stages=_PLAN.stages))
SETTLING, AFTER = finish_stage(SWITCHING, NOW), carry_out(BEFORE, _PLAN)


def of_another_cluster(record):
    config = record.config.model_copy(update={"clusterid": OLD})
    return record.model_copy(update={"name": OLD, "uid": "uid-old", "config": config})


@pytest.mark.parametrize(
    ("record", "at_backup", "mode", "settles"),
    [
        pytest.param(BEFORE, BEFORE, "ipvs", False, id="never changed"),
        pytest.param(AFTER, AFTER, "nftables", False, id="newer backup"),
        pytest.param(AFTER, BEFORE, "nftables", True, id="older backup"),
        pytest.param(AFTER, SWITCHING, "nftables", True, id="backup of the first stage"),
        pytest.param(AFTER, SETTLING, "nftables", True, id="backup of the second stage"),
        pytest.param(SWITCHING, BEFORE, "ipvs", True, id="during the first stage"),
        pytest.param(SETTLING, BEFORE, "nftables", True, id="during the second stage"),
        pytest.param(AFTER, of_another_cluster(BEFORE), "ipvs", False, id="another cluster"),
        pytest.param(BEFORE, of_another_cluster(SWITCHING), "ipvs", True, id="another cluster's switch"),
    ],
)
def test_recovered_cluster_has_one_mode_and_its_plan_says_which(recovery, record, at_backup, mode, settles):
    recovery.record = record
    recovery.back_up(of=at_backup, **versions_of(at_backup.software))
    plan = make_offer(recovery, "" if at_backup.name == record.name else OLD, date=NEWEST)
    network = recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task_of(recovery, plan))
    assert network.mode == mode
    follow_up = [stage.kind for stage in plan.settings.follow_up] if plan.settings else []
    assert follow_up == [StageKind.SETTLE_PROXY_MODE] * settles
    shown = [
        row.at_backup if row.from_backup else row.now for row in plan.differences if "mode" in row.setting
    ]
    assert shown == [mode] * (record.config.network.mode != at_backup.config.network.mode)
