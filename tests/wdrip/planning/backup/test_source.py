"""Which etcd member a backup is taken from."""

from itertools import permutations

import pytest

from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.planning.backup.schedule import choose_backup_member, choose_surviving_member


def member(name: str, **changes: object) -> EtcdMember:
    values = {"id": name or "0", "name": name, "peer_url": "https://a:2380", "health": Health.HEALTHY}
    return EtcdMember.model_validate({**values, **changes})


LEADER = member("leader", leader=True, revision=9)
UNFIT = [
    member("sick", health=Health.UNHEALTHY, revision=99),
    member("unheard-of", health=Health.UNKNOWN, revision=99),
    member("learner", learner=True, revision=99),
    member("", revision=99),
]


@pytest.mark.parametrize(
    ("members", "chosen"),
    [
        ([LEADER], "leader"),
        ([LEADER, member("b", revision=7), member("c", revision=8)], "c"),
        ([LEADER, member("b", revision=8), member("c", revision=8)], "b"),
        ([LEADER, *UNFIT], "leader"),
    ],
)
def test_choice_does_not_depend_on_the_order_of_members(members: list[EtcdMember], chosen: str) -> None:
    assert {choose_backup_member(order).name for order in permutations(members)} == {chosen}


@pytest.mark.parametrize("members", [[], UNFIT])
def test_no_healthy_member_is_a_temporary_error(members: list[EtcdMember]) -> None:
    with pytest.raises(TemporaryError):
        choose_backup_member(members)


SURVIVORS = [
    member("little", health=Health.UNHEALTHY, revision=7),
    member("most", health=Health.UNHEALTHY, revision=9),
    member("silent", health=Health.UNHEALTHY),
    member("learner", learner=True, revision=99),
    member("", revision=99),
]


def test_without_a_quorum_the_highest_revision_is_chosen() -> None:
    assert {choose_surviving_member(order, 8).name for order in permutations(SURVIVORS)} == {"most"}


@pytest.mark.parametrize("members", [[], SURVIVORS])
def test_survivor_with_nothing_newer_is_rejected(members: list[EtcdMember]) -> None:
    with pytest.raises(PermanentError, match="above 9"):
        choose_surviving_member(members, 9)


@pytest.mark.parametrize(("beyond", "chosen"), [(6, "little"), (8, "most")])
def test_a_survivor_with_other_data_is_the_last_choice(beyond: int, chosen: str) -> None:
    assert choose_surviving_member(SURVIVORS, beyond, [SURVIVORS[1].id]).name == chosen
