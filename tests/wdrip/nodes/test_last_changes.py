"""The last changes of a real etcd are exported, and replayed onto its restored snapshot."""

import json
import random
import subprocess
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from shutil import which
from types import SimpleNamespace
from uuid import uuid4

import pytest

from tests.wdrip.nodes.etcd_machine import EtcdMachine
from tests.wdrip.nodes.etcd_writes import (
    PODS,
    connect,
    encode,
    post,
    read_pods,
    succeed,
    take_snapshot,
    write_randomly,
)
from tests.wdrip.nodes.put_server import put_server
from tests.wdrip.nodes.snapshot_claims import DATE
from wdrip.errors import PermanentError
from wdrip.nodes import backup_operations as backups
from wdrip.nodes import last_changes as operations
from wdrip.nodes.replay import NO_CHANGES, replay_changes
from wdrip.store.last_changes import read_exported_changes
from wdrip.store.replay import write_replay_file

pytestmark = pytest.mark.machines

AWKS = [awk for awk in ("mawk", "gawk") if which(awk)]
MACHINE = SimpleNamespace(instance_id="i-old", node_name="old")


@dataclass
class Move:
    """An old master whose etcd has changed since its snapshot, and a new master that has restored that."""

    old: EtcdMachine
    new: EtcdMachine
    since: int
    password: str

    def export(self, since, *, has_quorum=True):
        with put_server() as server:
            urls = {part: server.url(f"/{part}") for part in operations.EXPORT_PARTS}
            export = operations.export_changes(self.old.ip, since, uuid4().hex, urls, has_quorum=has_quorum)
            exported = operations.parse_exported_changes(succeed(self.old, export))
        path = self.old.folder / "exported"
        path.write_bytes(server.objects["/1"])
        return path, exported

    def copy(self, since, *, has_quorum=True):
        path, exported = self.export(since, has_quorum=has_quorum)
        changes = read_exported_changes(path, exported, since, ["another key", self.password])
        file = self.new.folder / "changes"
        written = replace(write_replay_file(changes, file, self.password), url=file.as_uri())
        succeed(self.new, replay_changes(written, self.new.ip, exported.revision))
        return exported


def read_revision(machine):
    return json.loads(machine.etcdctl("endpoint", "status", "-w", "json"))[0]["Status"]["header"]["revision"]


def inspect(machine, **options):
    output = succeed(machine, operations.inspect_old_master(machine.ip, **options))
    return operations.parse_member(output, MACHINE, datetime.now(UTC))


@pytest.fixture
def old(tmp_path_factory, programs, bundle):
    with closing(EtcdMachine(tmp_path_factory.mktemp("old"), programs, bundle)) as machine:
        machine.start_etcd()
        yield machine


@pytest.fixture
def move(old, tmp_path_factory, programs, bundle):
    rng = random.Random(1)
    write_randomly(old, rng, 9)
    base = take_snapshot(old, DATE)
    with closing(EtcdMachine(tmp_path_factory.mktemp("new"), programs, bundle)) as new:
        succeed(new, backups.restore_etcd(*base, new.name, new.ip, "token"))
        write_randomly(old, rng, 40)
        with connect(old) as connection:
            for batch in range(3):
                keys = (encode(f"{PODS}new {batch} {number}".encode()) for number in range(100))
                post(
                    connection, "kv/txn", {"success": [{"request_put": {"key": key}} for key in keys]}
                ).read()
        for key in ("/registry/pods/p1", "/registry/pods/p2"):
            old.etcdctl("del", key)
        assert read_pods(new) != read_pods(old)
        yield Move(old, new, base[0].revision, bundle.backup_key)


@pytest.mark.parametrize("awk", AWKS)
@pytest.mark.parametrize("is_compacted", [False, True], ids=["watched", "compacted"])
def test_the_new_etcd_gets_every_write_and_deletion_and_a_higher_revision(move, awk, is_compacted):
    move.old.program("awk", f'#!/bin/bash\nexec {awk} "$@"\n')
    seen = read_revision(move.old)
    if is_compacted:
        move.old.etcdctl("compact", "--physical", str(seen))

    exported = move.copy(move.since)

    assert (exported.revision, exported.is_listing) == (seen, is_compacted)
    assert len(read_pods(move.old)) > 500, "more than one page of a listing"
    assert read_pods(move.new) == read_pods(move.old)
    assert read_revision(move.new) > seen
    assert move.new.etcdctl("get", backups.MARKER_KEY, "--print-value-only").strip() == f"uid/{DATE}"
    assert not move.new.etcdctl("get", "/locks/l")
    assert not move.old.path("/var/lib/wdrip/snapshots/last-changes").exists()

    assert not move.copy(exported.revision).is_listing
    move.old.etcdctl("put", "/registry/pods/last", "write")
    assert not move.copy(exported.revision).is_listing
    assert read_pods(move.new) == read_pods(move.old)


def test_a_deletion_is_not_lost_if_etcd_has_compacted_just_that_revision(move):
    since = move.copy(move.since).revision
    move.old.etcdctl("del", "/registry/pods/p3")
    move.old.etcdctl("compact", "--physical", str(since + 1))
    move.copy(since)
    assert read_pods(move.new) == read_pods(move.old)


def test_a_copy_of_all_keys_replaces_the_data_of_another_history(move):
    for key in ("/registry/pods/p3", "/registry/pods/only-here"):
        move.new.etcdctl("put", key, "from another history")
    move.copy(0)
    assert read_pods(move.new) == read_pods(move.old)


def test_a_member_without_a_quorum_is_read(move):
    member = inspect(move.old)
    assert (member.has_quorum, member.revision) == (True, read_revision(move.old))
    expected = read_pods(move.old)
    # The second voter never starts.
    move.old.etcdctl("member", "add", "absent", f"--peer-urls=https://{move.old.ip}:2390")

    assert inspect(move.old)[:-1] == member._replace(has_quorum=False)[:-1]
    move.copy(move.since, has_quorum=False)
    assert read_pods(move.new) == expected


def test_a_member_that_waits_for_a_quorum_after_a_restart_is_read_from_a_copy(move):
    member, expected = inspect(move.old), read_pods(move.old)
    move.old.etcdctl("member", "add", "absent", f"--peer-urls=https://{move.old.ip}:2390")
    move.old.run("systemctl stop etcd")

    assert inspect(move.old, starts_member=True)[:-1] == member._replace(has_quorum=False)[:-1]
    move.copy(0, has_quorum=False)

    assert read_pods(move.new) == expected
    assert not move.old.path("/var/lib/wdrip/snapshots/member-copy").exists()
    # The member itself must still wait for the others, in case they come back.
    with pytest.raises(subprocess.CalledProcessError):
        move.old.etcdctl("--command-timeout=2s", "put", "a", "b")


def test_changes_that_the_bucket_has_altered_are_refused(move):
    path, exported = move.export(move.since)
    path.write_bytes(path.read_bytes()[:-16])
    with pytest.raises(PermanentError, match="not those that the master has exported"):
        read_exported_changes(path, exported, move.since, [move.password])


def test_a_listing_that_fails_halfway_is_not_uploaded(old):
    real = old.path("/usr/local/sbin/etcdctl").read_text().splitlines()[1]
    old.program("etcdctl", f'#!/bin/bash\n[[ $* != *"-- /registry/leases0"* ]] || exit 1\n{real}\n')
    with put_server() as server:
        export = operations.export_changes(old.ip, 0, "upload", {1: server.url("/1")}, has_quorum=True)
        result = old.launch(export)
    assert "etcd's keys could not be listed" in result.output
    assert (result.code != 0, server.objects) == (True, {})


def test_the_fence_stops_the_api_server_unless_it_arrives_after_the_rollback(old):
    calls = old.folder / "systemctl"
    script = old.path("/usr/local/sbin/systemctl").read_text().split("\n", 1)[1]
    old.program(
        "systemctl", f'#!/bin/bash\n[[ $2 != kubelet ]] || {{ echo "$1" >>{calls}; exit; }}\n{script}'
    )
    with subprocess.Popen(["sleep", "100"]) as api_server:
        # The sandbox shares the host's processes, so the script must find only this one.
        old.program("ps", f'#!/bin/bash\n[[ $1 != -C ]] || exec echo {api_server.pid}\nexec /bin/ps "$@"\n')
        assert inspect(old).has_quorum
        assert api_server.poll() is None
        assert inspect(old, fence="attempt").has_quorum
        assert api_server.wait(timeout=60) == -9
    old.program("ps", '#!/bin/bash\n[[ $1 != -C ]] || exit 1\nexec /bin/ps "$@"\n')
    assert inspect(old, fence="attempt").has_quorum

    succeed(old, operations.unfence_api_server("attempt"))
    assert old.launch(operations.inspect_old_master(old.ip, fence="attempt")).code != 0
    assert calls.read_text().split() == ["stop", "stop", "start"]


@pytest.mark.parametrize(("removed", "is_empty"), [("nothing", False), ("member/wal", False), ("", True)])
def test_a_master_whose_etcd_is_down_is_empty_only_without_log_and_database(old, removed, is_empty):
    old.run(f"systemctl stop etcd; rm -rf /var/lib/etcd/member-data/{removed}")
    output = succeed(old, operations.inspect_old_master(old.ip))
    assert operations.parse_member(output, MACHINE, datetime.now(UTC)) is None
    assert operations.is_empty(output) is is_empty


def test_a_member_is_not_copied_onto_a_full_disk_and_does_not_count_as_empty(old):
    old.etcdctl("member", "add", "absent", f"--peer-urls=https://{old.ip}:2390")
    old.run("systemctl stop etcd")
    old.program("df", "#!/bin/bash\necho 1000\n")
    result = old.launch(operations.inspect_old_master(old.ip, starts_member=True))
    assert "no space" in result.output
    assert (result.code != 0, operations.is_empty(result.output)) == (True, False)
    assert not old.path("/var/lib/wdrip/snapshots/member-copy").exists()


@pytest.mark.parametrize("has_data", [True, False])
def test_a_stopped_member_is_started_to_be_read_unless_its_data_is_gone(old, has_data):
    revision = read_revision(old)
    old.run("systemctl stop etcd" + ("" if has_data else "; rm -r /var/lib/etcd/member-data"))
    member = inspect(old, starts_member=True)
    assert (member and member.revision) == (revision if has_data else None)


def test_the_revision_is_raised_above_a_seen_one_that_the_restore_has_not_skipped(old):
    seen, expected = read_revision(old) + 500, read_pods(old)
    succeed(old, replay_changes(NO_CHANGES, old.ip, seen))
    assert read_revision(old) > seen
    assert read_pods(old) == expected
