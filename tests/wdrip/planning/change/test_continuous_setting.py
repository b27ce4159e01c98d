"""A file or a request that omits `backup.continuous` leaves it unchanged."""

import pytest

from starters.client.settings import apply_policy_changes
from tests.wdrip.planning.change.clusters import file
from wdrip.models.cluster.settings import Settings
from wdrip.planning.change.differences import complete_config, list_differences


@pytest.mark.parametrize(
    "present, written, is_on",
    [(True, None, True), (None, None, False), (None, True, True), (True, False, False), (None, False, False)],
)
def test_only_a_written_value_changes_the_setting(present, written, is_on):
    before, after = (
        file({"backup": {} if one is None else {"continuous": one}}) for one in (present, written)
    )

    differences = list_differences(before, complete_config(before, after))
    assert [one.field for one in differences] == ([] if is_on == bool(present) else ["backup.continuous"])
    assert Settings(backup=after.backup).apply_to(before).backup.continuous is (is_on or None)
    assert complete_config(before, after).backup.continuous is (is_on or None)


def test_the_policy_command_shows_that_null_leaves_it_on():
    policy = file({"backup.continuous": True}).backup
    assert apply_policy_changes(policy, ["continuous=null"]).continuous is True
