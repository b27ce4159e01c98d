"""A team's machine and bucket, as wdrip 0.3.0 leaves them: encrypted objects and no key index."""

import os
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property
from pathlib import Path
from uuid import uuid4

import yaml

from localcloud.oss.storage import ObjectStorage
from starters.local.access import write_access
from tests.forked import Program, run_module
from tests.localcloud.running import RunningCloud
from tests.wdrip.backup_entries import entry
from tests.world.examples import example_config
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.oss import Bucket
from wdrip.models.backup.index import SecondCopy
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.security.encryption import decrypt_object, encrypt_object, generate_key_file, read_key_id
from wdrip.security.key_file import MasterKey, read_keys
from wdrip.store.backups import BackupStore
from wdrip.store.keys.worker_check import KeyWatch
from wdrip.store.second_copies import second_bucket

ROOT = Path(__file__).parents[3]
DATE = "20260101-0000"
REGION = "cn-hangzhou"

State = tuple[dict[tuple[str, str], bytes], dict[str, bytes]]


class KeyChecks:
    """The key checks of one worker, without the pauses between them."""

    def __init__(self, environment: dict[str, str]) -> None:
        self._watch = KeyWatch(environment, f"{uuid4().hex}@test")
        self._environment = environment

    def run(self, times: int = 1) -> None:
        for _ in range(times):
            config = WdripConfig.load(self._environment)
            required, optional = self._watch._providers(config)
            for provider in (*required, *optional):
                self._watch._check(config, provider)


@dataclass
class Team:
    home: Path
    cloud: RunningCloud
    address: str
    bucket_name: str

    @classmethod
    def new(cls, home: Path, cloud: RunningCloud, address: str, bucket_name: str = "") -> "Team":
        team = cls(home, cloud, address, bucket_name or f"keys-{uuid4().hex[:12]}")
        write_access(team.config, "local", cloud.context.state_dir, address, team.key_file)
        document = yaml.safe_load(team.config.read_text(encoding="utf-8"))
        document["providers"][0]["provider"]["value"]["bucketName"] = team.bucket_name
        team.config.write_text(yaml.safe_dump(document), encoding="utf-8")
        return team

    def another_machine(self, name: str = "other") -> "Team":
        """The same bucket and Temporal server, and no key file."""
        return self.new(self.home.with_name(name), self.cloud, self.address, self.bucket_name)

    @property
    def config(self) -> Path:
        return self.home / ".wdrip" / "config"

    @property
    def key_file(self) -> Path:
        return self.home / ".wdrip" / "encryption.key"

    @property
    def keys(self) -> MasterKey:
        return read_keys(self.key_file)

    @cached_property
    def provider(self) -> Provider:
        return WdripConfig.load({"WDRIP_CONFIG": str(self.config)}).provider()

    @cached_property
    def bucket(self) -> Bucket:
        return Bucket(self.provider)

    @cached_property
    def copies(self) -> Bucket:
        return second_bucket(self.provider, f"{self.bucket_name}-copies", REGION)

    @cached_property
    def _storage(self) -> ObjectStorage:
        return ObjectStorage(self.cloud.context)

    def fill_and_wrap(self) -> "Team":
        """Like `fill`, after a worker has started once."""
        self.fill().check_keys()
        return self

    def fill(self) -> "Team":
        """Cluster `prod` during a recovery, with a copied backup; a backup of the deleted `gone`."""
        generate_key_file(self.key_file)
        self.add_cluster("prod")
        self.add_backup("prod", copied=True)
        staged = names.staged_secrets_key("prod", "a1")
        self.bucket.put(staged, encrypt_object(b"staged", self.keys, staged))
        self.bucket.put(names.previous_secrets_key("prod", "a1"), self.encrypt("prod", b"former"))
        self.add_backup("gone")
        return self

    def check_keys(self, **environment: str) -> "KeyChecks":
        """Start the key checks of a worker on this machine, and run the first."""
        checks = KeyChecks({"WDRIP_CONFIG": str(self.config), **environment})
        checks.run()
        return checks

    def configure(self, **values: object) -> None:
        """Change values of the first provider in the configuration file."""
        document = yaml.safe_load(self.config.read_text(encoding="utf-8"))
        document["providers"][0]["provider"]["value"].update(values)
        self.config.write_text(yaml.safe_dump(document), encoding="utf-8")
        for cached in ("provider", "bucket", "copies"):
            vars(self).pop(cached, None)

    def add_provider(self, name: str, **values: object) -> None:
        """Add a provider that differs from the first one in these values, and a context of the same name."""
        document = yaml.safe_load(self.config.read_text(encoding="utf-8"))
        value = document["providers"][0]["provider"]["value"] | values
        document["providers"].append({"name": name, "provider": {"name": "alibaba", "value": value}})
        document["contexts"].append({"name": name, "context": {"provider-key": name}})
        self.config.write_text(yaml.safe_dump(document), encoding="utf-8")

    def new_access_key(self, *actions: str) -> dict[str, str]:
        """Issue a permanent access key, and return it as a provider's values. Default: the least policy."""
        statement = {"Effect": "Allow", "Action": list(actions), "Resource": "*"}
        policy = {"Version": "1", "Statement": [statement]} if actions else least_policy([self.bucket_name])
        issued = self.cloud.context.accounts.issue("user/other", policy, datetime.now(UTC))
        return {"accessKeyId": issued.access_key_id, "accessKeySecret": issued.access_key_secret}

    def use_temporary_credentials(self) -> None:
        policy, now = least_policy([self.bucket_name]), datetime.now(UTC)
        issued = self.cloud.context.accounts.issue("assumed-role/wdrip/test", policy, now, timedelta(hours=1))
        self.configure(
            accessKeyId=issued.access_key_id,
            accessKeySecret=issued.access_key_secret,
            securityToken=issued.security_token,
        )

    def encrypt(self, cluster: str, content: bytes, key: MasterKey | None = None) -> bytes:
        return encrypt_object(content, key or self.keys, names.secrets_key(cluster))

    def add_cluster(self, name: str, key: MasterKey | None = None) -> None:
        now = datetime.now(UTC)
        record = ClusterRecord(
            name=name,
            uid=f"uid-{name}",
            provider=self.provider.key,
            region=REGION,
            phase=Phase.RUNNING,
            config=example_config(name),
            asked=Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd 1.6.20"),
            created=now,
            updated=now,
        )
        bucket = self.bucket
        bucket.ensure()
        bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
        bucket.put(names.secrets_key(name), self.encrypt(name, name.encode(), key))

    def add_backup(
        self, name: str, date: str = DATE, *, copied: bool = False, key: MasterKey | None = None
    ) -> None:
        now, copy = datetime.now(UTC), None
        encrypted = self.encrypt(name, f"{name} at {date}".encode(), key)
        self.bucket.ensure()
        self.bucket.put(names.backup_secrets_key(name, date), encrypted)
        if copied:
            copy = SecondCopy(bucket=self.copies.name, region=REGION, due_since=now, copied_at=now)
            self.copies.ensure()
            self.copies.put(names.backup_secrets_key(name, date), encrypted)
            self.copies.put(names.backup_key(name, date), b"snapshot")
        made = entry(date, name=name, key_id=read_key_id(encrypted), second_copy=copy)
        BackupStore(self.bucket, name).write_entry(made)

    def objects(self, suffix: str = "") -> dict[tuple[str, str], bytes]:
        """Everything in both buckets, by bucket and key, read from the cloud's disk."""
        storage, objects = self._storage, {}
        for bucket in (self.bucket.name, self.copies.name):
            for stored in storage.scan(bucket):
                if stored.key.endswith(suffix):
                    (file,) = storage.blobs.open(stored.blobs)
                    with file:
                        objects[bucket, stored.key] = file.read()
        return objects

    def state(self) -> "State":
        """The content of both buckets, and of the key file's folder."""
        return self.objects(), {path.name: path.read_bytes() for path in self.key_file.parent.iterdir()}

    def list_encrypted_objects(self) -> dict[tuple[str, str], bytes]:
        return self.objects(".sealed")

    def fingerprints(self) -> set[str]:
        """The fingerprints of the keys that objects are encrypted with."""
        return {read_key_id(content) for content in self.list_encrypted_objects().values()}

    def secrets(self, keys: MasterKey | None = None) -> dict[str, bytes]:
        """The content of every encrypted object, decrypted as the activities do it."""
        decrypted = {}
        for (bucket, key), content in self.list_encrypted_objects().items():
            cluster = key.split("/")[2].removesuffix(".sealed")
            purpose = key if "staged" in key else names.secrets_key(cluster)
            decrypted[bucket.removeprefix(self.bucket_name) + key] = decrypt_object(
                content, keys or self.keys, purpose
            )
        return decrypted

    def restore(self, state: State) -> None:
        """Put the buckets and the key file's folder back into an earlier state."""
        (objects, files), current = state, self.objects()
        buckets = {bucket.name: bucket for bucket in (self.bucket, self.copies)}
        for bucket, key in current.keys() - objects.keys():
            buckets[bucket].delete(key)
        for (bucket, key), content in objects.items() - current.items():
            buckets[bucket].put(key, content)
        for path in self.key_file.parent.iterdir():
            path.unlink()
        for name, content in files.items():
            self.key_file.with_name(name).write_bytes(content)
            self.key_file.with_name(name).chmod(0o600)

    def worker(self, **environment: str) -> AbstractContextManager[Program]:
        """`python -m worker` on this machine. It checks its keys every second."""
        base = {"HOME": str(self.home), "TEMPORAL_ADDRESS": self.address, "PATH": os.environ["PATH"]}
        constants = {"wdrip.store.keys.worker_check.CHECK_SECONDS": 1}
        return run_module("worker", environment=base | environment, constants=constants)


def error_line(stderr: str) -> str:
    """The command's one error."""
    (line,) = (line for line in stderr.splitlines() if line.startswith("wdrip: "))
    return line
