"""A cluster that is backed up on an in-memory cloud, whose machines simulate the snapshot scripts."""

import hashlib
import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from activities.backup.backups import Backups
from activities.backup.drills import Drills
from activities.tasks import BackupTask, VerifyTask
from tests.activities.conftest import Run
from tests.activities.indexed import add_to_index
from tests.activities.scripted import ScriptedCloud, ScriptedMachines
from tests.activities.step_helpers import REPORT
from tests.wdrip.backup_entries import NO_TIERS
from tests.world.cloud import MemoryBucket
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import BackupRequest, RetentionResult, VerifyResult
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.nodes.launcher import ExitCode
from wdrip.store.backups import BackupStore

SNAPSHOT = b"a snapshot of etcd"
CIPHERTEXT = b"what nobody can read"
WITHOUT_QUORUM = REPORT.replace('"health": true', '"health": false').replace(
    '"member_id": 2, "revision": 5', '"member_id": 2, "revision": 7'
)
"""Both members answer, at revisions 5 and 7, and neither reaches the other."""
DAMAGED = "its sha256 is not the one of the index"


@dataclass
class BackupMachines(ScriptedMachines):
    """Machines whose snapshot is SNAPSHOT. A drill passes only if the bucket has exactly that."""

    oss: MemoryBucket = field(default_factory=MemoryBucket)
    copies: MemoryBucket = field(default_factory=MemoryBucket)
    """The second bucket."""
    early_upload_fails: bool = False
    """True if the parts uploaded while the snapshot is taken do not arrive."""
    refused: str = ""
    """The operation that fails."""
    read_only_ip: str = ""
    """Address of the machine whose etcd member accepts no writes."""
    exit_code: ExitCode = ExitCode.UPLOAD_FAILED
    """How it fails; by default because the bucket rejects the transfer."""

    def command_result(self, invocation_id: str, instance_id: str) -> CommandResult | None:
        _, name, content = self.commands[int(invocation_id.removeprefix("t-")) - 1]
        found = re.search(r"(wdrip-index|wdrip-copies)/(wdrip/backup/[^?\"]+)", content)
        output = "done"
        if name == self.refused:
            return CommandResult(instance_id, "Failed", self.exit_code, "503", 0, "", "")
        if name == "take-snapshot" and f"WDRIP_IP={self.read_only_ip}\n" in content:
            return CommandResult(instance_id, "Failed", ExitCode.NOT_IN_TIME, "cannot write", 0, "", "")
        if name == "take-snapshot":
            encrypt = "WDRIP_ENCRYPT=yes" in content
            ahead = (
                "" if self.early_upload_fails else self._sent(content, CIPHERTEXT if encrypt else SNAPSHOT)
            )
            output = f"wdrip-parts {{{ahead}}}\nwdrip-result {_facts(content)}"
            if encrypt:
                digest = hashlib.sha256(CIPHERTEXT).hexdigest()
                output += "\nwdrip-encrypted " + json.dumps({"sha256": digest, "size": len(CIPHERTEXT)})
        elif name == "upload-parts":
            sealed = "WDRIP_FILE=snapshot.enc" in content
            output = f"wdrip-parts {{{self._sent(content, CIPHERTEXT if sealed else SNAPSHOT)}}}"
        elif name == "copy-snapshot":
            output = f"wdrip-parts {{{self._sent(content, SNAPSHOT)}}}"
        elif name == "verify-snapshot" and found:
            good = CIPHERTEXT if "WDRIP_ENCRYPTED=yes" in content else SNAPSHOT
            bucket = self.oss if found[1] == self.oss.name else self.copies
            ok = bucket.objects[found[2]] == good
            output = "wdrip-result " + json.dumps({"ok": ok, "reason": "" if ok else DAMAGED})
        elif name != "renew-recorder":
            return super().command_result(invocation_id, instance_id)
        output += _confirm_credential(content)
        return CommandResult(instance_id, "Success", 0, output, 0, "", "")

    def _sent(self, content: str, file: bytes) -> str:
        """The file arrives in the bucket as the one part that it has."""
        found = re.search(r"\?partNumber=1&uploadId=([\w-]+)", content)
        if found is None:
            return ""
        bucket = self.oss if found[1] in self.oss.uploads else self.copies
        bucket.uploads[found[1]][1] = file
        return f'"1":"{hashlib.md5(file).hexdigest()}"'


def _confirm_credential(content: str) -> str:
    found = re.search(r'(\S+) >"\$private/credential"', content)
    return "\nwdrip-credential " + hashlib.sha256(f"{found[1]}\n".encode()).hexdigest() if found else ""


def _facts(content: str) -> str:
    marker = re.search(r"WDRIP_MARKER=(\S+)", content)
    assert marker
    writes = "WDRIP_QUORUM=yes" in content
    return json.dumps(
        {
            "sha256": hashlib.sha256(SNAPSHOT).hexdigest(),
            "size": len(SNAPSHOT),
            "revision": 100,
            "total_keys": 50,
            "live_keys": 40 if writes else None,
            "marker": marker[1] if writes else "",
            "etcd_version": "3.4.23",
            "history": "c" * 16,
        }
    )


def backed_up_cloud(folder: Path) -> ScriptedCloud:
    """A cloud whose machines take and send backups."""
    made = ScriptedCloud(folder)
    stock(made)
    made.machines = BackupMachines(report=REPORT, oss=made.oss, copies=made.copies)
    return made


def running(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """Store a running cluster of two masters that retains two unencrypted backups."""
    policy = BackupPolicy(keep=2, tiers=NO_TIERS, encrypt=False)
    config = record.config.model_copy(update={"backup": policy})
    running = record.model_copy(update={"phase": Phase.RUNNING, "config": config})
    cloud.oss.objects[names.secrets_key(record.name)] = b"sealed"
    text = running.model_dump_json(by_alias=True).encode()
    cloud.oss.objects[names.cluster_key(record.name)] = text
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    for name in ("i-m1", "i-m2"):
        cloud.machines.add(name, tags, names.ROLE_MASTER)
    return running


ALL_OBJECTS = ["backup.json", "claim.json", "cluster.json", "secrets.sealed", "snapshot.db"]


@dataclass
class Harness:
    """Calls the backup activities as the workflows do."""

    cloud: ScriptedCloud
    run: Run
    record: ClusterRecord

    @property
    def key(self) -> ClusterKey:
        return add_to_index(self.cloud, self.record)

    @property
    def store(self) -> BackupStore:
        return BackupStore(self.cloud.bucket(""), self.record.name)

    @property
    def objects(self) -> dict[str, bytes]:
        return self.cloud.oss.objects

    def take(self, attempt: str, *, from_survivor: bool = False) -> BackupEntry:
        task = BackupTask(cluster=self.key, reason="by hand", attempt_id=attempt, from_survivor=from_survivor)
        entry: BackupEntry = self.run(Backups(self.cloud.clients()).take_backup, task)
        return entry

    def retain(self) -> RetentionResult:
        retained: RetentionResult = self.run(Backups(self.cloud.clients()).retain_backups, self.key)
        return retained

    def verify(self, date: str = "") -> VerifyResult:
        task = VerifyTask(cluster=self.key, date=date)
        verified: VerifyResult = self.run(Drills(self.cloud.clients()).verify_backup, task)
        return verified

    def due(self) -> str:
        request = BackupRequest(cluster=self.record.name, provider="alibaba.test", reason="on schedule")
        date: str = self.run(Drills(self.cloud.clients()).find_due_drill, request)
        return date

    def keys(self, date: str) -> list[str]:
        folder = f"{names.backup_folder(self.record.name)}{date}/"
        return [key.removeprefix(folder) for key in sorted(self.objects) if key.startswith(folder)]


def commands(cloud: ScriptedCloud) -> list[str]:
    return [name for _, name, _ in cloud.machines.commands]


def store_members(harness: Harness, *leaders: bool, split: bool = False) -> None:
    """Store these healthy members, on the machines i-m1, i-m2, …, as the last known ones."""
    members = tuple(
        EtcdMember(
            id=str(number),
            name=f"192.168.0.{number}.i-m{number}",
            peer_url=f"https://192.168.0.{number}:2380",
            leader=leader,
            health=Health.HEALTHY,
        )
        for number, leader in enumerate(leaders, 1)
    )
    memory = StoredMemory(
        cluster_uid=harness.record.uid,
        version=1,
        at=datetime.now(UTC),
        memory=Memory(last_members=members, split=split),
    )
    harness.objects[names.memory_key(harness.record.name)] = memory.model_dump_json().encode()
