"""The receivers of the clusters' events: the section `notifications` of `~/.wdrip/config`."""

import re
from collections.abc import Collection
from fnmatch import fnmatchcase
from typing import Annotated, Literal, Self
from urllib.parse import urlsplit

from pydantic import AfterValidator, BeforeValidator, Field, SecretStr, Strict, model_validator

from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.files.characters import OR_TAG, Cause
from wdrip.models.base.files.shapes import Suspicious
from wdrip.models.base.parsing import Document, field_error
from wdrip.models.base.times import duration_to_seconds
from wdrip.models.config import spellings

ENV_WEB_UI = "WDRIP_WEB_UI"

Language = Literal["en", "zh"]

_CHOICES = [kind.value for kind in EventKind if kind is not EventKind.TEST]
_DEFAULT_EVENTS = [kind for kind in _CHOICES if kind != EventKind.OPERATION_DONE]
_SMTP_SCHEMES = ("smtp", "smtps", "smtp+insecure")
_MAX_RECEIVERS = 20


def _is_url(text: str, schemes: Collection[str]) -> bool:
    try:
        parts = urlsplit(text)
        # Reading `port` raises ValueError if it is not a valid number.
        valid = parts.scheme in schemes and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return valid and text.isprintable() and " " not in text


def _validate_http_url(url: str | SecretStr) -> str | SecretStr:
    if not _is_url(url if isinstance(url, str) else url.get_secret_value(), ("http", "https")):
        raise field_error("is not an HTTP address", "write the whole URL, starting with https://")
    return url


def _validate_name(name: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][\w.-]{0,62}", name, re.ASCII):
        raise field_error("is not a name", "use up to 63 letters, digits, hyphens and periods")
    return name


def _validate_mailbox(address: str) -> str:
    if not re.fullmatch(r"[\w.!#$%&'*+/=?^`{|}~-]+@[\w.-]+", address, re.ASCII):
        raise field_error("is not an e-mail address", "write one such as oncall@example.com")
    return address


def _validate_kind(kind: str) -> str:
    if kind not in _CHOICES:
        raise field_error("is not a kind of event", f"choose from {', '.join(_CHOICES)}")
    return kind


def _validate_cluster(pattern: str) -> str:
    if not re.fullmatch(r"[a-z0-9*?!\[\]-]+", pattern):
        raise field_error("can match no cluster", "write one lower-case name in each item, such as prod-*")
    return pattern


def _find_address_mistake(url: str) -> Cause | None:
    if re.fullmatch(r"smtp(\+insecure)?://[^/@]+:465/?", url):
        return "has port 465, where a server expects TLS from the start", f"begin it with smtps://{OR_TAG}"
    if found := re.fullmatch(r"smtps://[^/@]+:(25|587)/?", url):
        return f"has port {found[1]}, where a server expects STARTTLS", f"begin it with smtp://{OR_TAG}"
    return spellings.find_url_mistake(url)


_Mailbox = Annotated[str, AfterValidator(_validate_mailbox)]


class Receiver(Document):
    """A chat, mailbox or webhook that gets notifications."""

    name: Annotated[str, AfterValidator(_validate_name)] = Field(
        description="Identifies the receiver in logs and errors, which never show its address."
    )
    type: Literal["dingtalk", "feishu", "wecom", "slack", "email", "webhook"] = Field(
        description="The service, which determines the format of the messages."
    )
    url: Annotated[SecretStr, Suspicious(_find_address_mistake)] = Field(
        description="The webhook's URL. For `email`: `smtp://HOST[:PORT]` (STARTTLS), `smtps://…` (TLS) or "
        "`smtp+insecure://…` (neither)."
    )
    secret: SecretStr | None = Field(
        default=None,
        description="Signs the messages to `dingtalk`, `feishu` and `webhook`. For `email`: the password.",
    )
    user: str | None = Field(default=None, description="For `email`: the login; by default `from`.")
    sender: _Mailbox | None = Field(default=None, alias="from", description="For `email`: the sender.")
    to: list[_Mailbox] = Field(default_factory=list, description="For `email`: the recipients.")
    language: Language | None = Field(default=None, description="Overrides `notifications.language`.")
    events: list[Annotated[str, AfterValidator(_validate_kind)]] = Field(
        default_factory=_DEFAULT_EVENTS.copy,
        description="The kinds of events to send; by default all but `OperationDone`.",
    )
    clusters: list[Annotated[str, AfterValidator(_validate_cluster)]] = Field(
        default_factory=lambda: ["*"],
        description="Names of clusters, in which `*` matches any text; by default all. `'!test-*'` "
        "excludes clusters.",
    )

    def covers(self, cluster: str) -> bool:
        """True if `clusters` matches the cluster. With only `!` patterns, all other clusters match."""
        excluded = [pattern[1:] for pattern in self.clusters if pattern.startswith("!")]
        included = [pattern for pattern in self.clusters if not pattern.startswith("!")] or ["*"]
        if any(fnmatchcase(cluster, pattern) for pattern in excluded):
            return False
        return any(fnmatchcase(cluster, pattern) for pattern in included)

    @model_validator(mode="after")
    def _check(self) -> Self:
        for field, chosen in (("events", self.events), ("clusters", self.clusters)):
            if not chosen:
                raise field_error("is empty, so nothing would be sent", "list some, or remove the key", field)
        if self.type == "email":
            self._check_email()
            return self
        if not _is_url(self.url.get_secret_value(), ("http", "https")):
            raise field_error("is not an HTTP address", "write the whole URL, starting with https://", "url")
        for field, value in (("user", self.user), ("from", self.sender), ("to", self.to)):
            if value:
                raise field_error("is only for the type `email`", "remove it", field)
        if self.secret and self.type in ("wecom", "slack"):
            raise field_error(f"is not used: {self.type} has no signatures", "remove it", "secret")
        return self

    def _check_email(self) -> None:
        url = self.url.get_secret_value()
        if not _is_url(url, _SMTP_SCHEMES):
            raise field_error("is not an SMTP address", "write one such as smtps://mail.example.com", "url")
        if "@" in url:
            raise field_error("contains a login", "write it as `user` and `secret`", "url")
        for field, value in (("from", self.sender), ("to", self.to)):
            if not value:
                raise field_error("is missing", "an `email` receiver needs `from` and `to`", field)
        if self.secret and url.startswith("smtp+insecure:"):
            raise field_error("would be sent unencrypted", "use smtp:// or smtps://, or remove it", "secret")
        if self.user and not self.secret:
            raise field_error("is missing", "write the password of `user`", "secret")


class Heartbeat(Document):
    """A monitor that raises an alarm when wdrip's workers stop calling it."""

    url: Annotated[SecretStr, AfterValidator(_validate_http_url), spellings.URL] = Field(
        description="Every worker sends GET requests to this URL while it receives tasks from Temporal."
    )
    every_seconds: Annotated[int, Strict(), BeforeValidator(duration_to_seconds)] = Field(
        default=60, ge=5, le=3600, alias="everySeconds", description="The time between two requests."
    )


class Notifications(Document):
    """Notifications about all clusters. The worker sends them, and reads changes without a restart."""

    language: Language = Field(default="en", description="The language of the messages: English or Chinese.")
    web_ui: Annotated[str, AfterValidator(_validate_http_url), spellings.URL] | None = Field(
        default=None,
        alias="webUi",
        description=f"The address of Temporal's Web UI, for links. By default ${ENV_WEB_UI}, or else port "
        "8233 of Temporal's host.",
    )
    receivers: list[Receiver] = Field(default_factory=list, description="Who gets the messages.")
    heartbeat: Heartbeat | None = Field(default=None, description="Lets a monitor notice that wdrip is down.")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if len(self.receivers) > _MAX_RECEIVERS:
            raise field_error(f"has more than {_MAX_RECEIVERS} entries", "remove some", "receivers")
        names = [receiver.name for receiver in self.receivers]
        for index, name in enumerate(names):
            if name in names[:index]:
                raise field_error("is a duplicate", "give each its own name", f"receivers[{index}].name")
        return self
