"""The recorder's script, with a real etcd and the local cloud's OSS."""

import json
import signal
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from tests.localcloud.running import running_cloud, wait_until
from tests.wdrip.clients.conftest import provider_of
from tests.wdrip.nodes.backup_keys import OPENSSL, assert_no_key_in_arguments, give_keys
from tests.wdrip.nodes.recording import PLAIN, Recording, await_log, read_log, start_recorder, stop_recorder
from tests.wdrip.security.generations import bundle_when
from wdrip.clients.oss import Bucket
from wdrip.models.backup.deltas import RECORDER_PREFIX
from wdrip.nodes.recorder_operations import renew_recorder
from wdrip.store.deltas import decode_delta

__all__ = ["provider_of"]

# They need the software package.
pytestmark = pytest.mark.machines


@pytest.fixture
def cloud(tmp_path):
    with running_cloud(tmp_path / "cloud") as running:
        yield running


@pytest.fixture
def recording(tmp_path, programs, bundle, cloud, provider_of):
    provider = provider_of(cloud.access, "deltas")
    endpoints = provider.endpoints.model_copy(update={"oss_internal": cloud.access.oss})
    recording = Recording(tmp_path, programs, bundle, Bucket(replace(provider, endpoints=endpoints)))
    recording.bucket.ensure()
    yield recording
    logs = [read_log(master) for master in recording.masters]
    for master in recording.masters:
        master.close()
    assert not [log for log in logs if "ERROR" in log]


def break_bucket(cloud):
    cloud.admin.add_fault("oss", "PostObject", "error", count=None, code="ServiceUnavailable", status=503)


def write_large_values(recording, count):
    master = recording.masters[0]
    flags = f"--endpoints https://{master.ip}:2379 --cacert ca.crt --cert server.crt --key server.key"
    put = f"head -c 1400000 /dev/urandom | etcdctl {flags} put /large/$((n % 2))"
    assert master.run(f"set -e; cd /etc/etcd/pki; for n in {{1..{count}}}; do {put}; done").code == 0


def test_deltas_continue_the_snapshot_until_recording_is_turned_off(recording):
    master = recording.add_master()
    snapshot = recording.take_snapshot()
    recording.write("put", "/registry/secrets/early", "before the service started")
    start_recorder(master)
    recording.write("put", "/registry/events/default/noise", "left out")
    recording.write("put", "/registry/eventsources/kept", "")
    deleted = recording.write("del", "/registry/pods/", "--prefix")
    write_large_values(recording, 1)
    last = recording.write("put", "/registry/pods/p1", '{"key":"again"}')

    recording.assert_complete(snapshot.revision, last)
    assert {delta.history for delta in recording.deltas()} == {snapshot.history}
    assert [event.value for event in recording.events() if event.revision == deleted] == [None] * 4
    assert "x-oss" not in master.etcdctl("get", RECORDER_PREFIX, "--prefix")
    # Deltas go on although nothing else writes to etcd.
    assert wait_until(lambda: recording.deltas()[-1].first_revision > last + 1)

    recording.take_snapshot(continuous=False)
    await_log(master, "recording is off")


def test_another_master_records_what_a_lost_one_could_not_upload(recording, cloud):
    first, second = recording.add_master(), recording.add_master()
    snapshot = recording.take_snapshot()
    start_recorder(first)
    recording.await_revision(recording.write("put", "/a", "1"))
    start_recorder(second)
    break_bucket(cloud)
    recording.write("put", "/b", "2")
    await_log(first, "HTTP status 503")
    stop_recorder(first, signal.SIGKILL)
    cloud.admin.clear_faults()

    recording.assert_complete(snapshot.revision, recording.write("del", "/a"))


def test_a_full_spool_pauses_recording_and_survives_a_restart(recording, cloud):
    master = recording.add_master(spool_bytes=1_000_000)
    snapshot = recording.take_snapshot()
    break_bucket(cloud)
    start_recorder(master)
    write_large_values(recording, 1)
    await_log(master, "no room for more deltas")
    stop_recorder(master)
    last = recording.write("put", "/later", "1")
    cloud.admin.clear_faults()
    start_recorder(master)

    recording.assert_complete(snapshot.revision, last)


def test_no_change_is_lost_when_the_watch_or_etcd_restarts(recording):
    master = recording.add_master()
    snapshot = recording.take_snapshot()
    start_recorder(master)
    write_large_values(recording, 20)
    recording.await_revision(recording.write("put", "/a", "1"))
    watch = master.path(f"{PLAIN}/watch")
    assert wait_until(lambda: master.run(f"test $(stat -c %s {watch}) -lt 30000000").code == 0)
    master.run(
        "systemctl stop etcd; while ! flock -n /var/lib/etcd/member-data/member/snap/db true; do :; done"
    )
    master.run("systemctl start etcd")

    recording.assert_complete(snapshot.revision, recording.write("del", "/a", "--command-timeout=25s"))


@pytest.mark.long
@pytest.mark.parametrize(("size", "rate", "batched"), [(3_000, 100, True), (300_000, 8, False)])
def test_only_small_writes_are_read_in_batches_and_none_is_lost(recording, size, rate, batched):
    master = recording.add_master()
    snapshot = recording.take_snapshot()
    start_recorder(master)
    first = recording.write("put", "/a", "1")
    recording.await_revision(first)
    master.path("/run/body").write_text(json.dumps({"key": "L2Jj", "value": "AAAA" * (size // 3)}))
    states = master.run(f"""
        cd /etc/etcd/pki
        curl --silent --cacert ca.crt --cert server.crt --key server.key --rate {rate}/s -d @- \\
            'https://{master.ip}:2379/v3/kv/put?[1-{5 * rate}]' < /run/body >/dev/null &
        watch=$(pgrep -f 'etcdctl --endpoints https://{master.ip}:.* [w]atch')
        while kill -0 $! 2>/dev/null; do ps -o state= -p $watch; sleep 0.1; done
    """).output.split()

    assert states
    assert ("T" in states) == batched, "T is the state of a suspended process"
    recording.assert_complete(snapshot.revision, recording.write("del", "/a"))
    assert sum(event.key == b"/bc" for event in recording.events()) == 5 * rate


def test_compacted_revisions_are_a_gap(recording):
    master = recording.add_master()
    recording.take_snapshot()
    lost = recording.write("del", "/registry/pods/p1")
    master.etcdctl("compact", str(lost), "--physical")
    start_recorder(master)

    recording.assert_complete(lost, recording.write("put", "/a", "1"))
    assert lost not in recording.revisions()


@pytest.mark.long
def test_times_follow_the_bucket_if_the_clock_of_the_master_is_wrong(recording):
    master = recording.add_master()
    recording.take_snapshot()
    master.program("date", '#!/bin/bash\n[[ $1 == -d ]] || set -- -d "30 days" "$@"\nexec /bin/date "$@"\n')
    start_recorder(master)
    recording.await_revision(recording.write("put", "/a", "1"))

    [event] = recording.events()
    assert abs(event.received_at - datetime.now(UTC)) < timedelta(minutes=5)


@pytest.mark.long
def test_the_credential_of_another_history_is_ignored_until_it_is_renewed(recording):
    master = recording.add_master()
    snapshot, key = recording.take_snapshot(), f"{RECORDER_PREFIX}credential"
    start_recorder(master)
    await_log(master, "recording after")
    value = master.etcdctl("get", key, "--print-value-only").strip()
    recording.write("put", key, value.replace(snapshot.history, "0" * 16))
    await_log(master, "recording is off")

    assert master.launch(renew_recorder(recording.credential())).code == 0
    recording.assert_complete(snapshot.revision, recording.write("put", "/a", "1"))


def test_a_recorder_continues_without_a_gap_when_its_key_changes(recording, cloud):
    def read_key(revision, state):
        recording.await_revision(revision)
        delta = next(one for one in recording.deltas() if one.first_revision <= revision <= one.last_revision)
        events = decode_delta(delta, recording.bucket.get(delta.key), bundle_when(state).backup_key)
        return next(event.key for event in events if event.revision == revision)

    recording.bundle = bundle_when("original")
    master = recording.add_master()
    master.program("openssl", OPENSSL)
    base, spooled = recording.take_snapshot(), recording.write("put", "/spooled", "1")
    break_bucket(cloud)
    start_recorder(master)
    assert wait_until(lambda: list(master.path("/var/lib/wdrip/recorder/spool").glob("*")))

    # As in update-credentials.sh. The credential in etcd still has the old key.
    stop_recorder(master)
    master.run("rm -r /run/wdrip-recorder")
    missed = recording.write("put", "/missed", "1")
    give_keys(master, "completed")
    cloud.admin.clear_faults()
    start_recorder(master)
    assert (read_key(spooled, "original"), read_key(missed, "completed")) == (b"/spooled", b"/missed")

    # The key also changes under a running recorder, and the bucket's secrets may have the other one.
    give_keys(master, "returning")
    recording.bundle = bundle_when("issuing")
    assert master.launch(renew_recorder(recording.credential())).code == 0
    last = recording.write("put", "/last", "1")
    assert read_key(last, "returning") == b"/last"
    assert recording.revisions() >= set(range(base.revision + 1, last + 1))
    assert_no_key_in_arguments(master)
