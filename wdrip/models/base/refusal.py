"""Refusals: requests that a healthy API server rejects because of rules stored in the cluster.

Kubernetes says only in the text of an error who refused a request. That text is parsed where it arrives, and
the result then travels with the error.
"""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import TypeVar

from wdrip.errors import WdripError
from wdrip.models.base.text import MAX_TEXT_LENGTH

_Error = TypeVar("_Error", bound=WdripError)

_MIN_MESSAGE_LENGTH = 40
"""At least this many characters of a denial's message are shown, even beyond the text's limit."""


class RefuserKind(StrEnum):
    """What can refuse a request. The values are used in messages."""

    WEBHOOK = "admission webhook"
    VALIDATING_POLICY = "ValidatingAdmissionPolicy"
    MUTATING_POLICY = "MutatingAdmissionPolicy"
    QUOTA = "ResourceQuota"
    RBAC = "RBAC"
    POD_SECURITY = "Pod Security"
    CONVERSION_WEBHOOK = "conversion webhook"


_REMEDIES = {
    RefuserKind.WEBHOOK: "find it with "
    "`kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations -o yaml`",
    RefuserKind.VALIDATING_POLICY: "see `kubectl describe validatingadmissionpolicy {name}`",
    RefuserKind.MUTATING_POLICY: "see `kubectl describe mutatingadmissionpolicy {name}`",
    RefuserKind.QUOTA: "see `kubectl describe resourcequota -A`",
    RefuserKind.RBAC: "check `kubectl get clusterrolebindings,rolebindings -A -o wide`",
    RefuserKind.POD_SECURITY: "see `kubectl get namespaces -L pod-security.kubernetes.io/enforce`",
    RefuserKind.CONVERSION_WEBHOOK: "see `spec.conversion` in `kubectl get crd -o yaml`",
}

_QUOTED = r"""["'](?P<name>[^"'\s]+)["']"""
_BINDING = r"(?: with binding '[^']*')?"
_PATTERNS = tuple(
    (kind, re.compile(rf"{pattern}[:,]?\s*(?P<message>.*)"))
    for kind, pattern in (
        (RefuserKind.WEBHOOK, rf"admission webhook {_QUOTED} denied the request"),
        (RefuserKind.WEBHOOK, rf"(?P<down>failed calling) (?:admission )?webhook {_QUOTED}"),
        (RefuserKind.VALIDATING_POLICY, rf"ValidatingAdmissionPolicy {_QUOTED}{_BINDING} denied request"),
        (RefuserKind.MUTATING_POLICY, rf"policy {_QUOTED}{_BINDING} denied request"),
        (RefuserKind.QUOTA, r"(?:exceeded|failed|status unknown for) quota: (?P<name>[\w.-]+)"),
        (RefuserKind.POD_SECURITY, rf"violates PodSecurity {_QUOTED}"),
        (RefuserKind.CONVERSION_WEBHOOK, r"conversion webhook for \S+ Kind=(?P<name>\w+) failed"),
        (RefuserKind.RBAC, rf"User {_QUOTED} (?=cannot )"),
    )
)
_CALL = re.compile(r'^(?:failed to call webhook: )?(?:Post "?https://(?P<host>[^/"]+)\S* )?')
"""The start of the API server's error for a webhook that could not be called."""


@dataclass(frozen=True)
class Refusal:
    """Who refused a request, and why."""

    kind: RefuserKind
    name: str
    """The webhook, policy or quota; or the user (RBAC), the level (Pod Security), the kind (conversion)."""
    message: str
    """The refuser's own message, on one line."""
    unreachable: bool = False
    """True for a fail-closed webhook that could not be called."""

    @property
    def refuser(self) -> str:
        """The rule that denied the request, e.g. `admission webhook "guard.example.com"`."""
        if self.kind is RefuserKind.RBAC:
            return f'RBAC for "{self.name}"'
        return f'{self.kind.value} "{self.name}"'

    @property
    def remedy(self) -> str:
        """The kubectl command that shows the rule that denied the request."""
        return _REMEDIES[self.kind].format(name=self.name)

    def describe(self, prefix: str = "", limit: int = MAX_TEXT_LENGTH) -> str:
        """Return `prefix`, the refuser, its message and the remedy.

        Only the message is shortened to fit `limit`: a `Text` would otherwise lose the refuser's name.
        """
        if self.unreachable:
            head = f'failed calling webhook "{self.name}": '
        elif self.kind is RefuserKind.WEBHOOK:
            head = f"{self.refuser} denied the request: "
        elif self.kind is RefuserKind.RBAC:
            head = f'refused by RBAC: User "{self.name}" '
        else:
            head = f"refused by {self.refuser}: "
        tail = f"; {self.remedy}"
        room = max(limit - len(prefix) - len(head) - len(tail), _MIN_MESSAGE_LENGTH)
        message = self.message if len(self.message) <= room else f"{self.message[: room - 1]}…"
        return f"{prefix}{head}{message or 'no reason given'}{tail}"


def find_refusal(text: str) -> Refusal | None:
    """Parse an admission or RBAC denial from a text of Kubernetes, if it has one.

    Pass a log line by line, because the rest of the text is taken as the denial's message.
    """
    # Structured logs escape the quotes of the error that they contain.
    line = " ".join(re.sub(r'\\+"', '"', text).split())
    matches = [(found, kind) for kind, pattern in _PATTERNS if (found := pattern.search(line))]
    if not matches:
        return None
    # Take the first in the text: a webhook's message may quote another refusal.
    found, kind = min(matches, key=lambda match: match[0].start())
    name, unreachable = found["name"], bool(found.groupdict().get("down"))
    message = found["message"]
    if unreachable:
        # Shorten `failed to call webhook: Post "https://HOST/…": ` to `HOST: `.
        message = _CALL.sub(lambda call: f"{call['host']}: " if call["host"] else "", message, count=1)
    return Refusal(kind, name, message, unreachable)


def with_refusal(error: _Error, refusal: Refusal | None) -> _Error:
    """Return the error, from which `extract_refusal` now returns that refusal."""
    error.refused_by = refusal
    return error


def extract_refusal(error: BaseException) -> Refusal | None:
    """Return the refusal that has led to the error; None for any other failure."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, WdripError) and isinstance(cause.refused_by, Refusal):
            return cause.refused_by
        # An error that was raised without `from` does not stand for the one that was being handled.
        cause = cause.__cause__ or (cause.__context__ if cause.__suppress_context__ else None)
    # A wait that gives up may quote an Event or a status, in Kubernetes' words.
    return find_refusal(str(error))
