"""The commands, workflows and activities for a backup's objects, on real Temporal and the local cloud's OSS.

There are no machines: a backup is the objects that the cluster's API listed, and the sandbox only dumps them.
"""

import io
import json
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

import pytest
from temporalio import activity
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from activities.support.clients import ConfiguredClients
from activities.tasks import BackupTask
from starters import cli
from tests.dumps import dump_lines, write_dump
from tests.starters.conftest import Backend, User, cloud_at, make_user
from tests.wdrip.backup_entries import entry
from tests.world.examples import example_config
from wdrip import names
from wdrip.clients.kubernetes.any_objects import ObjectsApi
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import InvalidInput, UnreachableError, WdripError
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, Quality
from wdrip.models.backup.requests import RetentionResult
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Endpoints, Phase, Versions
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
from wdrip.planning.objects.kinds import collection_path
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object
from wdrip.store.backups import BackupStore
from wdrip.store.keys.master_key import load_active_key
from worker import activities, running_workers

OpenApi = Callable[[], AbstractContextManager[ClusterApi]]


class Output(NamedTuple):
    out: str
    err: str

    @property
    def error(self) -> str:
        (line,) = [line for line in self.err.splitlines() if line.startswith("wdrip: ")]
        return line

    @property
    def objects(self) -> dict[str, dict]:
        """Of `-o json`, by `Kind/name`."""
        return {f"{found['kind']}/{found['name']}": found for found in json.loads(self.out)["objects"]}


@dataclass
class Cluster:
    """A Running cluster in the index, and what its sandbox was asked."""

    lab: "Lab"
    record: ClusterRecord
    open_api: OpenApi
    answers: bool = True
    backups: dict[str, tuple] = field(default_factory=dict)
    opened: list[str] = field(default_factory=list)
    closed: int = 0
    failures: dict[str, WdripError] = field(default_factory=dict)
    """Why the sandbox cannot open a backup, by date."""
    whole_dump_failure: WdripError | None = None
    """Why the sandbox cannot dump all namespaces."""
    corrupt: set[str] = field(default_factory=set)
    """The dates of the backups that the sandbox finds to be bad."""
    states: dict[int, tuple] = field(default_factory=dict)
    """Like `backups`, for each recorded revision."""

    @property
    def name(self) -> str:
        return self.record.name

    def list_objects(self, unreadable: dict[str, str] | None = None) -> tuple:
        with self.open_api() as session:
            api = ObjectsApi.sharing(session)
            resources = api.list_resources()
            readable = [resource for resource in resources if resource.name not in (unreadable or ())]
            objects = [(kind, item) for kind in readable for item in api.iterate(collection_path(kind), kind)]
        return resources, objects, unreadable

    def back_up(
        self, quality: Quality = Quality.SOUND, unreadable: dict[str, str] | None = None, **fields
    ) -> str:
        date = f"{datetime(2026, 1, 1) + timedelta(minutes=10 * len(self.backups)):{DATE_FORMAT}}"
        self.backups[date] = self.list_objects(unreadable)
        bucket, name = self.lab.user.bucket, self.name
        bucket.put(names.backup_secrets_key(name, date), bucket.get(names.secrets_key(name)))
        bucket.put(names.backup_config_key(name, date), bucket.get(names.cluster_key(name)))
        backup = entry(date, quality, name=name, cluster_uid=self.record.uid, **fields)
        bucket.put(backup.path, bytes(backup.stored.size))
        BackupStore(bucket, name).write_entry(backup)
        return date

    def restore(self, *arguments: str, fails: int = 0) -> Output:
        return self.lab.wdrip("restore", self.name, *arguments, fails=fails)

    def diff(self, *arguments: str, fails: int = 0) -> Output:
        return self.lab.wdrip("backup", "diff", self.name, *arguments, fails=fails)

    def export(self, *arguments: str, fails: int = 0) -> Output:
        return self.lab.wdrip("backup", "export", self.name, *arguments, fails=fails)

    def start(self, workflow: str, **fields):
        """Start a workflow as another system does, and return its handle."""
        request = {"cluster": self.name, "uid": self.record.uid, "provider": self.record.provider, **fields}
        options = {"id": f"{self.name}/{uuid4().hex[:8]}", "task_queue": names.TASK_QUEUE}
        return self.lab.run(self.lab.temporal.start_workflow(workflow, request, **options))

    def await_plan(self, handle) -> dict:
        """Return the plan that a restore wants to have approved."""
        deadline = time.monotonic() + 60
        while not (state := self.lab.run(handle.query("state")))["needs_approval"]:
            assert time.monotonic() < deadline, state
            time.sleep(0.1)
        return state["plan"]

    def decide_on(self, plan: dict) -> dict:
        return {"uid": self.record.uid, "provider": self.record.provider, "plan": plan["id"]}


class Lab(ConfiguredClients):
    def __init__(self, user: User, secrets: SecretsBundle) -> None:
        super().__init__({"WDRIP_CONFIG": str(user.config)})
        self.user, self._secrets, self._clusters = user, secrets, dict[str, Cluster]()
        self.temporal = self.run(Client.connect(user.backend.address, data_converter=pydantic_data_converter))

    def run(self, call):
        """Await a call of `temporal`."""
        return self.user.backend._await(call)

    def add_cluster(self, open_api: OpenApi) -> Cluster:
        name, now, provider, bucket = (
            f"c-{uuid4().hex[:8]}",
            datetime.now(UTC),
            self.user.provider,
            self.user.bucket,
        )
        record = ClusterRecord(
            name=name,
            uid=uuid4().hex,
            provider=provider.key,
            region=provider.region,
            phase=Phase.RUNNING,
            config=example_config(name),
            asked=Versions(kubernetes="1.37.3", etcd="v3.7.4", runtime="containerd"),
            # `cluster` finds it by this name; nothing connects to it.
            endpoints=Endpoints(public=name),
            created=now,
            updated=now,
        )
        bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
        key = names.secrets_key(name)
        bucket.put(key, encrypt_object(self._secrets.to_bytes(), load_active_key(provider, bucket), key))
        self._clusters[name] = Cluster(self, record, open_api)
        return self._clusters[name]

    def wdrip(self, *arguments: str, fails: int = 0) -> Output:
        with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
            code = cli.main(arguments)
        assert code == fails, f"exit code {code}\n{out.getvalue()}\n{err.getvalue()}"
        return Output(out.getvalue(), err.getvalue())

    def cluster(self, server, bundle):
        (found,) = [cluster for name, cluster in self._clusters.items() if server == names.api_server(name)]
        if not found.answers:
            raise UnreachableError(f"{server} cannot be reached")
        return found.open_api()

    @activity.defn
    def request_dump(self, request: DumpRequest) -> ObjectDump:
        source = self._clusters[request.source or request.cluster]
        # A sandbox keeps a backup open for further dumps.
        if source.opened[-1:] != [request.date]:
            source.opened.append(request.date)
        if request.date in source.corrupt:
            (verdict,) = entry(request.date, Quality.BAD).verdicts
            BackupStore(self.user.bucket, source.name).record_verification(request.date, verdict)
            raise InvalidInput("--backup", verdict.reason, "choose another")
        if request.date in source.failures:
            raise source.failures[request.date]
        if source.whole_dump_failure and not request.namespace:
            raise source.whole_dump_failure
        point = request.point
        resources, objects, unreadable = (
            source.states[point.revision] if point else source.backups[request.date]
        )
        selected = [
            item
            for resource, item in objects
            if resource.name not in request.exclude
            and (
                request.namespace in ("", item["metadata"].get("namespace"))
                or resource.name in request.cluster_resources
            )
        ]
        lines = dump_lines(resources, selected, unreadable)
        return write_dump(
            self.user.bucket, source.name, request.date, self._secrets.backup_key, lines, point=point
        )

    @activity.defn
    def close_sandbox(self, cluster: str) -> None:
        self._clusters[cluster].closed += 1

    @activity.defn
    def take_backup(self, task: BackupTask) -> BackupEntry:
        name = task.cluster.name
        return BackupStore(self.user.bucket, name).entry(self._clusters[name].back_up())

    @activity.defn
    def retain_backups(self, cluster: ClusterKey) -> RetentionResult:
        return RetentionResult()


@contextmanager
def open_lab(folder: Path, secrets: SecretsBundle) -> Iterator[Lab]:
    with cloud_at(folder / "cloud") as cloud, Backend() as backend, pytest.MonkeyPatch.context() as patch:
        lab = Lab(make_user(backend, cloud, folder, patch), secrets)
        # Without machines, no pod would start in that time.
        patch.setattr("workflows.objects.restore.GRACE_SECONDS", 0)
        own = [lab.request_dump, lab.close_sandbox, lab.take_backup, lab.retain_backups]
        real = [
            method for method in activities(lab) if method.__name__ not in {fake.__name__ for fake in own}
        ]
        workers = running_workers(
            lab.temporal,
            [*real, *own],
            task_queue=names.TASK_QUEUE,
            grace=timedelta(0),
            identity=names.worker_identity(1, "test", "0"),
        )
        lab.run(workers.__aenter__())
        try:
            yield lab
        finally:
            lab.run(workers.__aexit__(None, None, None))
