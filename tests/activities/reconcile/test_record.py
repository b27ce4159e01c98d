"""A pass writes the cluster's record beside the updates of its workflow."""

from datetime import timedelta

import pytest

from activities.reconcile.context import CloudAccess
from tests.activities.indexed import add_to_index
from wdrip.errors import TemporaryError
from wdrip.models.reconcile.pause import Pause


def test_a_pass_does_not_overwrite_a_pause_that_began_while_it_observed(cloud, record, machine) -> None:
    access = CloudAccess(cloud)
    before = access.record(add_to_index(cloud, record))
    pause = Pause(since=record.updated, until=record.updated + timedelta(hours=2))
    add_to_index(cloud, record.model_copy(update={"pause": pause}))

    with pytest.raises(TemporaryError, match="changed meanwhile"):
        access.save_record(before.model_copy(update={"machines": [machine]}), before)
    assert access.record(record.key).pause == pause
