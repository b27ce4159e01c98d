"""A drill's result when its machine fails, with scripts in place of etcd's binaries."""

import hashlib

import pytest

from tests.wdrip.backup_entries import entry
from tests.wdrip.nodes.sandbox import Result, Sandbox
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.launcher import ExitCode

DATABASE = b"a database"
SNAPSHOT = DATABASE + hashlib.sha256(DATABASE).digest()

_ETCDCTL = """#!/bin/bash
case "$*" in
    *"snapshot status"*) {status} echo '{{"revision":100,"totalKey":50}}' ;;
    *"snapshot restore"*) {restore} true ;;
    *"endpoint health"*) [[ -e started ]] ;;
    *--limit=1*) {read} echo '{{"revision":100,"count":40}}' ;;
    *--print-value-only*) echo marker ;;
esac
"""
_ETCD = """#!/bin/bash
{start}
touch started
exec /bin/sleep 60
"""


def drilled(sandbox: Sandbox, *, keep: bool = False, **faults: str) -> Result:
    """Verify the snapshot; faults: shell commands at that moment."""
    moments = {item: f"{faults.get(item, ':')};" for item in ("status", "restore", "read", "start")}
    sandbox.program("etcdctl", _ETCDCTL.format(**moments))
    sandbox.program("etcd", _ETCD.format(**moments))
    (sandbox.folder / "object").write_bytes(SNAPSHOT)
    digest = hashlib.sha256(SNAPSHOT).hexdigest()
    claims = entry("20211002-1024", sha256=digest, size=len(SNAPSHOT), marker="marker")
    return sandbox.launch(backups.verify_snapshot(claims, f"file://{sandbox.folder}/object", keep=keep))


def test_good_snapshot_passes(sandbox: Sandbox) -> None:
    result = drilled(sandbox)
    assert result.code == 0, result.output
    assert '"ok":true' in result.output


@pytest.mark.parametrize("moment", ["status", "restore", "start"])
@pytest.mark.parametrize(
    "fault",
    [
        "kill -9 $$",
        "echo 'write db: no space left on device' >&2; exit 1",
        "echo 'open db: read-only file system' >&2; exit 1",
        "echo 'runtime: failed to create new OS thread (have 5 already; errno=11)' >&2; exit 2",
    ],
)
def test_machine_failure_does_not_mark_the_backup_bad(sandbox: Sandbox, moment: str, fault: str) -> None:
    result = drilled(sandbox, **{moment: fault})
    assert result.code == ExitCode.MACHINE_FAILED, result.output
    assert "wdrip-result" not in result.output


def test_slow_etcd_does_not_mark_the_backup_bad(sandbox: Sandbox) -> None:
    result = drilled(sandbox, read="exit 1")
    assert result.code == ExitCode.NOT_IN_TIME, result.output
    assert "wdrip-result" not in result.output


def test_a_lease_that_ends_before_it_is_read_is_no_fault_of_the_backup(sandbox: Sandbox) -> None:
    """The API servers' own entries live for 15 s."""
    later = """[[ $* == *--rev=100* ]] || { echo '{"revision":101,"count":39}'; exit; }"""
    assert '"ok":true' in drilled(sandbox, read=later).output


@pytest.mark.parametrize(
    ("moment", "words"),
    [
        ("status", "its structure is damaged: page 7: invalid"),
        ("restore", "it does not restore: page 7: invalid"),
        ("start", "restored, it does not become healthy: page 7: invalid"),
    ],
)
def test_snapshot_that_etcd_rejects_is_bad(sandbox: Sandbox, moment: str, words: str) -> None:
    result = drilled(sandbox, **{moment: "echo 'page 7: invalid' >&2; exit 1"})
    assert f'{{"ok":false,"reason":"{words}"}}' in result.output, result.output


@pytest.mark.parametrize(
    ("keep", "free", "folder"),
    [
        (True, 2**30, "/run/wdrip-drill"),
        (True, 2**20, "/var/lib/wdrip/snapshots/drill"),
        (False, 2**30, "/var/lib/wdrip/snapshots/drill"),
    ],
    ids=["a new machine", "a new machine with little memory", "a master in service"],
)
def test_only_a_new_machine_with_enough_memory_restores_into_memory(sandbox, keep, free, folder):
    sandbox.program("df", f"#!/bin/bash\n[[ $* == */run ]] && echo {free} || echo {2**40}\n")
    result = drilled(sandbox, keep=keep, start="pwd >/run/folder")
    assert '"ok":true' in result.output, result.output
    assert sandbox.path("/run/folder").read_text() == f"{folder}\n"
    assert not sandbox.path(folder).exists()


def test_larger_snapshot_gets_more_time(sandbox: Sandbox) -> None:
    script = backups.verify_snapshot(entry("20211002-1024", size=8 * 1024**3), "file:///none").script
    function = script[script.index("start_seconds() {") :].partition("\n}")[0]
    assert sandbox.run(f"WDRIP_SIZE={8 * 1024**3}\n{function}\n}}\nstart_seconds").output == "978\n"
