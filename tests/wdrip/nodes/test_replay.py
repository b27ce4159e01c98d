"""Random histories of a real etcd are replayed onto a snapshot, and compared with `get --rev`."""

import hashlib
import json
import random
from base64 import b64decode
from contextlib import closing
from dataclasses import dataclass, replace

import pytest

from tests.wdrip.nodes.etcd_machine import EtcdMachine
from tests.wdrip.nodes.etcd_writes import (
    PODS,
    connect,
    post,
    read_pods,
    succeed,
    take_snapshot,
    write_randomly,
)
from tests.wdrip.nodes.snapshot_claims import DATE, NOW
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.launcher import ExitCode
from wdrip.nodes.replay import find_key_digest, replay_changes
from wdrip.store.replay import merge_events, write_replay_file
from wdrip.store.snapshot_file import append_changes

pytestmark = pytest.mark.machines


def watch(machine, first, last):
    """Return etcd's own events of these revisions."""
    events = []
    with connect(machine) as connection:
        request = {"key": "AA==", "range_end": "AA==", "start_revision": first}
        with post(connection, "watch", {"create_request": request}) as stream:
            while not events or events[-1].revision < last:
                for event in json.loads(stream.readline())["result"].get("events", ()):
                    pair = event["kv"]
                    value = None if event.get("type") == "DELETE" else b64decode(pair.get("value", ""))
                    numbers = int(pair.get("create_revision", 0)), int(pair.get("lease", 0))
                    key = b64decode(pair["key"])
                    events.append(DeltaEvent(int(pair["mod_revision"]), NOW, key, value, *numbers))
    return events


@dataclass
class History:
    machine: EtcdMachine
    password: str
    base: tuple
    following: tuple
    events: list
    revision: int
    """A random revision between the two snapshots."""

    @property
    def until_revision(self):
        return [event for event in self.events if event.revision <= self.revision]

    def publish(self, events):
        path = self.machine.folder / "changes"
        return replace(write_replay_file(merge_events(events), path, self.password), url=path.as_uri())


@pytest.fixture(scope="module", params=[1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3))])
def history(request, tmp_path_factory, programs, bundle):
    rng = random.Random(request.param)
    with closing(EtcdMachine(tmp_path_factory.mktemp("master"), programs, bundle)) as machine:
        machine.start_etcd()
        # With an even seed, the snapshot is so small that its keys have no page of their own.
        write_randomly(machine, rng, 12 * (request.param % 2))
        base = take_snapshot(machine, DATE)
        write_randomly(machine, rng, 25)
        following = take_snapshot(machine, "20211002-1034")
        events = watch(machine, base[0].revision + 1, following[0].revision)
        revision = rng.choice(events[len(events) // 2 : -1]).revision
        yield History(machine, bundle.backup_key, base, following, events, revision)


@pytest.fixture
def fresh(tmp_path, programs, bundle):
    with closing(EtcdMachine(tmp_path, programs, bundle)) as machine:
        yield machine


def test_a_replay_equals_the_original_at_that_revision(history, fresh):
    succeed(fresh, backups.restore_etcd(*history.base, fresh.name, fresh.ip, "token", history.revision))
    changes, expected = history.publish(history.until_revision), read_pods(history.machine, history.revision)

    forged = fresh.launch(replay_changes(replace(changes, sha256="0" * 64), fresh.ip))
    assert forged.code == ExitCode.SNAPSHOT_CORRUPTED
    assert read_pods(fresh) != expected

    succeed(fresh, replay_changes(changes, fresh.ip))
    assert read_pods(fresh) == expected
    assert not fresh.path("/var/lib/wdrip/snapshots/replay").exists()


def test_a_drill_notices_one_wrong_value(history):
    def hash_keys(snapshot, events):
        operation = backups.verify_snapshot(*snapshot, changes=history.publish(events), hash_keys=True)
        return find_key_digest(succeed(history.machine, operation))

    expected = hash_keys(history.following, [])
    assert expected.keys == len(read_pods(history.machine))
    assert hash_keys(history.base, history.events) == expected
    wrong = DeltaEvent(history.events[-1].revision, NOW, f"{PODS}p1".encode(), b"wrong", 1)
    found = hash_keys(history.following, [wrong])
    assert (found.keys, found.sha256 == expected.sha256) == (expected.keys, False)


def test_a_snapshot_file_with_appended_changes_equals_the_original(history, fresh):
    path = fresh.folder / "appended.db"
    path.write_bytes((history.machine.folder / DATE).read_bytes())
    append_changes(path, merge_events(history.until_revision))
    content = path.read_bytes()
    facts = {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content), "live_keys": None}
    appended = history.base[0].model_copy(update={**facts, "revision": history.revision})

    assert '"ok":true' in succeed(fresh, backups.verify_snapshot(appended, path.as_uri()))
    succeed(fresh, backups.restore_etcd(appended, path.as_uri(), fresh.name, fresh.ip, "token"))
    # A compaction deletes from the tree, and so rebalances it.
    revision = json.loads(fresh.etcdctl("put", "/new", "value", "-w", "json"))["header"]["revision"]
    fresh.etcdctl("compact", "--physical", str(revision))
    fields = ("value", "mod_revision", "create_revision")
    assert read_pods(fresh, fields=fields) == read_pods(history.machine, history.revision, fields)


@pytest.mark.long
def test_a_replay_that_fills_etcd_frees_the_replaced_values(fresh, bundle):
    fresh.start_etcd()
    fresh.limit_database(14_000_000)
    path, output = fresh.folder / "changes", ""
    for letter in (b"a", b"b", b"c"):
        events = [DeltaEvent(9, NOW, b"/large/%d" % number, letter * 50_000, 9) for number in range(160)]
        changes = write_replay_file(merge_events(events), path, bundle.backup_key)
        output += succeed(fresh, replay_changes(replace(changes, url=path.as_uri()), fresh.ip))
    assert "etcd is full" in output
    assert fresh.etcdctl("get", "/large/", "--prefix", "--print-value-only").count("c") == 160 * 50_000
    assert not fresh.etcdctl("alarm", "list")
