"""Requests that a healthy API server fails because of what users stored in it, with its messages."""

from dataclasses import dataclass
from typing import Any

from tests.world.adversarial.sources import Word

WEBHOOK = "guard.example.com"
POLICY = "guard-policy"
FINALIZER = "example.com/node-cleanup"


class StatusError(Exception):
    """An answer of the API server that is not a success."""

    def __init__(self, code: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.code, self.reason = code, reason

    @property
    def status(self) -> dict[str, Any]:
        """The body of the answer."""
        body = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": str(self),
        }
        return body | ({"reason": self.reason} if self.reason else {}) | {"code": self.code}


class Write(Word):
    """One verb on one kind, as in the rules of a webhook."""

    CREATE_NODE = "CREATE nodes"
    UPDATE_NODE = "UPDATE nodes"
    """A kubelet's reports go to nodes/status and are not refused."""
    DELETE_NODE = "DELETE nodes"
    EVICT = "CREATE pods/eviction"
    CREATE_EVENT = "CREATE events"
    UPDATE_POOL = "UPDATE nodepools"
    POOL_STATUS = "UPDATE nodepools/status"
    MASTERS_STATUS = "UPDATE mastersets/status"
    CREATE_CONFIG_MAP = "CREATE configmaps"


class Refuser(Word):
    """Who refuses a write, and how."""

    DENIES = "a webhook denies it without choosing a status"
    FORBIDS = "a webhook denies it as forbidden"
    IS_DOWN = "a webhook with failurePolicy Fail does not answer"
    POLICY = "a ValidatingAdmissionPolicy denies it"

    @property
    def identifier(self) -> str:
        """The name by which users find it."""
        return POLICY if self is Refuser.POLICY else WEBHOOK

    def error(self, write: Write, name: str) -> StatusError:
        """The API server's answer to that write of the object with that name."""
        denied = f'admission webhook "{WEBHOOK}" denied the request: changes are frozen'
        match self:
            case Refuser.DENIES:
                return StatusError(400, "", denied)
            case Refuser.FORBIDS:
                return StatusError(403, "Forbidden", denied)
            case Refuser.IS_DOWN:
                return StatusError(
                    500,
                    "InternalError",
                    f'Internal error occurred: failed calling webhook "{WEBHOOK}": failed to call webhook: '
                    'Post "https://guard.policy.svc:443/validate?timeout=10s": '
                    "dial tcp 172.19.0.12:443: connect: connection refused",
                )
            case Refuser.POLICY:
                kind = write.value.split()[1].partition("/")[0]
                return StatusError(
                    422,
                    "Invalid",
                    f"{kind} \"{name}\" is forbidden: ValidatingAdmissionPolicy '{POLICY}' with binding "
                    f"'{POLICY}-binding' denied request: changes are frozen",
                )


class Failure(Word):
    """How a list fails."""

    CORRUPT = "one of its objects in etcd cannot be decoded"
    THROTTLED = "API Priority and Fairness rejects it"

    @property
    def error(self) -> StatusError:
        """The API server's answer."""
        if self is Failure.THROTTLED:
            return StatusError(429, "TooManyRequests", "Too many requests, please try again later.")
        cause = "invalid character 'j' looking for beginning of value"
        return StatusError(500, "", f"couldn't get version/kind; json parse error: {cause}")


@dataclass(frozen=True)
class StartupTaint:
    """A taint that new Nodes have until a controller has prepared them."""

    key: str
    effect: str

    @property
    def json(self) -> dict[str, str]:
        """As it is in a Node's spec."""
        return {"key": self.key, "value": "true", "effect": self.effect}


UNINITIALIZED = StartupTaint("node.cloudprovider.kubernetes.io/uninitialized", "NoSchedule")
"""Set by a kubelet with `--cloud-provider=external`."""
CILIUM = StartupTaint("node.cilium.io/agent-not-ready", "NoSchedule")
"""Set by Cilium's operator on a Node whose agent does not run yet."""
