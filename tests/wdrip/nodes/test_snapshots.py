"""Snapshots of a real etcd: taken, verified intact and damaged, and restored."""

import hashlib
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.wdrip.nodes.etcd_machine import LEADERS_LEASE, EtcdMachine
from tests.wdrip.nodes.put_server import PutServer, put_server
from tests.wdrip.nodes.sandbox import Result
from tests.wdrip.nodes.snapshot_claims import DATE, NOW, entry, served, verify_on
from tests.world.commands import read_launcher
from wdrip.models.backup.index import BackupEntry, SnapshotFacts, Verification, VerificationKind
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.launcher import ExitCode, launch
from wdrip.security.bundle import SecretsBundle

# They need the software package.
pytestmark = pytest.mark.machines

ENCRYPTED = "20211002-1500"


@pytest.fixture(scope="module")
def master(
    tmp_path_factory: pytest.TempPathFactory, programs: Path, bundle: SecretsBundle
) -> Iterator[EtcdMachine]:
    """A machine with a running etcd."""
    with closing(EtcdMachine(tmp_path_factory.mktemp("master"), programs, bundle)) as machine:
        machine.start_etcd()
        yield machine


@pytest.fixture(scope="module")
def snapshot(master: EtcdMachine) -> tuple[bytes, SnapshotFacts]:
    """A good snapshot and what the machine said of it."""
    result = master.launch(backups.take_snapshot(DATE, master.ip, "uid"))
    assert result.code == 0, result.output
    facts = backups.parse_snapshot_facts(result.output)
    return master.path(f"/var/lib/wdrip/snapshots/{DATE}/snapshot.db").read_bytes(), facts


@pytest.fixture
def fresh(tmp_path: Path, programs: Path, bundle: SecretsBundle) -> Iterator[EtcdMachine]:
    """A machine whose etcd was never started."""
    with closing(EtcdMachine(tmp_path, programs, bundle)) as machine:
        yield machine


def test_the_facts_are_those_of_the_member(
    master: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts], programs: Path
) -> None:
    content, facts = snapshot
    assert facts.sha256 == hashlib.sha256(content).hexdigest()
    assert facts.size == len(content)
    said = subprocess.run([programs / "etcd", "--version"], capture_output=True, text=True, check=True)
    assert f"etcd Version: {facts.etcd_version}\n" in said.stdout
    # Four pods are left of five, a lease and the marker.
    assert facts.live_keys == 6
    assert facts.marker == f"uid/{DATE}"
    # Six puts, one deletion and the marker after revision 1.
    assert facts.revision == 9


def test_a_snapshot_is_for_root_only(master: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    folder = master.path(f"/var/lib/wdrip/snapshots/{DATE}")
    assert folder.stat().st_mode & 0o777 == 0o700
    assert (folder / "snapshot.db").stat().st_mode & 0o077 == 0


def test_a_lost_reply_gives_the_same_snapshot(
    master: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]
) -> None:
    again = master.launch(backups.take_snapshot(DATE, master.ip, "uid"))
    assert backups.parse_snapshot_facts(again.output) == snapshot[1]


def test_a_survivor_gives_a_snapshot_without_writing(master: EtcdMachine) -> None:
    before = master.etcdctl("get", backups.MARKER_KEY, "--print-value-only")
    result = master.launch(backups.take_snapshot("20211002-1100", master.ip, "uid", quorum=False))
    facts = backups.parse_snapshot_facts(result.output)
    assert (facts.marker, facts.live_keys) == ("", None)
    assert master.etcdctl("get", backups.MARKER_KEY, "--print-value-only") == before


# Saves the snapshot elsewhere, and writes half of its first part. It writes the other half once the
# upload has begun, and the rest once that part has been sent.
_SLOW_SAVE = """#!/bin/bash
real={programs}/etcdctl
[[ "$*" == *"snapshot save"* ]] || exec $real "$@"
for word; do [[ $word == */snapshot.db ]] && file=$word; done
$real "${{@/#$file/$file.whole}}" >&2 || exit
await() {{
    for _ in {{1..200}}; do
        [[ -e $1 ]] && return
        sleep 0.1
    done
    exit 1
}}
head -c $(({part} / 2)) $file.whole >$file.part
await $PRIVATE/part-1.md5
head -c {part} $file.whole | tail -c $(({part} / 2)) >>$file.part
await ${{file%/*}}/sent.upload-1.1
tail -c +{behind} $file.whole | {damage} >>$file.part
rm $file.whole
mv $file.part $file
"""
PART = 8192

# As if etcd had been defragmented between its status and its snapshot.
_SHRUNK = """#!/bin/bash
real={programs}/etcdctl
if [[ "$*" == *"snapshot save"* ]]; then
    for word; do [[ $word == */snapshot.db ]] && file=$word; done
    $real "${{@/#$file/$file.whole}}" >&2 || exit
    cat $file.whole >$file.part
    for _ in {{1..200}}; do [[ -e $PRIVATE/part-1.md5 ]] || sleep 0.1; done
    mv $file.part $file
else
    $real "$@" | sed 's/"dbSize":[0-9]*/"dbSize":20000000/'
fi
"""


@contextmanager
def slow_save(master: EtcdMachine, programs: Path, damage: str = "cat") -> Iterator[None]:
    """`etcdctl snapshot save` that writes the first part, and goes on when that has arrived."""
    program = master.path("/usr/local/sbin/etcdctl")
    text = program.read_text()
    master.program("etcdctl", _SLOW_SAVE.format(programs=programs, part=PART, behind=PART + 1, damage=damage))
    try:
        yield
    finally:
        master.program("etcdctl", text)


def taken_in_parts(master: EtcdMachine, server: PutServer, date: str) -> Result:
    urls = {number: server.url(f"/{number}") for number in range(1, 20)}
    return master.launch(
        backups.take_snapshot(date, master.ip, "uid", upload_id="upload-1", urls=urls, part_bytes=PART)
    )


def test_parts_are_sent_while_it_is_written_and_no_copy_stays(master: EtcdMachine, programs: Path) -> None:
    with put_server() as server, slow_save(master, programs):
        result = taken_in_parts(master, server, "20211002-1400")
    assert result.code == 0, result.output
    parts = {number: server.objects[f"/{number}"] for number in range(1, len(server.objects) + 1)}
    assert len(parts) > 2
    assert (
        backups.parse_snapshot_facts(result.output).sha256
        == hashlib.sha256(b"".join(parts.values())).hexdigest()
    )
    md5 = {number: hashlib.md5(part).hexdigest() for number, part in parts.items()}
    assert backups.parse_uploaded_parts(result.output) == md5
    assert not master.path("/var/lib/wdrip/snapshots/20211002-1400").exists()


def test_part_that_turns_out_shorter_than_expected_is_left_for_later(
    master: EtcdMachine, programs: Path
) -> None:
    real = master.path("/usr/local/sbin/etcdctl").read_text()
    master.program("etcdctl", _SHRUNK.format(programs=programs))
    try:
        with put_server() as server:
            urls = {1: server.url("/1")}
            operation = backups.take_snapshot(
                "20211002-1405", master.ip, "uid", upload_id="upload-1", urls=urls, part_bytes=10_000_000
            )
            result = master.launch(operation, 55)
    finally:
        master.program("etcdctl", real)
    assert result.code == 0, result.output
    assert "sending part 1, 10000000 bytes" in result.output
    assert "curl's exit code 143" in result.output, "it is ended, not left to time out"
    assert "attempt 2" not in result.output
    assert backups.parse_uploaded_parts(result.output) == {}
    assert master.path("/var/lib/wdrip/snapshots/20211002-1405/snapshot.db").exists()


def test_refused_upload_does_not_fail_the_snapshot(master: EtcdMachine) -> None:
    with put_server() as server:
        server.statuses = [403] * 9
        result = taken_in_parts(master, server, "20211002-1410")
    assert result.code == 0, result.output
    assert backups.parse_uploaded_parts(result.output) == {}
    size = backups.parse_snapshot_facts(result.output).size
    # Until `upload_parts` has sent it.
    assert master.path("/var/lib/wdrip/snapshots/20211002-1410/snapshot.db").stat().st_size == size


def test_corrupted_snapshot_is_reported(master: EtcdMachine, programs: Path) -> None:
    with put_server() as server, slow_save(master, programs, damage="tr r R"):
        result = taken_in_parts(master, server, "20211002-1420")
    assert result.code == ExitCode.SNAPSHOT_CORRUPTED
    assert "does not have the hash that etcd gave it" in result.output


def test_interrupted_snapshot_is_reported(master: EtcdMachine) -> None:
    real = master.path("/usr/local/sbin/etcdctl").read_text()
    master.program("etcdctl", real.replace("exec", '[[ "$*" != *"snapshot save"* ]] || exit 1\nexec'))
    try:
        with put_server() as server:
            result = taken_in_parts(master, server, "20211002-1430")
    finally:
        master.program("etcdctl", real)
    assert result.code == ExitCode.NOT_IN_TIME
    assert "no snapshot" in result.output
    assert server.objects == {}


def test_a_dead_member_is_reported(fresh: EtcdMachine) -> None:
    result = fresh.launch(backups.take_snapshot(DATE, fresh.ip, "uid"))
    assert result.code == ExitCode.NOT_IN_TIME
    assert "does not answer" in result.output


def test_a_full_disk_is_reported_before_anything_is_written(master: EtcdMachine) -> None:
    master.program("df", "#!/bin/bash\necho Avail\necho 1000\n")
    try:
        result = master.launch(backups.take_snapshot("20211002-1200", master.ip, "uid"))
    finally:
        master.path("/usr/local/sbin/df").unlink()
    assert result.code == ExitCode.NO_SPACE
    assert "1000 are free" in result.output


def test_discard_deletes_the_snapshot(master: EtcdMachine) -> None:
    master.launch(backups.take_snapshot("20211002-1300", master.ip, "uid"))
    folder = master.path("/var/lib/wdrip/snapshots/20211002-1300")
    assert folder.exists()
    assert [master.launch(backups.discard_snapshot("20211002-1300")).code for _ in range(2)] == [0, 0]
    assert not folder.exists()


def test_a_good_backup_passes(fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    content, facts = snapshot
    expected = Verification(verified_at=NOW, kind=VerificationKind.DRILL, ok=True)
    assert verify_on(fresh, content, entry(facts)) == expected


def test_a_drill_leaves_nothing_behind(fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    verify_on(fresh, snapshot[0], entry(snapshot[1]))
    assert list(fresh.path("/var/lib/wdrip/snapshots").iterdir()) == []
    running = [path.read_bytes() for path in Path("/proc").glob("[0-9]*/cmdline") if path.exists()]
    assert not [line for line in running if b"unix://client:1" in line]


def own_hash_mended(content: bytes) -> bytes:
    return content[:-32] + hashlib.sha256(content[:-32]).digest()


def flipped(content: bytes) -> bytes:
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]


def pages_zeroed(content: bytes) -> bytes:
    """Everything behind the database's first two pages, which name the others."""
    return own_hash_mended(content[:8192] + bytes(len(content) - 8192))


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (flipped, "its sha256 is not the one of the index"),
        (lambda content: content[:-512], "bytes, not "),
        (lambda content: b"", "it has 0 bytes, not "),
    ],
    ids=["a byte flipped", "truncated", "empty"],
)
def test_a_damaged_object_is_bad(
    fresh: EtcdMachine,
    snapshot: tuple[bytes, SnapshotFacts],
    damage: Callable[[bytes], bytes],
    reason: str,
) -> None:
    content, facts = snapshot
    verdict = verify_on(fresh, damage(content), entry(facts))
    assert not verdict.ok
    assert reason in verdict.reason


@pytest.mark.parametrize(
    ("damage", "reason"),
    [(flipped, "the hash that etcd gave it"), (pages_zeroed, "its structure is damaged")],
    ids=["before it was hashed", "inside"],
)
def test_damage_that_the_index_does_not_know_of_is_bad(
    fresh: EtcdMachine,
    snapshot: tuple[bytes, SnapshotFacts],
    damage: Callable[[bytes], bytes],
    reason: str,
) -> None:
    content, facts = damage(snapshot[0]), snapshot[1]
    claims = entry(facts, sha256=hashlib.sha256(content).hexdigest(), size=len(content))
    verdict = verify_on(fresh, content, claims)
    assert not verdict.ok
    assert reason in verdict.reason


@pytest.mark.parametrize(
    ("claim", "reason"),
    [
        # etcd may have taken a write twice: it is repeated when the response was late.
        ({"revision": 99}, ", not 99"),
        ({"live_keys": 7}, "it has 6 keys, not 7"),
        ({"marker": "another/20211002-1024"}, "lacks the marker"),
    ],
)
def test_database_that_differs_from_its_entry_is_bad(
    fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts], claim: dict[str, object], reason: str
) -> None:
    content, facts = snapshot
    verdict = verify_on(fresh, content, entry(facts, **claim))
    assert not verdict.ok
    assert reason in verdict.reason


def test_missing_object_is_a_download_failure(
    fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]
) -> None:
    fresh.program("sleep", "#!/bin/bash\n[[ $1 == 0.* ]] && exec /bin/sleep $1; exit 0\n")
    url = f"file://{fresh.folder}/missing"
    result = fresh.launch(backups.verify_snapshot(entry(snapshot[1]), url))
    assert result.code == ExitCode.DOWNLOAD_FAILED


def test_restored_is_a_new_cluster_with_the_old_keys(
    master: EtcdMachine, fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts], programs: Path
) -> None:
    content, facts = snapshot
    url = served(fresh.folder, content)
    fresh.launch(backups.verify_snapshot(entry(facts), url, keep=True))
    # What was proven is what is restored: nothing is fetched a second time.
    (fresh.folder / "object").unlink()
    operation = backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, "token-2")
    result = fresh.launch(operation)
    assert result.code == 0, result.output
    found = backups.parse_restored_etcd(result.output)
    assert found.revision >= facts.revision
    raises = (programs / "etcdutl").exists()
    assert found.live_keys == 6
    if raises:
        # A watcher that has seen more than the backup must not wait for the numbers to come again.
        assert found.revision > 1_000_000_000
        with pytest.raises(subprocess.CalledProcessError) as refused:
            fresh.etcdctl("get", "/registry/pods/p3", f"--rev={facts.revision + 1}")
        assert "required revision has been compacted" in refused.value.stderr
    assert fresh.etcdctl("get", "/registry/pods/p3", "--print-value-only") == "value 3\n"
    # Nobody waits for a leader that is not there.
    assert fresh.etcdctl("get", LEADERS_LEASE) == ""
    members = fresh.etcdctl("member", "list").splitlines()
    assert len(members) == 1
    assert members[0].split(", ")[0] not in master.etcdctl("member", "list")


def test_repeated_restore_loses_no_later_writes(
    fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]
) -> None:
    content, facts = snapshot
    url = served(fresh.folder, content)
    assert fresh.launch(backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, "token-2")).code == 0
    fresh.etcdctl("put", "/registry/pods/new", "written since")
    # Another digest, as after an update of wdrip in the middle of a recovery.
    operation = backups.restore_etcd(entry(facts, marker=""), url, fresh.name, fresh.ip, "token-2")
    again = fresh.launch(operation)
    assert again.code == 0, again.output
    assert "already restored here" in again.output
    assert fresh.etcdctl("get", "/registry/pods/new", "--print-value-only") == "written since\n"


def test_other_etcd_data_is_preserved(fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    content, facts = snapshot
    fresh.start_etcd()
    fresh.etcdctl("put", "/registry/pods/own", "precious")
    operation = backups.restore_etcd(
        entry(facts), served(fresh.folder, content), fresh.name, fresh.ip, "token-2"
    )
    result = fresh.launch(operation)
    assert result.code == ExitCode.DATA_IN_THE_WAY
    assert fresh.etcdctl("get", "/registry/pods/own", "--print-value-only") == "precious\n"


def test_interrupted_restore_starts_over(fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    content, facts = snapshot
    left = fresh.path("/var/lib/etcd/member-data.restoring")
    left.mkdir(parents=True)
    (left / "half").write_text("of a database")
    operation = backups.restore_etcd(
        entry(facts), served(fresh.folder, content), fresh.name, fresh.ip, "token-2"
    )
    result = fresh.launch(operation)
    assert result.code == 0, result.output
    assert not left.exists()


def test_a_damaged_object_is_not_restored(fresh: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> None:
    content, facts = snapshot
    url = served(fresh.folder, flipped(content))
    result = fresh.launch(backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, "token-2"))
    assert result.code == ExitCode.SNAPSHOT_CORRUPTED
    assert not fresh.path("/var/lib/etcd/member-data").exists()


@pytest.mark.parametrize(("token", "code"), [("token-2", 0), ("another", ExitCode.DOWNLOAD_FAILED)])
def test_data_that_the_verification_wrote_is_used_only_for_the_same_member(fresh, snapshot, token, code):
    content, facts = snapshot
    url = served(fresh.folder, content)
    member = backups.NewMember(fresh.name, fresh.ip, "token-2")
    verified = fresh.launch(backups.verify_snapshot(entry(facts), url, member=member))
    assert '"ok":true' in verified.output, verified.output
    assert not fresh.path("/var/lib/etcd/member-data").exists()
    (fresh.folder / "object").unlink()
    fresh.program("sleep", "#!/bin/bash\n[[ $1 == 0.* ]] && exec /bin/sleep $1; exit 0\n")
    result = fresh.launch(backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, token))
    assert result.code == code, result.output


def test_data_of_a_backup_that_failed_its_drill_is_not_used(fresh, snapshot):
    content, facts = snapshot
    url, claims = served(fresh.folder, content), entry(facts, live_keys=7)
    member = backups.NewMember(fresh.name, fresh.ip, "token-2")
    assert '"ok":false' in fresh.launch(backups.verify_snapshot(claims, url, keep=True, member=member)).output
    assert (
        "fetching" in fresh.launch(backups.restore_etcd(claims, url, fresh.name, fresh.ip, "token-2")).output
    )


def test_a_file_that_was_damaged_after_its_verification_is_fetched_again(fresh, snapshot):
    content, facts = snapshot
    url = served(fresh.folder, content)
    fresh.launch(backups.verify_snapshot(entry(facts), url, keep=True))
    (kept,) = fresh.path("/var/lib/wdrip/snapshots").iterdir()
    kept.write_bytes(flipped(content))
    result = fresh.launch(backups.restore_etcd(entry(facts), url, fresh.name, fresh.ip, "token-2"))
    assert result.code == 0, result.output
    assert "fetching" in result.output
    assert not kept.exists()


def test_damage_that_the_index_does_not_know_of_is_not_restored_by_a_retry(fresh, snapshot):
    content = flipped(snapshot[0])
    claims = entry(snapshot[1], sha256=hashlib.sha256(content).hexdigest())
    url = served(fresh.folder, content)
    member = backups.NewMember(fresh.name, fresh.ip, "token-2")
    fresh.launch(backups.verify_snapshot(claims, url, keep=True, member=member))
    for _ in range(2):
        result = fresh.launch(backups.restore_etcd(claims, url, fresh.name, fresh.ip, "token-2"))
        assert result.code == ExitCode.SNAPSHOT_CORRUPTED, result.output
    assert not fresh.path("/var/lib/etcd/member-data").exists()


@pytest.fixture(scope="module")
def encrypted(master: EtcdMachine, snapshot: tuple[bytes, SnapshotFacts]) -> tuple[bytes, BackupEntry]:
    """A later snapshot as its machine encrypts and sends it, and the entry of it."""
    with put_server() as server:
        operation = backups.take_snapshot(
            ENCRYPTED, master.ip, "uid", encrypt=True, upload_id="upload-1", urls={1: server.url("/1")}
        )
        result = master.launch(operation)
    assert result.code == 0, result.output
    assert not master.path(f"/var/lib/wdrip/snapshots/{ENCRYPTED}").exists()
    facts, ciphertext = (
        backups.parse_snapshot_facts(result.output),
        backups.parse_ciphertext_facts(result.output),
    )
    return server.objects["/1"], entry(facts, ciphertext=ciphertext)


def test_encrypted_snapshot_hides_its_content_and_has_correct_facts(
    snapshot: tuple[bytes, SnapshotFacts], encrypted: tuple[bytes, BackupEntry], bundle: SecretsBundle
) -> None:
    content, claims = encrypted
    assert b"/registry/pods/p3" in snapshot[0]
    assert b"/registry/pods" not in content
    assert bundle.backup_key.encode() not in content
    assert claims.stored.sha256 == hashlib.sha256(content).hexdigest()
    assert claims.stored.size == len(content)


def test_encrypted_snapshot_passes_on_any_master(
    fresh: EtcdMachine, encrypted: tuple[bytes, BackupEntry]
) -> None:
    assert verify_on(fresh, *encrypted).ok
    assert list(fresh.path("/var/lib/wdrip/snapshots").iterdir()) == []


def test_encrypted_snapshot_is_restored(fresh: EtcdMachine, encrypted: tuple[bytes, BackupEntry]) -> None:
    content, claims = encrypted
    url = served(fresh.folder, content)
    result = fresh.launch(backups.restore_etcd(claims, url, fresh.name, fresh.ip, "token-2"))
    assert result.code == 0, result.output
    assert fresh.etcdctl("get", "/registry/pods/p3", "--print-value-only") == "value 3\n"
    assert list(fresh.path("/var/lib/wdrip/snapshots").iterdir()) == []


def test_damaged_encrypted_snapshot_is_bad(fresh: EtcdMachine, encrypted: tuple[bytes, BackupEntry]) -> None:
    content, claims = encrypted
    verdict = verify_on(fresh, flipped(content), claims)
    assert (verdict.ok, verdict.reason) == (False, "its sha256 is not the one of the index")


@pytest.mark.parametrize("key", ["0" * 64, ""], ids=["another", "none"])
def test_wrong_key_does_not_mark_the_backup_bad(
    fresh: EtcdMachine, encrypted: tuple[bytes, BackupEntry], key: str
) -> None:
    content, claims = encrypted
    fresh.path("/etc/wdrip/backup.key").write_text(key)
    url = served(fresh.folder, content)
    for operation in (
        backups.verify_snapshot(claims, url),
        backups.restore_etcd(claims, url, fresh.name, fresh.ip, "token-2"),
    ):
        result = fresh.launch(operation)
        assert result.code == ExitCode.WRONG_KEY, result.output
        assert "wdrip-result" not in result.output
    assert list(fresh.path("/var/lib/wdrip/snapshots").glob("*.db")) == []


def test_a_disk_that_fills_up_during_decryption_is_not_taken_for_a_wrong_key(fresh, encrypted):
    content, claims = encrypted
    # The last `-out` counts.
    redirect = '[ "$1" != enc ] || set -- "$@" -out /dev/full'
    fresh.program("openssl", f'#!/bin/sh\n{redirect}\nexec /usr/bin/openssl "$@"\n')
    url = served(fresh.folder, content)
    for operation in (
        backups.verify_snapshot(claims, url),
        backups.restore_etcd(claims, url, fresh.name, fresh.ip, "token-2"),
    ):
        result = fresh.launch(operation)
        assert result.code == ExitCode.NO_SPACE, result.output
        assert "wdrip-result" not in result.output


def test_the_key_is_in_no_script_log_or_argument(master: EtcdMachine, bundle: SecretsBundle) -> None:
    assert bundle.backup_key not in read_launcher(
        launch(backups.take_snapshot(DATE, master.ip, "uid", encrypt=True), 30)
    )
    logs = master.path("/var/lib/wdrip/operations").rglob("*")
    assert not [path for path in logs if path.is_file() and bundle.backup_key in path.read_text()]
