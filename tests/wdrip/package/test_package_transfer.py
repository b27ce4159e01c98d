"""Downloads from a mirror on loopback that misbehaves."""

import base64
import hashlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from wdrip.errors import PermanentError, TemporaryError
from wdrip.package import official, transfer

RUNC = official.runc("1.5.3", "amd64")
CONTENT = random.Random(1).randbytes(500_000)
OTHER = CONTENT[::-1]
LISTING = f"{hashlib.sha256(CONTENT).hexdigest()}  {RUNC.name}\n".encode()
FRAMINGS = pytest.mark.parametrize("framing", ["length", "chunks", "none"])


@dataclass
class Reply:
    content: bytes = CONTENT
    drop_after: int | None = None
    framing: str = "length"
    ranges: bool = True
    shift: int = 0
    error: int = 0
    stalls: bool = False


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        start = int(self.headers.get("Range", "0").removeprefix("bytes=").rstrip("-"))
        self.server.logins.add(self.headers["Authorization"])
        replies = self.server.listings
        if self.path.endswith(RUNC.name):
            replies = self.server.replies
            self.server.starts.append(start)
        reply = replies.pop(0) if len(replies) > 1 else replies[0]
        with suppress(ConnectionError):
            self.send(reply, start + reply.shift if start and reply.ranges else 0)

    def send(self, reply, start):
        body, total = reply.content[start:], len(reply.content)
        if reply.error or not body:
            self.send_error(reply.error or 416)
            return
        self.send_response(206 if start else 200)
        if start:
            self.send_header("Content-Range", f"bytes {start}-{total - 1}/{total}")
        sent = body[: reply.drop_after]
        if reply.framing == "length":
            self.send_header("Content-Length", str(len(body)))
        elif reply.framing == "chunks":
            self.send_header("Transfer-Encoding", "chunked")
            sent = b"%x\r\n%b" % (len(body), sent) + (b"\r\n0\r\n\r\n" if sent == body else b"")
        self.end_headers()
        self.wfile.write(sent)
        if reply.stalls:
            self.rfile.read(1)

    def log_message(self, *_):
        pass


class Mirror(ThreadingHTTPServer):
    """Sends its replies in order, and repeats the last one."""

    def __init__(self, cache):
        super().__init__(("127.0.0.1", 0), Handler)
        self.cache, self.listings, self.replies = cache, [Reply(LISTING)], []
        self.starts, self.said = [], []
        self.credentials, self.logins = "", set()

    def site(self):
        url = f"http://{self.credentials}127.0.0.1:{self.server_port}"
        return official.OfficialSite(self.cache, self.said.append, mirror=url)

    def fetch(self, *replies):
        self.replies = list(replies)
        intact = self.site().fetch(RUNC).read_bytes() == CONTENT
        assert intact
        assert not self.partial_files()

    def interrupt(self):
        with pytest.raises(TemporaryError, match=r"127.0.0.1.* at 0.2 of 0.5 MB: .*503.*again to resume"):
            self.fetch(Reply(drop_after=200_000), Reply(error=503))
        self.starts.clear()

    def partial_files(self):
        return list(self.cache.rglob("*.partial"))


@pytest.fixture
def mirror(tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(transfer, "_PAUSES", (0,) * len(transfer._PAUSES))
    with Mirror(tmp_path) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@FRAMINGS
def test_download_resumes_as_often_as_the_connection_drops(mirror, framing):
    mirror.fetch(Reply(drop_after=50_000, framing=framing))
    assert mirror.starts == list(range(0, 500_000, 50_000))


def test_password_of_a_mirror_is_sent_and_never_shown(mirror):
    mirror.credentials = "me:s3cret%2F@"
    with pytest.raises(TemporaryError) as raised:
        mirror.fetch(Reply(error=503))
    mirror.fetch(Reply())
    assert mirror.logins == {"Basic " + base64.b64encode(b"me:s3cret/").decode()}
    assert "s3cret" not in f"{raised.value} {mirror.said}"


def test_next_run_resumes(mirror):
    mirror.interrupt()
    mirror.fetch(Reply())
    assert mirror.starts == [200_000]
    assert mirror.said[-2].endswith("resuming at 0.2 MB")


def test_stalled_download_resumes(mirror, monkeypatch):
    monkeypatch.setattr(transfer, "STALL_SECONDS", 1)
    mirror.fetch(Reply(drop_after=1000, stalls=True), Reply())
    assert 1000 in mirror.starts


def test_progress_is_reported(mirror, monkeypatch):
    monkeypatch.setattr(transfer, "_PROGRESS_SECONDS", 0)
    mirror.fetch(Reply())
    assert mirror.said[-2].startswith("runc.amd64: 0.5 of 0.5 MB, ")


@pytest.mark.parametrize("reply", [Reply(ranges=False), Reply(shift=-10), Reply(shift=10)])
def test_server_may_ignore_or_misread_the_range(mirror, reply):
    mirror.fetch(Reply(drop_after=1000), reply)


@FRAMINGS
def test_file_that_never_completes_is_a_temporary_error(mirror, framing):
    with pytest.raises(TemporaryError, match="cannot resume"):
        mirror.fetch(Reply(drop_after=1000, ranges=False, framing=framing))
    assert len(mirror.starts) == 6


@pytest.mark.parametrize("received", [1000, 600_000])
def test_file_that_changed_on_the_server_is_fetched_again(mirror, received):
    mirror.fetch(Reply(OTHER * 2, drop_after=received), Reply())
    assert mirror.starts == [0, received, 0]


@pytest.mark.parametrize(("kept", "starts"), [(CONTENT, [500_000]), (bytes(9), [9, 0])], ids=["all", "zeros"])
def test_file_left_by_a_crash_is_used_only_if_intact(mirror, kept, starts):
    mirror.interrupt()
    mirror.partial_files()[0].write_bytes(kept)
    mirror.fetch(Reply())
    assert mirror.starts == starts


@FRAMINGS
@pytest.mark.parametrize("drop_after", [None, 200_000])
def test_complete_file_with_another_checksum_is_rejected_and_deleted(mirror, framing, drop_after):
    with pytest.raises(PermanentError, match=r"not what its project published.*this mirror"):
        mirror.fetch(Reply(OTHER, drop_after, framing))
    assert not mirror.partial_files()


@pytest.mark.parametrize(("status", "attempts"), [(403, 1), (404, 1), (429, 5), (502, 5)])
def test_only_transient_http_errors_are_retried(mirror, status, attempts):
    with pytest.raises(TemporaryError, match=f"Error {status}"):
        mirror.fetch(Reply(error=status))
    assert len(mirror.starts) == attempts


@FRAMINGS
def test_truncated_checksum_is_a_temporary_error_and_is_retried(mirror, framing):
    mirror.listings = [Reply(LISTING, 20, framing)]
    with pytest.raises(TemporaryError, match="cannot fetch"):
        mirror.fetch(Reply())
    mirror.listings.append(Reply(LISTING, framing=framing))
    mirror.fetch(Reply(framing=framing))


@FRAMINGS
def test_truncated_probe_counts_as_unreachable(mirror, framing):
    mirror.listings = [Reply(LISTING, 20, framing)]
    assert mirror.site().unreachable("1.37.3", "amd64")


def test_unwritable_cache_is_not_blamed_on_the_network(mirror):
    mirror.interrupt()
    (partial,) = mirror.partial_files()
    partial.unlink()
    partial.mkdir()
    with pytest.raises(PermanentError, match="cannot write"):
        mirror.fetch(Reply())


def test_concurrent_runs_share_one_download(mirror):
    with ThreadPoolExecutor() as pool:
        list(pool.map(mirror.fetch, [Reply(drop_after=300_000)] * 2))
    assert mirror.starts == [0, 300_000]
