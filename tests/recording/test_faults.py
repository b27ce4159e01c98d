"""Real recorders on real etcd members, with one fault at a time."""

import signal
import time
from contextlib import ExitStack

import pytest

from activities.backup.drills import Drills
from activities.tasks import VerifyTask
from tests.localcloud.running import wait_until
from tests.recording import rules
from tests.recording.cluster import recorded_cluster
from tests.recording.master import DATA, send
from tests.wdrip.nodes.backup_keys import give_keys
from tests.wdrip.security.generations import bundle_when
from wdrip import names
from wdrip.models.backup.index import ProofOutcome
from wdrip.models.change_state.rotation import Trust, with_trust
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.timeline import TimelineStore

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture
def start(tmp_path, programs, bundle):
    with ExitStack() as stack:

        def start(**options):
            cluster = stack.enter_context(recorded_cluster(tmp_path, programs, bundle, **options))
            cluster.back_up()
            rules.await_recording(cluster)
            return cluster

        yield start


def await_offered(cluster):
    write = rules.await_recording(cluster)
    assert wait_until(lambda: rules.is_offered(cluster, write))
    return write


@pytest.mark.parametrize("lost_writes", [3, 60])
@pytest.mark.parametrize("with_recorder", [False, True], ids=["etcd's disk", "all disks"])
def test_a_backup_after_a_rollback_of_etcd_begins_a_history_and_both_are_exact(
    start, with_recorder, lost_writes
):
    cluster = start(size=1)
    [master], writer = cluster.masters, cluster.writer
    master.save_disk()
    for _ in range(lost_writes):
        writer.write({b"/registry/secrets/abandoned": b"old"})
    abandoned = await_offered(cluster)
    with writer.lock:
        master.stop_etcd()
        master.roll_back_disk(with_recorder=with_recorder)
        master.restart_etcd(alone=True)
        writer.follow_rollback()
    writer.write({b"/registry/secrets/live": b"new"})
    rules.await_recording(cluster)
    assert "back to older data" in cluster.offer().point.warning

    cluster.back_up()
    await_offered(cluster)

    store = cluster.open_timeline()
    new, old = store.index.entries
    assert new.history != old.history
    assert writer.branches[0] in rules.check_state(
        cluster, store, store.resolve_revision(old.history, abandoned.revision)
    )
    assert rules.check_time(cluster, store, abandoned.sent - 1).history == old.history
    assert cluster.back_up().history == new.history


def test_a_survivor_below_the_newest_snapshot_is_backed_up_if_etcd_has_gone_back(start):
    cluster = start(size=1)
    [master], writer = cluster.masters, cluster.writer
    writer.is_quiet = True
    master.save_disk()
    for _ in range(500):
        writer.write({b"/registry/secrets/abandoned": b"old"})
    abandoned = cluster.back_up()
    with writer.lock:
        master.stop_etcd()
        master.roll_back_disk(with_recorder=False)
        master.restart_etcd(alone=True)
        writer.follow_rollback()
    cluster.grow(2)
    live = rules.await_recording(cluster)
    writer.stop()
    cluster.masters[1].stop_etcd()

    survivor = cluster.back_up(from_survivor=True)

    assert live.revision <= survivor.revision < abandoned.revision
    plan = cluster.offer()
    assert (plan.backup.date, plan.point) == (survivor.date, None)


def test_a_restart_of_the_only_member_continues_the_history(start):
    cluster = start(size=1)
    cluster.masters[0].stop_etcd()
    cluster.masters[0].reboot_recorder()
    cluster.masters[0].restart_etcd()
    await_offered(cluster)
    assert cluster.back_up().history == cluster.open_timeline().index.entries[-1].history


@pytest.mark.parametrize("fault", ["cut off", "frozen"])
def test_a_peer_takes_over_within_two_minutes_from_a_holder_that_uploads_nothing(start, fault):
    cluster = start(shortened=False)
    holder = cluster.find_holder()
    if fault == "frozen":
        send(signal.SIGSTOP, holder.list_recorder_processes()[:1])
    else:
        holder.cut_off()
        # The master that is next in the queue may be no better off.
        next(master for master in cluster.masters if master is not holder).cut_off()
    await_offered(cluster)


def test_a_member_whose_data_differs_does_not_record(start):
    cluster = start()
    cluster.writer.write({b"/registry/secrets/db": b"the right value"})
    different = cluster.find_holder()
    others = [master for master in cluster.masters if master is not different]
    for master in others:
        master.stop_recorder()
    # etcd writes its database a moment after its log.
    assert wait_until(lambda: different.run(f"grep -q 'the right value' {DATA}/member/snap/db").code == 0)
    different.stop_etcd()
    different.succeed(f"LC_ALL=C sed -i 's/the right value/the wrong value/g' {DATA}/member/snap/db")
    different.restart_etcd()

    assert wait_until(lambda: "not recording" in different.log)
    assert not different.is_recording
    others[0].start_recorder()
    await_offered(cluster)
    assert others[0].is_recording


def test_deltas_do_not_continue_the_snapshot_of_a_member_that_counts_revisions_differently(start):
    cluster = start(size=1)
    [master] = cluster.masters
    # Only the recorder sets GOMAXPROCS, so this changes the revisions that the snapshot's script is told.
    master.program("etcdctl-real", master.path("/usr/local/sbin/etcdctl").read_text())
    master.program(
        "etcdctl",
        """#!/bin/bash
        [[ -z ${GOMAXPROCS-} && $* == *txn* ]] || exec /usr/local/sbin/etcdctl-real "$@"
        /usr/local/sbin/etcdctl-real "$@" | sed 's/"CreateRevision" : /&1/'
        """,
    )
    snapshot = cluster.back_up()
    rules.await_recording(cluster)

    point = cluster.open_timeline().resolve_newest(snapshot)

    assert point.revision == snapshot.revision
    assert "does not continue" in point.warning


def test_changes_that_exceed_the_room_for_a_response_are_recorded_in_pieces(start):
    cluster = start(size=1)
    cluster.masters[0].stop_recorder()
    cluster.writer.write_large_values(20)
    cluster.masters[0].start_recorder()
    await_offered(cluster)


def test_recording_continues_at_the_newest_snapshot_after_a_revision_that_is_too_large(start):
    cluster = start(size=1)
    for number in range(9):
        cluster.writer.write({b"/registry/long/%d" % number + bytes(900_000).replace(b"\0", b"k"): b""})
    await_offered(cluster)
    cluster.writer.write(deleted_prefix=b"/registry/long/")
    assert wait_until(lambda: "a revision is too large" in cluster.masters[0].log)
    cluster.back_up()
    await_offered(cluster)


def test_a_time_at_which_the_recorder_was_frozen_has_a_warning(start):
    cluster = start(size=1)
    frozen = cluster.masters[0].list_recorder_processes()
    send(signal.SIGSTOP, frozen)
    missed = cluster.writer.write()
    time.sleep(5)
    send(signal.SIGCONT, frozen)
    await_offered(cluster)
    assert (
        "no recorder ran"
        in rules.check_time(cluster, cluster.open_timeline(), missed.acknowledged + 3).warning
    )


def advance_rotation(cluster, state):
    """Change the record, the bucket's secrets and then each master, with a backup in the middle."""
    bundle, key = bundle_when(state), names.secrets_key("c1")
    other = bundle.other and bundle.other.generation
    trust = Trust(serial=bundle.serial, issuer=bundle.generation, other=other)
    rotation = with_trust(cluster.record.rotation, trust, cluster.now())
    cluster.record = cluster.record.model_copy(update={"rotation": rotation})
    cluster.bucket.put(names.cluster_key("c1"), cluster.record.model_dump_json(by_alias=True).encode())
    cluster.bucket.put(key, encrypt_object(bundle.to_bytes(), load_key(cluster.bucket.provider), key))
    for master in cluster.masters:
        master.stop_recorder()
        master.stop_etcd()
        give_keys(master, state)
        master.restart_etcd()
        master.start_recorder()
        assert wait_until(lambda: all(one.is_healthy for one in cluster.masters))
        if master is cluster.masters[0]:
            assert cluster.back_up().encrypted
    cluster.password = bundle.backup_key
    return rules.await_recording(cluster)


def test_a_history_is_exact_from_every_snapshot_of_a_rotation(tmp_path, programs):
    with recorded_cluster(tmp_path, programs, bundle_when("original")) as cluster:
        cluster.back_up()
        rules.await_recording(cluster)
        *_, last = (advance_rotation(cluster, state) for state in ("trusting", "issuing", "completed"))

        store = TimelineStore(cluster.bucket, "c1", cluster.record.uid)
        assert [entry.trust_serial for entry in store.index.entries] == [3, 2, 1, 0]
        for base in store.index.entries:
            point = store.resolve_newest(base)
            assert point.revision >= last.revision
            rules.check_state(cluster, store, point)
        assert not store.load().damaged

        task = VerifyTask(cluster=cluster.record.key, date="")
        drilled = cluster._run(Drills(cluster.cloud).verify_backup, task).entry
        assert drilled.delta_proof.outcome is ProofOutcome.MATCH, drilled.delta_proof
