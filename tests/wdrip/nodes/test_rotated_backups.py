"""The scripts of backups with a real etcd, while a rotation changes a master's backup keys."""

from contextlib import closing
from dataclasses import replace

import pytest

from tests.deltas import put
from tests.wdrip.nodes.backup_keys import OPENSSL, assert_no_key_in_arguments
from tests.wdrip.nodes.etcd_machine import EtcdMachine
from tests.wdrip.nodes.snapshot_claims import DATE, NOW, entry, served
from tests.wdrip.security.generations import bundle_when
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.replay import replay_changes
from wdrip.security.snapshot_cipher import find_password
from wdrip.store.replay import merge_events, write_replay_file

# They need the software package.
pytestmark = pytest.mark.machines


@pytest.fixture(scope="module")
def bundle():
    return bundle_when("original")


def succeed(machine, operation):
    result = machine.launch(operation)
    assert result.code == 0 and "ERROR" not in result.output, result.output
    return result.output


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory, programs, bundle):
    """A snapshot whose master gets the new key just after it has encrypted with the old one."""
    with closing(EtcdMachine(tmp_path_factory.mktemp("master"), programs, bundle)) as master:
        master.start_etcd()
        master.program("openssl", OPENSSL)
        # Through a link, because the sandbox would blame the script for a change in /etc.
        master.run("cd /etc/wdrip && mv backup.key /run/key && ln -s /run/key backup.key")
        master.path("/run/next-key").write_text(bundle_when("issuing").backup_key)
        output = succeed(master, backups.take_snapshot(DATE, master.ip, "uid", encrypt=True))
        assert not master.path("/run/next-key").exists()
        assert_no_key_in_arguments(master)
        file = master.path(f"/var/lib/wdrip/snapshots/{DATE}/snapshot.enc")
        assert find_password(file, bundle_when("completed").backup_keys) == bundle.backup_key
        facts, ciphertext = backups.parse_snapshot_facts(output), backups.parse_ciphertext_facts(output)
        return entry(facts, ciphertext=ciphertext), served(master.folder, file.read_bytes())


@pytest.mark.parametrize("state", ["completed", pytest.param("trusting", marks=pytest.mark.long)])
def test_a_snapshot_with_the_old_key_takes_changes_with_the_new_one(tmp_path, programs, snapshot, state):
    path, events = tmp_path / "changes", [put(1000, NOW, "/registry/pods/p3", b"later")]
    changes = write_replay_file(merge_events(events), path, bundle_when("issuing").backup_key)
    changes = replace(changes, url=path.as_uri())
    with closing(EtcdMachine(tmp_path, programs, bundle_when(state))) as master:
        master.program("openssl", OPENSSL)
        output = succeed(master, backups.verify_snapshot(*snapshot, changes=changes))
        assert backups.parse_verification(output, NOW).ok

        succeed(master, backups.restore_etcd(*snapshot, master.name, master.ip, "token"))
        succeed(master, replay_changes(changes, master.ip))
        assert master.etcdctl("get", "/registry/pods/p3", "--print-value-only") == "later\n"
        assert_no_key_in_arguments(master)
