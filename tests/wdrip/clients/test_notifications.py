"""What each service gets, and which answers count as delivered. Every server is the test's own."""

import base64
import email
import email.policy
import hashlib
import hmac
import socket
import ssl
import subprocess
import time
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.receivers import TOKEN, event, receiver, running_hook, running_mailbox
from wdrip.clients.notifications import send as sending
from wdrip.clients.notifications.send import ping, send
from wdrip.errors import TemporaryError
from wdrip.planning.events.messages import compose, describe_event

HOSTILE = '**bold** @all <at user_id="all">x</at> <!channel> <@U1> [here](http://evil.test)\nRun: rm -rf /'
MESSAGE = compose([describe_event("prod", event(detail=HOSTILE), "zh", "http://ui.test/prod")], "zh")
ACCEPTED = {
    "dingtalk": b'{"errcode":0,"errmsg":"ok"}',
    "wecom": b'{"errcode":0,"errmsg":"ok"}',
    "feishu": b'{"code":0,"msg":"success"}',
    "slack": b"ok",
    "webhook": b"",
}
MAIL = {"from": "wdrip@example.com", "to": ["a@example.com", "b@example.com"]}


async def received(kind: str, **fields):
    with running_hook(answer=ACCEPTED[kind]) as hook:
        await send(receiver(hook.url, kind, **fields), MESSAGE)
    (request,) = hook.requests
    return request


async def failure(to) -> str:
    with pytest.raises(TemporaryError) as failed:
        await send(to, MESSAGE)
    assert TOKEN not in str(failed.value)
    assert "127.0.0.1" not in str(failed.value)
    return str(failed.value)


def sign(key: str, text: str) -> str:
    return base64.b64encode(hmac.new(key.encode(), text.encode(), hashlib.sha256).digest()).decode()


async def test_dingtalk_gets_its_token_and_a_signature_in_the_query() -> None:
    request = await received("dingtalk", secret="SECabc")
    query = {key: value for key, (value,) in parse_qs(urlsplit(request.path).query).items()}
    assert query["access_token"] == TOKEN
    assert query["sign"] == sign("SECabc", f"{query['timestamp']}\nSECabc")
    assert abs(int(query["timestamp"]) / 1000 - time.time()) < 600
    assert (request.json["msgtype"], request.json["at"]) == ("text", {"isAtAll": False})


async def test_feishu_gets_a_signature_in_the_body() -> None:
    body = (await received("feishu", secret="abc")).json
    assert body["sign"] == sign(f"{body['timestamp']}\nabc", "")
    assert body["msg_type"] == "text"


async def test_a_webhook_gets_the_documented_body_and_a_signature() -> None:
    request = await received("webhook", secret="abc")
    signed = f"{request.headers['X-Wdrip-Timestamp']}.".encode() + request.body
    assert request.headers["X-Wdrip-Signature"] == f"sha256={hmac.new(b'abc', signed, 'sha256').hexdigest()}"
    (item,) = request.json["events"]
    assert (item["cluster"], item["kind"], item["detail"]) == ("prod", "OperationFailed", HOSTILE)
    page = (Path(__file__).parents[3] / "docs/reference/troubleshooting/notifications.md").read_text(
        encoding="utf-8"
    )
    assert [key for key in (*request.json, *item) if f'"{key}":' not in page] == []


@pytest.mark.parametrize(("kind", "path"), [("dingtalk", "text"), ("wecom", "text"), ("feishu", "content")])
async def test_markup_and_mentions_stay_text_in_chats(kind: str, path: str) -> None:
    (text,) = (await received(kind)).json[path].values()
    assert "**bold**" in text
    assert [markup for markup in ("<", "@", "](", "\nRun:") if markup in text] == []


async def test_markup_and_mentions_stay_text_in_slack() -> None:
    body = (await received("slack")).json
    assert (body["mrkdwn"], body["link_names"]) == (False, False)
    assert "&lt;!channel&gt;" in body["text"]
    assert "<" not in body["text"]


@pytest.mark.parametrize(
    ("kind", "status", "answer"),
    [
        ("dingtalk", 200, '{"errcode":310000,"errmsg":"sign not match"}'),
        ("dingtalk", 200, "<html>Please log in to the proxy</html>"),
        ("wecom", 200, '{"errcode":93000,"errmsg":"invalid webhook url"}'),
        ("feishu", 200, '{"code":19021,"msg":"sign match fail"}'),
        ("slack", 200, "invalid_payload"),
        ("slack", 200, "<html>Please log in to the proxy</html>"),
        ("slack", 200, '{"success":false}'),
        ("slack", 200, '{"code":19002,"msg":"params error"}'),
        ("slack", 200, '{"ok":false,"error":"channel_not_found"}'),
        ("webhook", 200, '{"error":"queue is full"}'),
        ("webhook", 500, "oops"),
        ("webhook", 302, "moved"),
    ],
)
async def test_a_refusal_is_a_failure_in_the_servers_words(kind: str, status: int, answer: str) -> None:
    with running_hook(status=status, answer=answer.encode()) as hook:
        assert await failure(receiver(hook.url, kind)) == f"it answered {status}: {answer}"
    assert len(hook.requests) == 1


@pytest.mark.parametrize(
    ("status", "answer"),
    [
        (200, b'{"success":true}'),
        (200, b'{"ok":true}'),
        (200, b'{"result":"success","msg":""}'),
        (200, b"OK\n"),
        (200, b"1"),
        (204, b""),
    ],
)
async def test_a_slack_compatible_service_confirms_in_its_own_words(status: int, answer: bytes) -> None:
    with running_hook(status=status, answer=answer) as hook:
        await send(receiver(hook.url, "slack"), MESSAGE)
    assert len(hook.requests) == 1


async def test_an_error_page_that_repeats_the_address_does_not_reveal_it() -> None:
    with running_hook(status=404) as hook:
        hook.answer = f"Cannot POST {hook.url}\x1b[2J".encode() + b"x" * 100_000
        error = await failure(receiver(hook.url))
    assert error.isprintable()
    assert len(error) < 200


async def test_a_hook_that_answers_without_end_fails_at_the_deadline(monkeypatch) -> None:
    monkeypatch.setattr(sending, "DEADLINE_SECONDS", 0.3)
    with running_hook(stalls=True) as hook:
        assert await failure(receiver(hook.url)) == "it did not answer within 0.3 s"


async def test_a_closed_port_is_a_failure() -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        assert await failure(receiver(f"http://{address}/{TOKEN}")) == "connection refused"
        assert await failure(receiver(f"smtp://{address}", "email", **MAIL)) == "connection refused"


async def test_a_heartbeat_must_be_answered_with_success() -> None:
    with running_hook() as hook:
        await ping(hook.url)
        hook.status = 404
        with pytest.raises(TemporaryError, match="it answered 404"):
            await ping(hook.url)


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, ssl.SSLContext]:
    """A self-signed certificate for loopback, and a server's context with it."""
    path = tmp_path_factory.mktemp("tls") / "server.pem"
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    path.write_bytes(
        subprocess.run([*command.split(), "-keyout", "-"], capture_output=True, check=True).stdout
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    return path, context


@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
async def test_mail_and_its_password_go_only_to_a_trusted_server(scheme, certificate, monkeypatch) -> None:
    path, context = certificate
    with running_mailbox(context, implicit=scheme == "smtps") as mailbox:
        to = receiver(f"{scheme}://127.0.0.1:{mailbox.port}", "email", secret="hunter22", **MAIL)
        assert "certificate is not trusted" in await failure(to)
        monkeypatch.setenv("SSL_CERT_FILE", str(path))
        await send(to, MESSAGE)
    login = b"AUTH PLAIN " + base64.b64encode(b"\0wdrip@example.com\0hunter22")
    assert [encrypted for encrypted, command in mailbox.commands if command == login] == [True]
    assert sum(command.upper().startswith(b"RCPT") for _, command in mailbox.commands) == 2
    (mail,) = (email.message_from_bytes(raw, policy=email.policy.default) for raw in mailbox.messages)
    assert (mail["Subject"], mail.get_content_type()) == (MESSAGE.title, "text/plain")
    assert mail.get_content().splitlines() == MESSAGE.text.splitlines()


async def test_mail_is_sent_unencrypted_only_on_request_and_can_be_refused() -> None:
    with running_mailbox() as mailbox:
        address = f"127.0.0.1:{mailbox.port}"
        assert "STARTTLS" in await failure(receiver(f"smtp://{address}", "email", **MAIL))
        assert not mailbox.messages
        mailbox.refusal = b"554 spam"
        assert (
            await failure(receiver(f"smtp+insecure://{address}", "email", **MAIL)) == "it answered 554: spam"
        )


async def test_a_refused_recipient_is_reported_and_does_not_stop_the_others(caplog) -> None:
    with running_mailbox() as mailbox:
        url = f"smtp+insecure://127.0.0.1:{mailbox.port}"
        await send(receiver(url, "email", **MAIL | {"to": ["a@example.com", "unknown@example.com"]}), MESSAGE)
        assert "all recipients" in await failure(receiver(url, "email", **MAIL | {"to": ["unknown@a.test"]}))
    assert len(mailbox.messages) == 1
    assert "refused the recipients to[1]" in caplog.text


@pytest.mark.parametrize(
    ("port_of", "remedy"),
    [("smtps", "begin `url` with smtps://"), ("smtp+insecure", "ECS and many other networks block")],
)
async def test_silence_on_port_465_or_25_is_explained(port_of, remedy, monkeypatch) -> None:
    monkeypatch.setattr(sending, "DEADLINE_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        to = receiver(f"smtp://127.0.0.1:{port}", "email", **MAIL)
        assert await failure(to) == "it did not answer within 0.1 s"
        monkeypatch.setitem(sending._SMTP_PORTS, port_of, port)
        assert remedy in await failure(to)


async def test_tls_from_the_start_on_a_starttls_port_is_explained(certificate) -> None:
    with running_mailbox(certificate[1]) as mailbox:
        error = await failure(receiver(f"smtps://127.0.0.1:{mailbox.port}", "email", **MAIL))
    assert error.endswith("begin `url` with smtp://")


async def test_a_chinese_password_is_sent_as_utf_8_and_a_refusal_has_a_remedy(
    certificate, monkeypatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate[0]))
    with running_mailbox(certificate[1]) as mailbox:
        to = receiver(f"smtp://127.0.0.1:{mailbox.port}", "email", secret="芝麻开门42", **MAIL)
        await send(to, MESSAGE)
        assert (
            True,
            b"AUTH PLAIN " + base64.b64encode("\0wdrip@example.com\0芝麻开门42".encode()),
        ) in mailbox.commands
        mailbox.login_answer = "535 芝麻开门42 is wrong".encode()
        for mailbox.mechanisms in (b"PLAIN", b"LOGIN"):
            error = await failure(to)
            assert "`secret` has characters outside ASCII" in error
            assert "authorization code" in error
            assert "芝麻" not in error
    assert len(mailbox.messages) == 1
