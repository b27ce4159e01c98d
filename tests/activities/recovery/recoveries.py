"""Fixtures for the recovery activities: a running cluster on a scripted cloud, and its backups."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Any

from activities.tasks import RecoverTask
from tests.activities.indexed import add_to_index
from tests.activities.scripted import ScriptedCloud
from tests.wdrip.backup_entries import entry
from tests.world.examples import example_config
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.models.backup.index import BackupEntry, Quality
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.models.recovery.stages import list_stages
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.store.backups import BackupStore

NEWEST, OLDER = "20211002-1024", "20211002-1014"
ATTEMPT = "attempt"
SNAPSHOT = b"a snapshot of etcd"
OLD = "old"
"""Another cluster, whose backups are brought onto this one."""


@cache
def secrets_of(cluster: str) -> SecretsBundle:
    """Return a cluster's secrets. Cached, because generating keys is slow."""
    return SecretsBundle.new("abcdef.0123456789abcdef")


@dataclass
class Recovery:
    """The cluster that is recovered, and what activities are run with."""

    cloud: ScriptedCloud
    run: Callable[..., Any]
    record: ClusterRecord

    @property
    def objects(self) -> dict[str, bytes]:
        """The bucket."""
        return self.cloud.oss.objects

    @property
    def old(self) -> ClusterRecord:
        """The other cluster; its Services have another domain."""
        config = example_config(OLD)
        network = config.network.model_copy(update={"domain": "old.domain"})
        config = config.model_copy(update={"network": network})
        return self.record.model_copy(update={"name": OLD, "uid": "uid-old", "config": config})

    def tags(self) -> dict[str, str]:
        """Those of this very cluster's machines."""
        return {names.TAG_CLUSTER: self.record.name, names.TAG_CLUSTER_UID: self.record.uid}

    def add(self, instance_id: str, role: str, status: str = "Running", *, recovery: str = "") -> Instance:
        """A machine of the cluster. recovery: the attempt that built it, or that retired it as a master."""
        tags = {**self.tags(), **({names.TAG_RECOVERY: recovery} if recovery else {})}
        if role == names.ROLE_RETIRED:
            tags[names.TAG_FORMER_ROLE] = names.ROLE_MASTER
        return self.cloud.machines.add(instance_id, tags, role, status=status)

    def machine(self, instance_id: str) -> tuple[str, str]:
        """Its role and its status."""
        found = self.cloud.machines.machines[instance_id]
        return found.tags[names.TAG_ROLE], found.status

    def operations(self) -> list[tuple[str, str]]:
        """Return the operations that ran on machines, in order, as instance id and name."""
        return [(where, name) for where, name, _ in self.cloud.machines.commands]

    def script(self, operation: str) -> str:
        """The text of the latest operation of that name."""
        return [content for _, name, content in self.cloud.machines.commands if name == operation][-1]

    def waits_for_images(self) -> list[bool]:
        """Return for each command that installs the package whether it waits for the container images."""
        commands = self.cloud.machines.commands
        return ["WDRIP_MILESTONE=''" in script for _, name, script in commands if name == "install-package"]

    def back_up(
        self,
        date: str = NEWEST,
        quality: Quality = Quality.SOUND,
        *,
        of: ClusterRecord | None = None,
        **changes: Any,
    ) -> BackupEntry:
        """Store a complete backup in the bucket; by default of the cluster itself."""
        record = of or self.record
        facts = {"name": record.name, "cluster_uid": record.uid, "size": len(SNAPSHOT)}
        made = entry(date, quality, **{**facts, **changes})
        beside = names.backup_secrets_key(record.name, date)
        self.objects[made.path] = SNAPSHOT
        text = record.model_dump_json(by_alias=True).encode()
        self.objects[names.backup_config_key(record.name, date)] = text
        self.objects[beside] = self.sealed(secrets_of(record.name), names.secrets_key(record.name))
        self.store(record.name).write_entry(made)
        return made

    def store(self, cluster: str) -> BackupStore:
        """The backups of that cluster."""
        return BackupStore(self.cloud.bucket(""), cluster)

    def task(self, backup: BackupEntry, machine: Instance | None = None) -> RecoverTask:
        """Restore this backup. machine: the new master, once there is one."""
        new = machine and MachineRecord(
            instance_id=machine.instance_id,
            private_ip=machine.private_ip,
            zone_id=machine.zone_id,
            role=names.ROLE_MASTER,
        )
        plan = RecoveryPlan(
            target=self.record.name,
            source=backup.name,
            backup=backup,
            loss="something",
            wanted_masters=1,
            steps=list_stages(in_place=backup.name == self.record.name),
        )
        return RecoverTask(
            cluster=add_to_index(self.cloud, self.record), plan=plan, attempt_id=ATTEMPT, machine=new
        )

    def sealed(self, bundle: SecretsBundle, key: str) -> bytes:
        """Encrypt the secrets for that bucket key."""
        return encrypt_object(bundle.to_bytes(), load_key(self.cloud.provider("")), key)

    def opened(self, key: str, sealed_for: str = "") -> SecretsBundle:
        """Decrypt the secrets stored under that bucket key."""
        plain = decrypt_object(self.objects[key], load_key(self.cloud.provider("")), sealed_for or key)
        return SecretsBundle.from_bytes(plain)
