"""Plays seeded faults against a recorded cluster, in rounds. After each, the faults end and all is checked.

A seed fixes the faults, their order and their durations, but not how they interleave with the recorders.
"""

import random
import signal
import time
from contextlib import suppress
from functools import partial
from unittest.mock import patch

from tests.localcloud.running import wait_until
from tests.recording import rules
from tests.recording.cluster import HEARTBEAT_SECONDS, UPLOAD_SECONDS, recorded_cluster
from tests.recording.master import is_stopped, send
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.deltas import RECORDER_PREFIX

FAULTS = {
    "kill_recorder": 4,
    "hand_over": 2,
    "freeze_recorder": 4,
    "cut_off": 4,
    "move_leader": 1,
    "restart_member": 2,
    "replace_member": 1,
    "lose_quorum": 1,
    "force_older_data": 2,
    "compact": 2,
    "write_large_values": 2,
    "pause_writes": 1,
    "back_up": 4,
    "retain": 3,
    "break_master_clock": 2,
    "break_worker_clock": 2,
    "recover": 1,
    "check": 1,
}
"""The methods of `History` that a round chooses from, with their weights."""

_SAMPLED_TIMES = 12
_CALM_SECONDS = 2
_SETTLING_SECONDS = 2 * UPLOAD_SECONDS + HEARTBEAT_SECONDS
"""A fault also affects the times just before it, whose delta was not written yet."""


class History:
    def __init__(self, cluster, seed):
        self.cluster, self.writer, self.random = cluster, cluster.writer, random.Random(seed)
        self.log = []
        self._began = self._round_began = time.time()
        self._repairs = []
        """When each lasting fault ends, and the function that ends it."""
        self._calm_times = []
        self._needs_snapshot = False
        """True if a fault of this round may have left a gap, or begun a history."""
        self._forks = []
        """For each rollback of etcd: the dates of the snapshots before it, the names of the deltas that were
        written before it, and the names of those that were uploaded."""
        self._forked_histories = set()
        self._recovered = None
        """The state that the last recovery produced, until a backup follows it."""

    def play_round(self, faults):
        self._round_began = time.time()
        for fault in faults:
            self._note(fault)
            getattr(self, fault)()
            self._wait(self.random.choice((0, 0.5, 1, 3)))
        self._wait(max((due - time.time() for due, _ in self._repairs), default=0))
        self.check()
        self._note("the faults have ended")
        self._await_calm()
        self.check()

    def kill_recorder(self):
        master = self._choose_master()
        master.stop_recorder()
        self._repair_later(master, master.start_recorder)

    def hand_over(self):
        """Kill the holder just after a manifest, before it has told its peers how far it has uploaded."""
        holder, key = self.cluster.find_holder(), f"{RECORDER_PREFIX}position"
        # Each history that a rollback of etcd has begun has a key of its own.
        if begun := holder.etcdctl("get", f"{RECORDER_PREFIX}history", "--print-value-only").split():
            key += f"/{begun[1]}"
        position = holder.etcdctl("get", key, "--print-value-only").strip()
        self._wait(2 * UPLOAD_SECONDS)
        self.retain()
        self._wait(2 * UPLOAD_SECONDS)
        holder.stop_recorder()
        holder.etcdctl("put", key, position)
        self._repair_later(holder, holder.start_recorder)

    def freeze_recorder(self):
        master, part = self._choose_master(), self.random.choice(("all", "script", "watch"))
        processes = master.list_recorder_processes("etcdctl.* watch" if part == "watch" else ".")
        frozen = processes[:1] if part == "script" else processes
        send(signal.SIGSTOP, frozen)
        self._repair_later(master, partial(send, signal.SIGCONT, frozen))

    def cut_off(self):
        for master in self.cluster.masters if self.random.random() < 0.3 else [self._choose_master()]:
            master.cut_off()
            self._repair_later(master, partial(master.cut_off, cut=False))

    def move_leader(self):
        self.cluster.move_leader(self._choose_master())

    def restart_member(self):
        master = self._choose_master()
        master.stop_etcd()
        self._wait(self.random.choice((0, 2, 6)))
        master.restart_etcd()
        assert wait_until(lambda: master.is_healthy)

    def replace_member(self):
        self.cluster.grow()
        self.cluster.remove(self._choose_master())
        self.cluster.grow()

    def lose_quorum(self):
        """Back up a survivor, as the offer of a recovery does. Then the other members return."""
        self.cluster.grow()
        survivor = self._choose_master()
        others = [master for master in self.cluster.masters if master is not survivor]
        with self.writer.lock:
            self.writer.write()
            for master in others:
                master.stop_etcd()
            # The survivor may have nothing newer than the last snapshot.
            with suppress(PermanentError):
                entry = self.cluster.back_up(from_survivor=True)
                self._note(f"  {entry.date}: revision {entry.revision} of {entry.history}")
            for master in others:
                master.restart_etcd()
            assert wait_until(lambda: all(master.is_healthy for master in self.cluster.masters))
        self._needs_snapshot = True

    def force_older_data(self):
        """Continue with one member that has lagged, or whose disk is rolled back."""
        master, how = self._choose_master(), self.random.choice(("lagging", "etcd's disk", "all disks"))
        is_lagging = how == "lagging" and len(self.cluster.masters) == 3
        self._note(f"  {how}")
        self._keep_consistent_disk(master, master.stop_etcd if is_lagging else master.save_disk)
        self._wait(self.random.choice((0.3, 2, 6)))
        if self.random.random() < 0.3 and not is_lagging:
            self.back_up()
        with self.writer.lock:
            self.writer.end_branch()
            self.cluster.keep_only([master])
            master.stop_etcd()
            # The recorder finishes a delta that etcd has just confirmed.
            time.sleep(1)
            spooled, uploaded = master.list_spool(), set(map(_name, rules.list_all_deltas(self.cluster)))
            self._forks.append((set(self.cluster.snapshot_branches), {*spooled, *uploaded}, uploaded))
            self._forked_histories |= {entry.history for entry in self.cluster.open_timeline().index.entries}
            if not is_lagging:
                master.roll_back_disk(with_recorder=how == "all disks")
            master.restart_etcd(alone=True)
            self.writer.follow_rollback()
        self._needs_snapshot = True
        self._wait(self.random.choice((0, 4, 12)))

    def compact(self):
        with self.writer.lock:
            revision = self.writer.write().revision - self.random.choice((0, 1, 20))
            self.writer.request("kv/compaction", {"revision": max(1, revision)})
        self._needs_snapshot = True

    def write_large_values(self):
        self.writer.write_large_values(self.random.choice((1, 10)))

    def pause_writes(self):
        self.writer.is_quiet = True
        self._repair_later(None, partial(setattr, self.writer, "is_quiet", False))

    def back_up(self):
        entry = self.cluster.back_up()
        self._note(f"  {entry.date}: revision {entry.revision} of {entry.history}")
        self._recovered = None
        if self.random.random() < 0.7:
            self.retain()

    def retain(self):
        self.cluster.retain()

    def break_master_clock(self):
        master = self._choose_master()
        master.set_clock_error(self.random.choice((-3600, -20, -8, -2, 2, 8, 20, 3600)))
        if self.random.random() < 0.7:
            master.reboot_recorder()

    def break_worker_clock(self):
        self.cluster.worker_clock_error = self.random.choice((-600, -15, 15, 600))

    def recover(self):
        """Lose all masters, and recover a time or the newest state. Then perhaps lose them again."""
        at = self.random.uniform(self._began, time.time()) if self.random.random() < 0.6 else None
        self._recover(at)
        if self.random.random() < 0.4:
            self._recover(None)
        self.back_up()

    def check(self):
        def list_usable(base, deltas):
            for dates, written, uploaded in self._forks:
                if base.date in dates:
                    return [delta for delta in deltas if _name(delta) in uploaded]
                deltas = [delta for delta in deltas if _name(delta) not in written]
            return deltas

        rules.check_newest(self.cluster, list_usable)
        store, now = self.cluster.open_timeline(), time.time()
        # Only reading the deltas shows that they fork, or do not continue a survivor's snapshot.
        certain = [
            chain
            for chain in store.load().chains
            if chain.history not in self._forked_histories and chain.bases[0].marker
        ]
        for number in range(_SAMPLED_TIMES):
            at = self.random.uniform(self._round_began if number % 4 else self._began, now)
            result = rules.check_time(self.cluster, store, at)
            if isinstance(result, InvalidInput):
                rules.check_rejection(certain, at, result)
        for at in self._calm_times:
            result = rules.check_time(self.cluster, store, at)
            # Retention may have deleted the snapshot of an earlier round.
            has_expired = isinstance(result, InvalidInput) and at < self._round_began
            assert has_expired or not getattr(result, "warning", result), f"{rules.to_datetime(at)}: {result}"
        crashes = [
            line for master in self.cluster.all_masters for line in master.log.splitlines() if "ERROR" in line
        ]
        assert not crashes

    def _keep_consistent_disk(self, master, keep):
        """Stop the member or copy its disk, with `keep`, when the last entries of its log change nothing.

        `--force-new-cluster` discards an entry whose commit is not on disk yet, even if the database has it.
        New members would then differ from this one, and etcd would have no single state to compare with.
        """
        recorders = [pid for one in self.cluster.masters for pid in one.list_recorder_processes()]
        running = [pid for pid in recorders if not is_stopped(pid)]
        with self.writer.lock:
            send(signal.SIGSTOP, running)
            for _ in range(2):
                master.etcdctl("del", "/nothing")
            keep()
            send(signal.SIGCONT, running)

    def _recover(self, at):
        with self.writer.lock:
            try:
                plan = self.cluster.offer(at and rules.to_datetime(at))
            except InvalidInput:
                at, plan = None, self.cluster.offer()
            revision = (plan.point or plan.backup).revision
            self._note(f"  revision {revision} after {plan.backup.date}")
            self.cluster.restore(plan)
            state = self.writer.branch.initial
        branches = rules.find_real_branches(self.writer.branches[:-1], state, revision)
        if at and not plan.point.warning:
            rules.check_currency(branches, revision, at)
        if self._recovered not in (None, state):
            raise rules.WrongStateError("the recovery has not restored what the last one produced")
        self._recovered = state

    def _await_calm(self):
        """Check that recording resumes, and let some time pass without a fault."""
        self.cluster.worker_clock_error = 0
        self.cluster.grow()
        write = rules.await_recording(self.cluster)
        # Masters that were cut off still upload their spools.
        if not wait_until(lambda: rules.is_offered(self.cluster, write), 0 if self._needs_snapshot else 30):
            assert self._needs_snapshot, "changes are lost without a compaction or a rollback of etcd"
            assert rules.asks_for_snapshot(self.cluster, write) or rules.is_offered(self.cluster, write)
            self.back_up()
            write = rules.await_recording(self.cluster)
            assert wait_until(lambda: rules.is_offered(self.cluster, write)), (
                "a snapshot has not ended the gap"
            )
        self._needs_snapshot = False
        # During a takeover, a machine that is ahead in the queue can record briefly. A takeover that has
        # failed logs no end, so this wait may time out.
        wait_until(lambda: not any(master.is_taking_over for master in self.cluster.masters), 30)
        time.sleep(_SETTLING_SECONDS)
        self._calm_times = [
            *self._calm_times[::3],
            *(time.time() + self.random.uniform(0, _CALM_SECONDS) for _ in range(3)),
        ]
        time.sleep(_CALM_SECONDS + _SETTLING_SECONDS)
        rules.await_recording(self.cluster)

    def _choose_master(self):
        """Return a master, most often the one that records."""
        choice = self.random.randrange(6)
        return (
            self.cluster.find_holder()
            if choice > 2
            else self.cluster.masters[choice % len(self.cluster.masters)]
        )

    def _repair_later(self, master, repair):
        def repair_unless_gone():
            if master is None or master.exists:
                repair()

        self._repairs.append((time.time() + self.random.choice((1, 3, 8, 14, 25)), repair_unless_gone))

    def _wait(self, seconds):
        """Let time pass, and end the faults that are due."""
        end = time.time() + seconds
        while True:
            now = time.time()
            due, self._repairs = (
                [one for one in self._repairs if one[0] <= now],
                [one for one in self._repairs if one[0] > now],
            )
            for _, repair in due:
                repair()
            if now >= end:
                return
            time.sleep(0.1)

    def _note(self, text):
        self.log.append(f"{rules.to_datetime(time.time()):%H:%M:%S.%f} {text}")


def _name(delta):
    return delta.key.rpartition("/")[2]


def choose_rounds(seed, count):
    choose = random.Random(seed)
    return [choose.choices(list(FAULTS), list(FAULTS.values()), k=choose.randint(3, 8)) for _ in range(count)]


def play(folder, programs, bundle, seed, rounds):
    """Play rounds of faults on a new cluster. With few base snapshots, retention also deletes deltas."""
    with (
        recorded_cluster(folder, programs, bundle, seed) as cluster,
        patch("wdrip.planning.backup.continuous.MAX_BASES", 4),
    ):
        history = History(cluster, seed)
        try:
            history.back_up()
            rules.await_recording(cluster)
            for faults in rounds:
                history.play_round(faults)
        except Exception as error:
            error.add_note("\n".join((f"--- seed {seed}:", *history.log)))
            raise
