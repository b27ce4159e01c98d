"""A pass writes the cluster's record beside the updates of its workflow."""

from concurrent.futures import ThreadPoolExecutor, wait
from datetime import timedelta

import pytest

from activities.reconcile.context import CloudAccess
from activities.store.index import Index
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


def test_a_pass_does_not_write_the_record_if_it_cannot_read_the_stored_one(
    cloud, record, machine, monkeypatch
) -> None:
    def time_out(*_):
        raise TemporaryError("the request has timed out")

    access = CloudAccess(cloud)
    before = access.record(add_to_index(cloud, record))
    newer = record.model_copy(update={"revision": record.revision.next(record.updated).as_stored})
    add_to_index(cloud, newer)

    with monkeypatch.context() as patched, pytest.raises(TemporaryError):
        patched.setattr(cloud.oss, "read", time_out)
        access.save_record(before.model_copy(update={"machines": [machine]}), before)
    assert access.record(record.key).revision == newer.revision


def test_a_pass_does_not_overwrite_a_record_that_is_saved_between_its_read_and_its_write(
    cloud, record, machine, monkeypatch
) -> None:
    access, put, saves = CloudAccess(cloud), cloud.oss.put, []
    before = access.record(add_to_index(cloud, record))
    newer = record.model_copy(update={"revision": record.revision.next(record.updated)})

    def put_late(key, content):
        monkeypatch.setattr(cloud.oss, "put", put)
        saves.append(threads.submit(Index(cloud).save_record, newer))
        wait(saves, timeout=0.2)
        return put(key, content)

    with ThreadPoolExecutor() as threads:
        monkeypatch.setattr(cloud.oss, "put", put_late)
        access.save_record(before.model_copy(update={"machines": [machine]}), before)
    assert access.record(record.key).revision == saves[0].result() == newer.revision.as_stored
