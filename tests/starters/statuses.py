"""Builds and renders the status of a cluster."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from rich.console import Console
from rich.tree import Tree

from starters import status
from starters.client.health import Facts, build_status
from starters.client.management import ManagementState
from starters.client.status_models import ClusterStatus
from tests.starters.conftest import User
from tests.wdrip.backup_entries import entry
from tests.world.examples import example_config
from wdrip import names
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase, Versions
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory

Output = pytest.CaptureFixture[str]
NOW = datetime(2026, 1, 2, 12, tzinfo=UTC)
MANAGED = ManagementState(True, by="1@host")


def machine(instance_id: str, ip: str, role: str = names.ROLE_MASTER) -> MachineRecord:
    return MachineRecord(instance_id=instance_id, private_ip=ip, zone_id="cn-hangzhou-k", role=role)


def record(**changes: object) -> ClusterRecord:
    made = ClusterRecord(
        name="c1",
        uid="u1",
        provider="alibaba.local",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config("c1"),
        asked=Versions(kubernetes="1.20.4-aliyun.1", etcd="v3.4.3", runtime="docker 19.03.5"),
        actual=Versions(kubernetes="v1.20.2", etcd="3.4.23", runtime="containerd 1.6.20"),
        machines=[machine("i-1", "192.168.0.1"), machine("i-2", "192.168.0.2", names.ROLE_WORKER)],
        created=NOW - timedelta(days=1),
        updated=NOW,
    )
    return made.model_copy(update=changes)


def backups(*, age: timedelta = timedelta(minutes=1)) -> BackupIndex:
    date = (NOW - age).strftime("%Y%m%d-%H%M")
    one: BackupEntry = entry(date, Quality.VERIFIED, name="c1")
    return BackupIndex.of([one.model_copy(update={"taken_at": NOW - age})])


def objects(replicas: int = 1, workers: int = 1) -> StoredObjects:
    pool = StoredObject(
        name="p", spec={"infra": {"desiredCapacity": workers}, "autoscaling": {"min": 1, "max": 5}}
    )
    masters = StoredObject(name="masterset", spec={"replicas": replicas})
    return StoredObjects(cluster_uid="u1", seen=NOW, master_set=masters, node_pools=(pool,))


def member(health: Health = Health.HEALTHY) -> EtcdMember:
    name = names.node_name("192.168.0.1", "i-1")
    return EtcdMember(id="a1", name=name, peer_url="https://192.168.0.1:2380", leader=True, health=health)


def observed(**changes: object) -> Memory:
    known = KnownMachine(role=names.ROLE_WORKER, node_pool="p", created=NOW, seen=NOW)
    return Memory(
        last_members=(member(),),
        machines={"i-1": known.model_copy(update={"role": names.ROLE_MASTER}), "i-2": known},
    ).model_copy(update=changes)


def facts(**changes: object) -> Facts:
    made = Facts(
        record=record(),
        progress=Progress(operation="keep", phase=Phase.RUNNING, uid="u1", settled=NOW),
        objects=objects(),
        memory=observed(),
        observed_at=NOW,
        backups=backups(),
    )
    return replace(made, **changes)  # type: ignore[arg-type]


def status_of(found: Facts, management: ManagementState | None = MANAGED) -> ClusterStatus:
    return build_status(found, management, "local", NOW)


def rendered(shown: Tree, width: int) -> str:
    console = Console(width=width, color_system=None)
    with console.capture() as captured:
        console.print(shown)
    return captured.get()


@pytest.fixture
def cluster(user: User, name: str, capsys: Output) -> str:
    """The name of a cluster that runs, in the index, too, and was just backed up."""
    made = user.start_cluster(name)
    one = entry(datetime.now(UTC).strftime("%Y%m%d-%H%M"), Quality.VERIFIED, name=name, cluster_uid=made.uid)
    index = BackupIndex.of([one.model_copy(update={"taken_at": datetime.now(UTC)})])
    user.bucket.put(names.backup_index_key(name), index.model_dump_json(by_alias=True).encode())
    seen, (first, *_) = datetime.now(UTC), made.machines
    member_name = names.node_name(first.private_ip, first.instance_id)
    one_member = EtcdMember(id="b2", name=member_name, peer_url="", leader=True, health=Health.HEALTHY)
    memory = StoredMemory(cluster_uid=made.uid, version=1, at=seen, memory=Memory(last_members=(one_member,)))
    user.bucket.put(names.memory_key(name), memory.model_dump_json().encode())
    assert status.main([name, "--wait"]) == 0
    capsys.readouterr()
    return name
