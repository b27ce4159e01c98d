"""A cluster's history in the bucket."""

from datetime import timedelta

import pytest

from tests.receivers import T0, event
from wdrip import names
from wdrip.clients.oss import ObjectInfo
from wdrip.errors import TemporaryError
from wdrip.store import history
from wdrip.store.history import append_events, find_latest_uid, read_history, remove_history

FOLDER = names.history_folder("c1", "u1")


class Objects(dict):
    """The part of a bucket that a history uses. tests/starters/test_history.py uses a real one."""

    put = dict.__setitem__

    def delete(self, key):
        self.pop(key, None)

    def list(self, prefix):
        return [ObjectInfo(key, len(self[key]), T0) for key in sorted(self) if key.startswith(prefix)]


def seconds(bucket, since=None) -> list[int]:
    return sorted((item.at - T0).seconds for item in read_history(bucket, "c1", "u1", since).events)


def test_many_and_repeated_writes_leave_few_files_and_every_event_once() -> None:
    bucket = Objects()
    for second in range(150):
        append_events(bucket, "c1", "u1", [event(seconds=max(second - 1, 0)), event(seconds=second)])
    assert len(bucket) <= 17
    assert seconds(bucket) == list(range(150))
    assert seconds(bucket, T0 + timedelta(seconds=147)) == [147, 148, 149]


@pytest.mark.parametrize("method", ["put", "get", "delete"])
def test_a_merge_that_breaks_off_loses_nothing(method: str) -> None:
    bucket, calls = Objects(), []
    for second in range(16):
        append_events(bucket, "c1", "u1", [event(seconds=second)])
    works = getattr(bucket, method)

    def fail_second_call(*arguments):
        calls.append(arguments)
        if len(calls) == 2:
            raise TemporaryError("unreachable")
        return works(*arguments)

    setattr(bucket, method, fail_second_call)
    with pytest.raises(TemporaryError):
        append_events(bucket, "c1", "u1", [event(seconds=16)])
    assert seconds(bucket) == list(range(17))


def test_a_reader_that_is_overtaken_by_a_merge_reads_again() -> None:
    bucket = Objects()
    for second in range(16):
        append_events(bucket, "c1", "u1", [event(seconds=second)])

    def merge_first(key):
        del bucket.get
        append_events(bucket, "c1", "u1", [event(seconds=16)])
        return bucket.get(key)

    bucket.get = merge_first
    assert seconds(bucket) == list(range(17))


def test_a_full_history_loses_its_oldest_events_but_not_its_first(monkeypatch) -> None:
    monkeypatch.setattr(history, "_SMALL_BYTES", 1000)
    monkeypatch.setattr(history, "MAX_HISTORY_BYTES", 10_000)
    bucket = Objects()
    for second in range(300):
        append_events(bucket, "c1", "u1", [event(seconds=second)])
    assert sum(map(len, bucket.values())) <= 10_000
    assert (seconds(bucket)[0], seconds(bucket)[-20:]) == (0, list(range(280, 300)))


def test_lines_of_other_versions_survive_a_merge_and_damaged_ones_are_counted() -> None:
    newer = event(seconds=99).model_dump_json().replace('"OperationFailed"', '"Other","more":1').encode()
    bucket = Objects({f"{FOLDER}20260301-120000_a.jsonl": newer + b"\n{half"})
    for second in range(17):
        append_events(bucket, "c1", "u1", [event(seconds=second)])
    read = read_history(bucket, "c1", "u1")
    assert (len(read.events), read.unreadable) == (18, 1)
    assert any(newer in content for content in bucket.values())


def test_clusters_of_one_name_have_separate_histories() -> None:
    bucket = Objects()
    append_events(bucket, "c1", "u2", [event(seconds=1)])
    append_events(bucket, "c1", "u1", [event(seconds=2)])
    assert (seconds(bucket), find_latest_uid(bucket, "c1"), find_latest_uid(bucket, "c")) == ([2], "u1", "")
    remove_history(bucket, "c")
    assert len(bucket) == 2
    remove_history(bucket, "c1")
    assert not bucket
