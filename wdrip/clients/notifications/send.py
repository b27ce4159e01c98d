"""Sends one message, within a deadline. No error of this module contains an address or a secret."""

import asyncio
import base64
import logging
import os
import re
import smtplib
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from urllib.parse import quote, urlsplit

from wdrip import __version__, names
from wdrip.clients.errors import ThrottledError
from wdrip.clients.notifications.formats import FORMATS, Request, is_accepted, is_rate_limited
from wdrip.clients.temporal.connection import connect_settings
from wdrip.errors import TemporaryError
from wdrip.models.config.notifications import ENV_WEB_UI, Notifications, Receiver
from wdrip.models.config.provider import WdripConfig
from wdrip.planning.events.messages import Message
from wdrip.security.redaction import HIDDEN

DEADLINE_SECONDS = 10.0
"""Timeout of the whole exchange, which also ends a response that arrives byte by byte."""

_MAX_ANSWER_BYTES = 16_384
_MAX_QUOTE = 160
_SMTP_PORTS = {"smtp": 587, "smtps": 465, "smtp+insecure": 25}
_SMTP_AUTHENTICATED = 235
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
"""What the versions of OpenSSL report when a server answers in plain text."""
_ASCII_REMEDY = "use the mailbox's authorization code or an app password"

_log = logging.getLogger(__name__)

_smtp_threads = ThreadPoolExecutor(8, thread_name_prefix="smtp")

_CLOUD_HOSTS = (".tmprl.cloud", ".api.temporal.io")


async def send(receiver: Receiver, message: Message) -> None:
    """Send a message. Raises TemporaryError unless the receiver confirms it."""
    url = receiver.url.get_secret_value()
    secret = receiver.secret.get_secret_value() if receiver.secret else ""
    if receiver.type == "email":
        await _send_email(receiver, url, secret, message)
        return
    status, body = await _request(url, FORMATS[receiver.type](message, secret, time.time()))
    if is_rate_limited(receiver.type, body):
        raise ThrottledError(
            f"it answered {status}: {_quote(body, url, secret)}; a robot takes 20 messages a minute, so give "
            "wdrip its own robot"
        )
    if status // 100 != 2 or not is_accepted(receiver.type, body):
        raise TemporaryError(f"it answered {status}: {_quote(body, url, secret)}".removesuffix(": "))


async def ping(url: str) -> None:
    """Request the URL with GET. Raises TemporaryError unless it answers 2xx."""
    status, body = await _request(url, None)
    if status // 100 != 2:
        raise TemporaryError(f"it answered {status}: {_quote(body, url, '')}".removesuffix(": "))


async def _request(url: str, post: Request | None) -> tuple[int, bytes]:
    """Send `post`, or a GET if it is None. Return the status and the beginning of the body."""
    import aiohttp

    headers = {"User-Agent": f"wdrip/{__version__}"}
    if post:
        headers |= {"Content-Type": "application/json; charset=utf-8", **post.headers}
    try:
        async with (
            asyncio.timeout(DEADLINE_SECONDS),
            aiohttp.ClientSession(trust_env=True) as session,
            session.request(
                "POST" if post else "GET",
                url,
                params=post.query if post else None,
                data=post.body if post else None,
                headers=headers,
                # A redirect would turn the POST into a GET, and send the signature to another host.
                allow_redirects=False,
            ) as response,
        ):
            body = b""
            while chunk := await response.content.read(_MAX_ANSWER_BYTES - len(body)):
                body += chunk
            return response.status, body
    except aiohttp.ClientConnectorCertificateError as error:
        raise TemporaryError(_describe(error.certificate_error)) from None
    except aiohttp.ClientConnectorError as error:
        raise TemporaryError(_describe(error.os_error)) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise TemporaryError(_describe(error)) from None


async def _send_email(receiver: Receiver, url: str, secret: str, message: Message) -> None:
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            await loop.run_in_executor(_smtp_threads, _submit, receiver, url, secret, message)
    except smtplib.SMTPRecipientsRefused:
        raise TemporaryError("the server refused all recipients") from None
    except smtplib.SMTPResponseException as error:
        answer = error.smtp_error if isinstance(error.smtp_error, bytes) else error.smtp_error.encode()
        problem = f"it answered {error.smtp_code}: {_quote(answer, url, secret)}"
        if isinstance(error, smtplib.SMTPAuthenticationError) and not secret.isascii():
            problem += f"; `secret` has characters outside ASCII: {_ASCII_REMEDY}"
        raise TemporaryError(problem) from None
    except smtplib.SMTPNotSupportedError as error:
        raise TemporaryError(f"{error} Check the scheme and the port of `url`") from None
    except (OSError, ValueError) as error:
        raise TemporaryError(_describe_smtp_failure(error, url)) from None


def _submit(receiver: Receiver, url: str, secret: str, message: Message) -> None:
    """Send the e-mail over SMTP. This blocks, so it runs in a thread."""
    address, sender = urlsplit(url), receiver.sender or ""
    mail = _compose_email(receiver, sender, message)
    host, port = address.hostname or "", address.port or _SMTP_PORTS[address.scheme]
    tls = ssl.create_default_context()
    server = (
        smtplib.SMTP_SSL(host, port, timeout=DEADLINE_SECONDS, context=tls)
        if address.scheme == "smtps"
        else smtplib.SMTP(host, port, timeout=DEADLINE_SECONDS)
    )
    with closing(server):
        if address.scheme == "smtp":
            server.starttls(context=tls)
        if secret:
            _log_in(server, receiver.user or sender, secret)
        if refused := server.send_message(mail):
            # Not an error: a retry would repeat the message to all others.
            numbers = ", ".join(f"to[{receiver.to.index(mailbox)}]" for mailbox in refused)
            _log.warning("the server of receiver %s refused the recipients %s", receiver.name, numbers)
        # The message is accepted, and must not be sent again because QUIT failed.
        with suppress(OSError):
            server.quit()


def _compose_email(receiver: Receiver, sender: str, message: Message) -> EmailMessage:
    mail = EmailMessage()
    mail["Subject"], mail["From"], mail["To"] = message.title, sender, ", ".join(receiver.to)
    mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=sender.partition("@")[2])
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(message.text, cte="quoted-printable")
    return mail


def _log_in(server: smtplib.SMTP, user: str, secret: str) -> None:
    """Log in to the SMTP server. Send AUTH PLAIN directly for non-ASCII logins, which smtplib rejects."""
    if (user + secret).isascii():
        server.login(user, secret)
        return
    server.ehlo_or_helo_if_needed()
    if "PLAIN" not in server.esmtp_features.get("auth", "").upper().split():
        field, remedy = (
            ("user", "use the mailbox's address") if secret.isascii() else ("secret", _ASCII_REMEDY)
        )
        raise TemporaryError(
            f"`{field}` has characters outside ASCII, and the server lacks AUTH PLAIN for them; {remedy}"
        )
    credentials = base64.b64encode(f"\0{user}\0{secret}".encode()).decode()
    code, answer = server.docmd("AUTH", f"PLAIN {credentials}")
    if code != _SMTP_AUTHENTICATED:
        raise smtplib.SMTPAuthenticationError(code, answer)


def _describe_smtp_failure(error: BaseException, url: str) -> str:
    """Describe a failed connection to a mail server, with the remedy if its port is the likely cause."""
    # smtplib reports a read that timed out as a closed connection.
    error = error.__context__ if isinstance(error.__context__, TimeoutError) else error
    problem, address = _describe(error), urlsplit(url)
    port = address.port or _SMTP_PORTS[address.scheme]
    is_silent = isinstance(error, TimeoutError | smtplib.SMTPServerDisconnected)
    if is_silent and port == _SMTP_PORTS["smtps"] and address.scheme != "smtps":
        return f"{problem}; port {port} expects TLS from the start, so begin `url` with smtps://"
    if is_silent and port == _SMTP_PORTS["smtp+insecure"]:
        return f"{problem}; ECS and many other networks block port {port}, so use smtps:// on port 465"
    if getattr(error, "reason", "") in _NOT_TLS and address.scheme == "smtps":
        return f"{problem}; the port does not expect TLS from the start, so begin `url` with smtp://"
    return problem


def _describe(error: BaseException) -> str:
    """Describe a failed connection without the error's own text, which has the address."""
    if isinstance(error, TimeoutError):
        return f"it did not answer within {DEADLINE_SECONDS:g} s"
    if isinstance(error, ssl.SSLCertVerificationError):
        return "its certificate is not trusted, or is for another name"
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, OSError) and error.errno:
        # The errors of name resolution have negative numbers.
        return os.strerror(error.errno).lower() if error.errno > 0 else "its host name cannot be resolved"
    return f"the connection failed ({type(error).__name__})"


def _quote(answer: bytes, url: str, secret: str) -> str:
    """Return the start of a response, hiding the secret and the URL, which error pages often repeat."""
    text, address = answer.decode(errors="replace"), urlsplit(url)
    words = re.split(r"[/?&=#:@]", f"{address.netloc}/{address.path}/{address.query}")
    sensitive = {secret, *(word for word in words if len(word) > 5)} - {""}
    # Hide the longest first, because it may contain a shorter one.
    for hidden in sorted(sensitive, key=len, reverse=True):
        text = text.replace(hidden, HIDDEN)
    printable = "".join(character if character.isprintable() else " " for character in text)
    return " ".join(printable.split())[:_MAX_QUOTE]


@dataclass(frozen=True)
class NotificationSettings:
    """The receivers, and the address for links to the Web UI."""

    section: Notifications = field(default_factory=Notifications)
    workflows_url: str = ""
    """The page of the Web UI that lists the namespace's workflows."""

    def link(self, cluster: str) -> str:
        return f"{self.workflows_url}/{quote(names.cluster_workflow_id(cluster), safe='')}"


def read_settings(config: WdripConfig) -> NotificationSettings:
    """Read the notification settings. Raises InvalidInput if Temporal's settings cannot be read."""
    section = config.file.notifications
    if not section.receivers:
        return NotificationSettings(section)
    temporal = connect_settings(config)
    host = str(temporal["target_host"]).rpartition(":")[0]
    default_url = "https://cloud.temporal.io" if host.endswith(_CLOUD_HOSTS) else f"http://{host}:8233"
    web_ui = (section.web_ui or config.environment.get(ENV_WEB_UI) or default_url).rstrip("/")
    return NotificationSettings(section, f"{web_ui}/namespaces/{quote(temporal['namespace'])}/workflows")
