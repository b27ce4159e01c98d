"""The backup operations as rendered commands, and uploads to a healthy or failing server."""

import hashlib
import subprocess
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.backup_entries import entry, moment
from tests.wdrip.nodes.put_server import PutServer, put_server
from tests.wdrip.nodes.sandbox import Result, Sandbox
from tests.world.commands import read_launcher
from wdrip.nodes import backup_operations as backups
from wdrip.nodes.backup_operations import PARTS_AHEAD, PARTS_PER_COMMAND
from wdrip.nodes.launcher import ExitCode, NodeOperation, curl_config, launch

DATE = "20211002-1024"
NODE = "192.168.0.77.i-bp12a2wcmbrd4383cai3"
IP = "192.168.0.77"
# As long as they come: a V4 signature with a temporary credential's security token.
LONG_URL = "http://bucket.example/snapshot?x-oss-signature=" + "a" * 1600
UPLOAD = "0004B9894A22E5B1888A1E29F8236E2D"
UID = "3f2c7a52-0f6f-4c0e-9f5e-0123456789ab"


def every_operation() -> list[NodeOperation]:
    one = entry(DATE, ciphertext={"sha256": "1" * 64, "size": 20_528})
    ahead = dict.fromkeys(range(1, PARTS_AHEAD + 1), LONG_URL)
    parts = {9_000 + number: LONG_URL for number in range(PARTS_PER_COMMAND)}
    return [
        backups.take_snapshot(DATE, IP, UID, encrypt=True, upload_id=UPLOAD, urls=ahead),
        backups.upload_parts(DATE, UPLOAD, parts, 2**42),
        backups.discard_snapshot(DATE),
        backups.copy_snapshot(one, LONG_URL, UPLOAD, ahead),
        backups.verify_snapshot(one, LONG_URL, member=backups.NewMember(NODE, IP, UID)),
        backups.restore_etcd(one, LONG_URL, NODE, IP, UID),
    ]


EVERY_OPERATION = pytest.mark.parametrize(
    "operation", every_operation(), ids=lambda operation: operation.name
)


@EVERY_OPERATION
def test_the_whole_command_is_valid_bash(operation: NodeOperation) -> None:
    for text in (operation.script, read_launcher(launch(operation, 30))):
        done = subprocess.run(["/bin/bash", "-n"], input=text, capture_output=True, text=True, check=False)
        assert (done.returncode, done.stderr) == (0, "")


@EVERY_OPERATION
def test_a_url_appears_in_no_argument_and_in_no_digest(operation: NodeOperation) -> None:
    assert LONG_URL not in operation.script


def test_a_url_cannot_smuggle_in_options() -> None:
    with pytest.raises(ValueError, match="a URL must not contain whitespace"):
        curl_config('http://a/"\noutput = "/etc/passwd')


def test_another_upload_of_the_same_parts_is_another_operation() -> None:
    one, other = (backups.upload_parts(DATE, upload, {1: LONG_URL}, 10) for upload in "ab")
    assert one.digest != other.digest


@given(size=st.integers(1, 10_000), part=st.integers(1, 700), arrived=st.sets(st.integers(1, 20)))
def test_parts_cover_what_is_missing_and_nothing_else(size: int, part: int, arrived: set[int]) -> None:
    everything = backups.remaining_parts(size, (), part)
    assert everything == list(range(1, len(everything) + 1))
    assert (len(everything) - 1) * part < size <= len(everything) * part
    assert backups.remaining_parts(size, arrived, part) == [
        item for item in everything if item not in arrived
    ]


def test_results_are_read_from_the_end_of_a_log() -> None:
    log = '10:24:00 verifying\nwdrip-result {"ok":false,"reason":"it has 0 bytes, not 20512"}\n'
    found = backups.parse_verification(log, moment(DATE))
    assert (found.ok, found.reason) == (False, "it has 0 bytes, not 20512")
    with pytest.raises(ValueError, match="no result"):
        backups.parse_snapshot_facts("10:24:00 taking a snapshot")


@pytest.fixture
def server() -> Iterator[PutServer]:
    with put_server() as server:
        yield server


@pytest.fixture
def machine(sandbox: Sandbox) -> Sandbox:
    """A machine that has taken a snapshot of 3 MiB and a bit."""
    file = sandbox.path(f"/var/lib/wdrip/snapshots/{DATE}/snapshot.db")
    file.parent.mkdir(parents=True)
    file.write_bytes(CONTENT)
    sandbox.program("sleep", "#!/bin/bash\n[[ $1 == 0.* ]] && exec /bin/sleep $1; exit 0\n")
    return sandbox


MEBIBYTE = 1024 * 1024
CONTENT = bytes(range(256)) * 4096 * 3 + b"the rest"


def uploaded(machine: Sandbox, server: PutServer) -> Result:
    urls = {1: server.url("/object")}
    result = machine.launch(backups.upload_parts(DATE, "upload-1", urls, len(CONTENT)))
    assert "secret" not in result.output
    return result


def test_upload_is_complete_and_has_no_unsigned_header(machine: Sandbox, server: PutServer) -> None:
    result = uploaded(machine, server)
    assert result.code == 0
    assert server.objects == {"/object": CONTENT}
    assert backups.parse_uploaded_parts(result.output) == {1: hashlib.md5(CONTENT).hexdigest()}
    # These would have to be part of the signature.
    sent = {name for name in server.headers[0] if name.startswith(("content-", "x-oss-", "transfer-"))}
    assert sent == {"content-length"}


def test_server_error_is_retried(machine: Sandbox, server: PutServer) -> None:
    server.statuses = [503, 500, 429]
    assert uploaded(machine, server).code == 0
    assert len(server.headers) == 4


def test_a_refusal_is_reported_at_once(machine: Sandbox, server: PutServer) -> None:
    server.statuses = [403] * 9
    result = uploaded(machine, server)
    assert result.code == ExitCode.UPLOAD_FAILED
    assert "HTTP status 403" in result.output
    assert len(server.headers) == 1


def test_persistent_server_error_fails_the_upload(machine: Sandbox, server: PutServer) -> None:
    server.statuses = [503] * 9
    assert uploaded(machine, server).code == ExitCode.UPLOAD_FAILED
    assert len(server.headers) == 5


def test_corruption_in_transit_is_detected(machine: Sandbox, server: PutServer) -> None:
    server.spoil = True
    result = uploaded(machine, server)
    assert result.code == ExitCode.UPLOAD_FAILED
    assert "what arrived has MD5" in result.output


def test_a_snapshot_that_is_gone_is_reported(sandbox: Sandbox, server: PutServer) -> None:
    result = uploaded(sandbox, server)
    assert result.code == ExitCode.SNAPSHOT_CORRUPTED
    assert "take another" in result.output


def test_parts_make_the_whole_and_leave_no_copies(machine: Sandbox, server: PutServer) -> None:
    numbers = backups.remaining_parts(len(CONTENT), (), MEBIBYTE)
    for batch in (numbers[:3], numbers[3:]):
        urls = {number: server.url(f"/part-{number}") for number in batch}
        operation = backups.upload_parts(DATE, "upload-1", urls, len(CONTENT), part_bytes=MEBIBYTE)
        result = machine.launch(operation)
        assert result.code == 0, result.output
    assert list(backups.parse_uploaded_parts(result.output)) == numbers == [1, 2, 3, 4]
    assert b"".join(server.objects[f"/part-{number}"] for number in numbers) == CONTENT
    left = {
        path.name: path.stat().st_size for path in machine.path(f"/var/lib/wdrip/snapshots/{DATE}").iterdir()
    }
    assert left.pop("snapshot.db") == len(CONTENT)
    # Beside it only which parts have arrived, as their MD5.
    assert left == {f"sent.upload-1.{number}": 33 for number in numbers}


def test_a_snapshot_of_another_size_is_not_sent(machine: Sandbox, server: PutServer) -> None:
    urls = {1: server.url("/part-1")}
    result = machine.launch(backups.upload_parts(DATE, "upload-1", urls, len(CONTENT) + 1))
    assert result.code == ExitCode.SNAPSHOT_CORRUPTED
    assert server.objects == {}
