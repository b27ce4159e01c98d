"""etcd's CORRUPT alarm is reported, and left to the user."""

import pytest

from tests.world.planes import config, plane
from tests.world.planned import PlannedCluster
from wdrip.errors import PermanentError
from wdrip.models.observation.cluster import ClusterObservation, Observed
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.members import Health
from wdrip.planning.backup.schedule import choose_surviving_member
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.reconcile.decide import decide


class Alarmed(PlannedCluster):
    """No restart clears the alarm."""

    reporting = 3
    """How many members report it."""

    def look(self) -> ClusterObservation:
        seen = super().look()
        members = tuple(
            member.model_copy(update={"corrupt": True, "health": Health.UNHEALTHY})
            if number < self.reporting
            else member
            for number, member in enumerate(seen.members or ())
        )
        return seen.model_copy(update={"members": members or None})


def is_named(decision: object) -> bool:
    return (
        isinstance(decision, Wait) and decision.reason_code == "EtcdCorrupt" and "CORRUPT" in decision.reason
    )


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("api_up", [False, True])
def test_no_master_is_changed_and_the_quorum_is_not_declared_lost(masters: int, api_up: bool) -> None:
    cluster = Alarmed.of(masters)
    cluster.api_up = api_up
    assert is_named(cluster.run(60))
    assert cluster.steps() == []


def test_alarm_persists_while_etcd_does_not_respond() -> None:
    cluster = Alarmed.of(1)
    cluster.turn()
    cluster.set_unreachable()
    assert is_named(cluster.run(60))
    assert cluster.steps() == []


def test_no_pool_shrinks_while_etcd_is_corrupt() -> None:
    cluster = Alarmed.of(3)
    cluster.start_workers("a", 3)
    cluster.apply_pool("a", 1)
    seen = cluster.look()
    assert is_named(decide(Observed(observation=seen), refresh_memory(cluster.memory, seen), config()).chosen)


def test_member_that_still_reports_a_cleared_alarm_is_healed() -> None:
    cluster = Alarmed()
    cluster.start_masters(3)
    cluster.reporting = 1
    assert any(isinstance(cluster.turn(), Act) for _ in range(10))


def test_recovery_does_not_restore_the_alarm() -> None:
    with pytest.raises(PermanentError, match="CORRUPT"):
        choose_surviving_member(plane(Alarmed.of(3).look()).members, 0)
