"""A real etcd whose database is full: backed up, restored, and given space again."""

import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.wdrip.nodes.etcd_machine import EtcdMachine
from tests.wdrip.nodes.snapshot_claims import DATE, entry, served, verify_on
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.etcd_operations import defragment_etcd_member
from wdrip.security.bundle import SecretsBundle

# They need the software package.
pytestmark = pytest.mark.machines

LIMIT = 4 * 1024 * 1024


def is_full(machine: EtcdMachine) -> bool:
    return "NOSPACE" in machine.etcdctl("alarm", "list")


@pytest.fixture
def full(
    tmp_path_factory: pytest.TempPathFactory, programs: Path, bundle: SecretsBundle
) -> Iterator[EtcdMachine]:
    """A member that takes no writes: its file is full of former revisions."""
    with closing(EtcdMachine(tmp_path_factory.mktemp("full"), programs, bundle)) as machine:
        machine.start_etcd()
        machine.limit_database(LIMIT)
        with pytest.raises(subprocess.CalledProcessError) as refused:
            for _ in range(2 * LIMIT // 100_000):
                machine.etcdctl("put", "/registry/configmaps/large", "x" * 100_000)
        assert "space exceeded" in refused.value.stderr
        assert is_full(machine)
        yield machine


def test_a_full_etcd_is_backed_up_and_the_restored_one_takes_writes(
    full: EtcdMachine, tmp_path: Path, programs: Path, bundle: SecretsBundle
) -> None:
    result = full.launch(backups.take_snapshot(DATE, full.ip, "uid"))
    assert result.code == 0, result.output
    facts = backups.parse_snapshot_facts(result.output)
    assert facts.marker == ""
    content = full.path(f"/var/lib/wdrip/snapshots/{DATE}/snapshot.db").read_bytes()
    with closing(EtcdMachine(tmp_path, programs, bundle)) as fresh:
        assert verify_on(fresh, content, entry(facts)).ok
        url = served(fresh.folder, content)
        result = fresh.launch(backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, "token-2"))
        assert result.code == 0, result.output
        assert not is_full(fresh)
        fresh.etcdctl("put", "/registry/pods/new", "written again")


def test_defragmentation_lets_a_full_etcd_take_writes_again(full: EtcdMachine) -> None:
    result = full.launch(defragment_etcd_member(full.ip))
    assert result.code == 0, result.output
    assert not is_full(full)
    full.etcdctl("put", "/registry/pods/new", "written again")
    assert full.etcdctl("get", "/registry/pods/p3", "--print-value-only") == "value 3\n"
