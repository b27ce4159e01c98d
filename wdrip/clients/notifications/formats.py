"""Builds the request for each chat service or webhook, and interprets the response.

Messages are sent as plain text, so that Markdown and mentions in a cluster's text have no effect.
"""

import base64
import hashlib
import hmac
import html
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from wdrip.models.base.text import truncate_bytes
from wdrip.planning.events.messages import Item, Message

_MAX_WECOM_BYTES = 2048

_SUCCESS_KEYS = ("ok", "success", "result", "status")
_SUCCESS_VALUES = (True, "ok", "success")
"""How Slack-compatible services confirm a message in JSON."""

RATE_LIMIT_CODES = {"dingtalk": ("130101", "410100"), "wecom": ("45009",)}
"""The rate limit error codes of the services that allow each robot 20 messages a minute."""


@dataclass(frozen=True)
class Request:
    """A POST of JSON."""

    body: bytes
    query: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)


def _dingtalk(message: Message, secret: str, now: float) -> Request:
    body = {
        "msgtype": "text",
        "text": {"content": _neutralize_markup(message.text)},
        "at": {"isAtAll": False},
    }
    timestamp = str(int(now * 1000))
    signature = base64.b64encode(_sign(secret, f"{timestamp}\n{secret}".encode())).decode()
    return Request(_encode(body), {"timestamp": timestamp, "sign": signature} if secret else {})


def _feishu(message: Message, secret: str, now: float) -> Request:
    body: dict[str, Any] = {"msg_type": "text", "content": {"text": _neutralize_markup(message.text)}}
    if secret:
        timestamp = str(int(now))
        body |= {
            "timestamp": timestamp,
            # Feishu uses the timestamp and the secret as the key, and signs an empty message.
            "sign": base64.b64encode(_sign(f"{timestamp}\n{secret}", b"")).decode(),
        }
    return Request(_encode(body))


def _wecom(message: Message, _secret: str, _now: float) -> Request:
    # Escaping adds bytes, which WeCom limits. Shorten the longest line, so that the suggested command stays.
    text = _neutralize_markup(message.text)
    if (excess := len(text.encode()) - _MAX_WECOM_BYTES) > 0:
        longest = max(text.split("\n"), key=lambda line: len(line.encode()))
        text = text.replace(longest, truncate_bytes(longest, len(longest.encode()) - excess), 1)
    # Cut off the end if that was not enough.
    text = text.encode()[:_MAX_WECOM_BYTES].decode(errors="ignore")
    return Request(_encode({"msgtype": "text", "text": {"content": text}}))


def _slack(message: Message, _secret: str, _now: float) -> Request:
    text = html.escape(message.text, quote=False)
    return Request(_encode({"text": text, "mrkdwn": False, "link_names": False, "unfurl_links": False}))


def _webhook(message: Message, secret: str, now: float) -> Request:
    body = _encode(
        {
            "apiVersion": "alibabacloud.com/v1",
            "kind": "Notification",
            "title": message.title,
            "text": message.text,
            "events": [_describe_item(item) for item in message.items],
        }
    )
    timestamp = str(int(now))
    signature = _sign(secret, f"{timestamp}.".encode() + body).hex()
    headers = {"X-Wdrip-Timestamp": timestamp, "X-Wdrip-Signature": f"sha256={signature}"}
    return Request(body, headers=headers if secret else {})


FORMATS: Mapping[str, Callable[[Message, str, float], Request]] = {
    "dingtalk": _dingtalk,
    "feishu": _feishu,
    "wecom": _wecom,
    "slack": _slack,
    "webhook": _webhook,
}
"""By the receiver's type. The arguments are the message, the secret (may be empty) and the Unix time."""


def is_accepted(service: str, body: bytes) -> bool:
    """True if the body of a 2xx response confirms the message. Chat services also answer errors with 200, and
    so does the login page of a proxy."""
    fields = _parse_answer(body)
    if service == "slack":
        # Slack answers `ok`. Compatible services answer `1`, nothing at all, or JSON of their own.
        confirms = any(fields.get(key) in _SUCCESS_VALUES for key in _SUCCESS_KEYS)
        return body.strip().lower() in (b"ok", b"1", b"") or (confirms and not _reports_error(fields))
    if service == "webhook":
        return not _reports_error(fields)
    code = fields.get("code", fields.get("StatusCode")) if service == "feishu" else fields.get("errcode")
    return code in (0, "0")


def is_rate_limited(service: str, body: bytes) -> bool:
    """True if DingTalk or WeCom answers that the robot has sent too many messages."""
    return str(_parse_answer(body).get("errcode")) in RATE_LIMIT_CODES.get(service, ())


def _reports_error(fields: Mapping[str, Any]) -> bool:
    return bool(fields.get("errcode") or fields.get("error")) or fields.get("ok") is False


def _parse_answer(body: bytes) -> dict[str, Any]:
    try:
        answer = json.loads(body)
    except ValueError:
        return {}
    return answer if isinstance(answer, dict) else {}


def _describe_item(item: Item) -> dict[str, object]:
    """Return the documented form of an event, in which every key is always present."""
    event = item.event
    times = event.model_dump(mode="json", include={"at", "since", "until"})
    return {
        "id": event.id,
        "cluster": item.cluster,
        "kind": event.kind,
        "resolved": event.resolved,
        "reminder": event.reminder,
        **{name: times.get(name) for name in ("at", "since", "until")},
        **{name: getattr(event, name) for name in ("reason", "subject", "message", "detail", "by")},
        **{name: getattr(item, name) for name in ("title", "next", "command", "link")},
    }


def _neutralize_markup(text: str) -> str:
    """Neutralize the markup that chat services interpret even in plain text: `<at …>`, `<@user>`, `<a href>`,
    `@all` and `[text](url)`. The services have no escape syntax."""
    text = text.replace("<", "\N{FULLWIDTH LESS-THAN SIGN}").replace("@", "\N{FULLWIDTH COMMERCIAL AT}")
    return text.replace("](", "] (")


def _sign(key: str, content: bytes) -> bytes:
    return hmac.digest(key.encode(), content, hashlib.sha256)


def _encode(body: Mapping[str, object]) -> bytes:
    return json.dumps(body, ensure_ascii=False).encode(errors="replace")
