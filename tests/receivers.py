"""Receivers of notifications: real HTTP and SMTP servers on loopback. Also sample events."""

import json
import socketserver
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.parsing import read_document
from wdrip.models.config.notifications import Receiver
from wdrip.models.events.event import Event

T0 = datetime(2026, 3, 1, 12, tzinfo=UTC)
TOKEN = "t0ken-of-the-hook"


def event(kind: EventKind = EventKind.OPERATION_FAILED, seconds: float = 0, **fields: Any) -> Event:
    """Return an event so many seconds after T0."""
    at = T0 + timedelta(seconds=seconds)
    return Event(**{"kind": kind, "at": at, "since": at, "reason": "Reboot", **fields})


def receiver(url: str = "http://127.0.0.1:1/", kind: str = "webhook", **fields: Any) -> Receiver:
    return read_document(Receiver, {"name": kind, "type": kind, "url": url, **fields})


@dataclass(frozen=True)
class Received:
    path: str
    headers: dict[str, str]
    body: bytes
    at: datetime
    status: int

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Hook:
    """Records every request, and answers with `status` and `answer`."""

    url: str = ""
    status: int = 200
    answer: bytes = b""
    stalls: bool = False
    """True to send the answer's body byte by byte, without end."""
    requests: list[Received] = field(default_factory=list)

    def events(self, kind: str = "", resolved: bool | None = None) -> list[dict[str, Any]]:
        """Return the events that it has accepted as a `webhook`."""
        accepted = [request.json for request in self.requests if request.body and request.status == 200]
        return [
            item
            for message in accepted
            for item in message["events"]
            if kind in ("", item["kind"]) and resolved in (None, item["resolved"])
        ]


@contextmanager
def running_hook(**settings: Any) -> Iterator[Hook]:
    hook = Hook(**settings)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body, status = self.rfile.read(int(self.headers.get("Content-Length", 0))), hook.status
            stalls = hook.stalls
            hook.requests.append(Received(self.path, dict(self.headers), body, datetime.now(UTC), status))
            with suppress(OSError):
                self.send_response(status)
                self.send_header("Location", "/elsewhere")
                self.end_headers()
                while stalls and hook.stalls:
                    self.wfile.write(b" ")
                    time.sleep(0.05)
                self.wfile.write(hook.answer)

        do_GET = do_POST  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with _serving(ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as port:
        hook.url = f"http://127.0.0.1:{port}/send?access_token={TOKEN}"
        try:
            yield hook
        finally:
            hook.stalls = False


@dataclass
class Mailbox:
    port: int = 0
    refusal: bytes = b""
    """The answer to a message in place of 250."""
    mechanisms: bytes = b"PLAIN"
    login_answer: bytes = b"235 ok"
    commands: list[tuple[bool, bytes]] = field(default_factory=list)
    """Each with whether it came through TLS."""
    messages: list[bytes] = field(default_factory=list)


@contextmanager
def running_mailbox(tls: ssl.SSLContext | None = None, *, implicit: bool = False) -> Iterator[Mailbox]:
    """With `tls` it offers STARTTLS, or, if `implicit`, speaks only TLS."""
    mailbox = Mailbox()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                connection = tls.wrap_socket(self.request, server_side=True) if implicit else self.request
                connection.sendall(b"220 test\r\n")
                self.talk(connection)

        def talk(self, connection) -> None:
            with connection, connection.makefile("rb") as lines:
                for line in lines:
                    mailbox.commands.append((isinstance(connection, ssl.SSLSocket), line.strip()))
                    verb, answer = line.split()[0].upper(), b"250 ok"
                    if verb == b"STARTTLS":
                        connection.sendall(b"220 go on\r\n")
                        self.talk(tls.wrap_socket(connection, server_side=True))
                        return
                    if verb == b"EHLO":
                        answer = (
                            b"250-test\r\n"
                            + (b"250-STARTTLS\r\n" if tls else b"")
                            + b"250 AUTH "
                            + mailbox.mechanisms
                        )
                    elif verb == b"RCPT" and b"unknown@" in line:
                        answer = b"550 no such user"
                    elif verb == b"AUTH":
                        answer = mailbox.login_answer
                    elif verb == b"DATA":
                        connection.sendall(b"354 go on\r\n")
                        mailbox.messages.append(b"".join(iter(lines.readline, b".\r\n")))
                        answer = mailbox.refusal or answer
                    connection.sendall(answer + b"\r\n")

    with _serving(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)) as mailbox.port:
        yield mailbox


@contextmanager
def _serving(server: socketserver.ThreadingTCPServer | ThreadingHTTPServer) -> Iterator[int]:
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    try:
        yield server.server_address[1]
    finally:
        server.shutdown()
        server.server_close()
