"""Masters in sandboxes whose recorders share one real etcd, and upload to the local cloud's OSS."""

import base64
import json
import os
import signal
from dataclasses import dataclass, field
from pathlib import Path

from tests.localcloud.running import wait_until
from tests.wdrip.nodes.etcd_machine import EtcdMachine
from wdrip.clients.oss import Bucket
from wdrip.clients.oss_forms import sign_upload_form
from wdrip.models.backup.deltas import MAX_DELTA_BYTES, Delta, DeltaEvent, deltas_folder, is_recorded
from wdrip.models.backup.index import SnapshotFacts
from wdrip.nodes import backup_operations, recorder_operations
from wdrip.security.bundle import SecretsBundle
from wdrip.security.snapshot_cipher import encrypt_for_command
from wdrip.store.deltas import decode_delta, list_deltas

PLAIN = "/run/wdrip-recorder"


@dataclass
class Recording:
    folder: Path
    programs: Path
    bundle: SecretsBundle
    bucket: Bucket
    masters: list[EtcdMachine] = field(default_factory=list)
    snapshots: int = 0

    def add_master(self, spool_bytes: int = recorder_operations.MAX_SPOOL_BYTES) -> EtcdMachine:
        """Add a master whose recorder is installed, but not started. The first one runs etcd."""
        master = EtcdMachine(self.folder, self.programs, self.bundle)
        self.masters.append(master)
        # A sandbox's etcd does not listen on 127.0.0.1.
        redirected = f'"${{@/127.0.0.1:2379/{self.masters[0].ip}:2379}}"'
        master.program("etcdctl", f"#!/bin/bash\nexec {self.programs}/etcdctl {redirected}\n")
        systemctl = master.path("/usr/local/sbin/systemctl").read_text()
        master.program("systemctl", systemctl.replace("\n", "\n[[ ${!#} != wdrip-recorder ]] || exit 0\n", 1))
        if len(self.masters) == 1:
            master.start_etcd()
        else:
            master.path("/run/units").mkdir()
            master.path("/run/units/etcd.pid").write_text(
                self.masters[0].path("/run/units/etcd.pid").read_text()
            )
        result = master.launch(recorder_operations.install_recorder(0.4, 1, spool_bytes))
        assert result.code == 0, result.output
        return master

    def credential(self) -> str:
        folder = deltas_folder("c1", "uid")
        form = sign_upload_form(self.bucket.provider, folder, MAX_DELTA_BYTES)
        text = recorder_operations.render_credential(form.url, form.fields, folder, form.expires_at)
        return encrypt_for_command(text, self.bundle.backup_key)

    def take_snapshot(self, *, continuous: bool = True) -> SnapshotFacts:
        master, credential = self.masters[0], self.credential()
        self.snapshots += 1
        date = f"20260101-{self.snapshots:04d}"
        operation = backup_operations.take_snapshot(date, master.ip, "uid", continuous=continuous)
        result = master.launch(recorder_operations.with_credential(operation, credential))
        assert recorder_operations.is_delivered(credential, result.output) == continuous, result.output
        return backup_operations.parse_snapshot_facts(result.output)

    def write(self, *arguments: str) -> int:
        """Run etcdctl, and return the revision."""
        return json.loads(self.masters[0].etcdctl(*arguments, "--write-out=json"))["header"]["revision"]

    def read_keys(self, revision: int) -> dict[bytes, bytes]:
        found = self.masters[0].etcdctl("get", "", "--prefix", f"--rev={revision}", "--write-out=json")
        pairs = ((one["key"], one.get("value", "")) for one in json.loads(found)["kvs"])
        decoded = {base64.b64decode(key): base64.b64decode(value) for key, value in pairs}
        return {key: value for key, value in decoded.items() if is_recorded(key)}

    def deltas(self) -> list[Delta]:
        return list_deltas(self.bucket, "c1", "uid")

    def revisions(self) -> set[int]:
        return {n for delta in self.deltas() for n in range(delta.first_revision, delta.last_revision + 1)}

    def events(self) -> list[DeltaEvent]:
        key = self.bundle.backup_key
        return [
            event for delta in self.deltas() for event in decode_delta(delta, self.bucket.get(delta.key), key)
        ]

    def await_revision(self, revision: int) -> None:
        assert wait_until(lambda: revision in self.revisions()), [read_log(one) for one in self.masters]

    def assert_complete(self, first: int, last: int) -> None:
        """Wait for the deltas, and check that they turn the keys of one revision into those of the other."""
        self.await_revision(last)
        assert self.revisions() >= set(range(first + 1, last + 1))
        events = sorted(self.events(), key=lambda event: event.revision)
        keys = self.read_keys(first) | {e.key: e.value for e in events if first < e.revision <= last}
        assert {key: value for key, value in keys.items() if value is not None} == self.read_keys(last)


def start_recorder(master: EtcdMachine) -> None:
    master.run(
        "systemd-run --unit=recorder bash -c 'exec /usr/local/lib/wdrip/recorder &>>/run/recorder.log'"
    )


def stop_recorder(master: EtcdMachine, how: signal.Signals = signal.SIGTERM) -> None:
    pid_file = master.path("/run/units/recorder.pid")
    os.killpg(int(pid_file.read_text()), how)
    pid_file.unlink()


def read_log(master: EtcdMachine) -> str:
    log = master.path("/run/recorder.log")
    return log.read_text() if log.exists() else ""


def await_log(master: EtcdMachine, text: str) -> None:
    assert wait_until(lambda: text in read_log(master)), read_log(master)
