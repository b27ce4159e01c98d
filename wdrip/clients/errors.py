"""What an error of a cloud SDK means: retry, report to the person, or a case that callers handle.

Sources of the codes: the error tables of the RunInstances, Cloud Assistant, ROS and OSS references, and the
retry rules of the Terraform provider for Alibaba Cloud.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from wdrip.errors import InvalidInput, PermanentError, TemporaryError, UnreachableError, WdripError
from wdrip.models.observation.refusal import Refusal, find_refusal

THROTTLE_SECONDS = 15.0
"""Wait after throttling without a given time: limits are per minute, so four attempts cover one."""

_THROTTLED = re.compile(r"Throttling(?!\.Concurrent)|QpsLimitExceeded|RateLimitExceeded")
_BUSY = re.compile(
    r"ServiceUnavailable|InternalError|UnknownError|SystemBusy|TaskConflict|ActionInProgress"
    r"|OperationConflict|Operation\.Conflict|InvalidOperation\.Conflict|LastTokenProcessing"
    r"|LastOrderProcessing|LastRequestProcessing|Idempotent(Token)?Processing|DistibuteLock|OperationBusy"
    r"|^Incorrect\w+Status|InstanceNotReady|InvalidSnapshotId\.NotReady|^DiskError$|DiskCreatingSnapshot"
    r"|IsTransfering|InstanceCreating|SignatureNonceUsed|RequestTimeout$|CreatingConflict"
    r"|DependencyViolation(?!\.(IoOptimize|WindowsInstance))"
)
"""Codes of temporary conditions: load, another operation, a state in transition."""

_ELSEWHERE = re.compile(
    r"^(CategoryNotSupported|ImageNotSupportInstanceType|InstanceType\.Offline|NodeControllerUnavailable"
    r"|Invalid(System)?DiskCategory\.(Value)?NotSupported|InvalidParameter\.Conflict|InvalidPrivateIpAddress"
    r"|OperationDenied\.(NoStock|ZoneNotAllowed|ZoneSystemCategoryNotMatch|CloudSSDNotSupported)"
    r"|Zone\.Not(OnSale|Open)|InvalidVpcZone\.NotSupported|InvalidResourceType\.NotSupported"
    r"|ResourceNotAvailable)$"
    # Whatever is wrong with this very instance type, e.g. `NotSupportDiskCategory`.
    r"|^InvalidInstanceType\.(?!.*(NotFound|Malformed|Unauthorized))"
)
"""Codes for which another zone or instance type may work."""

_OWN_QUOTA = re.compile(r"^QuotaExceed(\.ElasticQuota|ed\.PrivateIpAddress)$")
"""Quotas that each instance type and each vSwitch has for itself."""
_QUOTA = re.compile(
    r"Quota(Exceed|\.)|QuotaExceed|LimitExceed|ExceedQuota|ExceedLimit|^NumberExceed|MaxEniQueueNumberExceeded"
    r"|StackLimitExceeded|TooManyBuckets"
)
_ACCOUNT = re.compile(
    r"Arrear|^InDebt$|NotEnoughBalance|InsufficientBalance|Un[Pp]aidOrder|InstanceExpired|InvalidPayMethod"
    r"|RealNameAuthentication|ResourceControl|SecurityRisk|^UserDisable$"
)
"""Codes of an account that owes money, is not verified, or is restricted."""
_LOCKED = re.compile(r"LockedForSecurity|DeletionProtection|EniLinked")
_ABSENT = re.compile(r"NotFound|NotExists?$|NoSuch(Key|Bucket|Resource|Upload|Version)|InstanceNotExists")
_SKEW = re.compile(r"InvalidTimeStamp|RequestTimeTooSkewed")
_UNKNOWN_KEY = re.compile(r"InvalidAccessKeyId|AccessKeyDisabled|InvalidSecurityToken|SecurityTokenExpired")
_WRONG_SECRET = re.compile(r"SignatureDoesNotMatch|IncompleteSignature")
_FORBIDDEN = re.compile(
    r"^Forbb?id+en|NoPermission|PermissionDenied|AccessDenied|PassRoleForbidden|NotAuthorized|Unauthorized$"
)
_BAD_REQUEST = re.compile(r"^(Invalid|Missing|IoOptimized|DependencyViolation)")
"""ECS answers some requests that can never work with 404, e.g. for a disk smaller than its image."""
_OTHER_REGION = re.compile(r"signing region", re.IGNORECASE)
"""OSS has no separate code for a request that was signed for another region."""

_SERVER = re.compile(r"HTTPS?Connection(?:Pool)?\(host=\\?'([^'\\]+)\\?', port=(\d+)\)")
"""How urllib3 names the server. The SDKs keep only the text of its exceptions."""

_NO_CONNECTION = {
    r"Connection refused": "nothing listens there",
    r"NameResolutionError|Name or service not known": "the name cannot be resolved",
    r"ConnectTimeout": "it does not answer",
    r"ProxyError": "the proxy rejects it",
    r"SSLError|CERTIFICATE_VERIFY_FAILED": "no trusted TLS connection is possible",
    r"NewConnectionError": "there is no route to it",
}
"""Why there was no connection, by the text of the exception; the first match counts."""

_NO_ANSWER = {
    r"Read timed out|ReadTimeout": "no answer in time",
    r"RemoteDisconnected|Connection aborted|ConnectionReset|IncompleteRead": "the connection closed "
    "before the answer",
}
"""Why the outcome of a call is unknown, likewise."""

_FOREIGN = frozenset(
    {"Tea", "darabonba", "alibabacloud_tea_openapi", "oss2", "requests", "urllib3", "kubernetes"}
)


class ThrottledError(TemporaryError):
    """The API takes no more calls for a while."""

    def __init__(self, message: str, named: float | None = None) -> None:
        """named: after how many seconds the other side takes calls again, if it said so."""
        super().__init__(message, THROTTLE_SECONDS if named is None else named)
        self.named = named


class UnreadableError(TemporaryError):
    """There is an answer, but no complete one that makes sense: whether the server is healthy is unknown."""


class ConflictError(TemporaryError):
    """The object was changed since it was read."""


class EtcdCheckError(TemporaryError):
    """An API server answers that its check of etcd fails."""


class NotFoundError(PermanentError):
    """The requested resource does not exist (any more)."""


class AlreadyExistsError(PermanentError):
    """A resource of that name already exists."""


class ImmutableError(PermanentError):
    """A retention policy of the bucket still protects the object."""


class ForbiddenError(PermanentError):
    """The access key's user is not allowed to do this."""


class OutOfStockError(PermanentError):
    """The zone does not sell this instance or disk type now, or not together; others may work."""


class QuotaExceededError(PermanentError):
    """The account's quota is used up."""


class TokenUsedUpError(PermanentError):
    """The first call with this client token failed, and nothing was made: the call needs another token."""


class NothingToChangeError(PermanentError):
    """An update that would change nothing (ROS answers `NotSupported`)."""


_ELSEWHERE_REMEDY = "; choose another zone or instance type"
_QUOTA_REMEDY = "request more quota"
_MEANINGS: tuple[tuple[re.Pattern[str], type[WdripError], str], ...] = (
    (re.compile(r"ConcurrentLimit"), TemporaryError, ""),
    (re.compile(r"^IdempotentFailed$"), TokenUsedUpError, ""),
    (_OWN_QUOTA, OutOfStockError, f"{_ELSEWHERE_REMEDY}, or {_QUOTA_REMEDY}"),
    (_ELSEWHERE, OutOfStockError, _ELSEWHERE_REMEDY),
    (_QUOTA, QuotaExceededError, f"; {_QUOTA_REMEDY} or release resources"),
    (_ACCOUNT, PermanentError, "; settle it in the Alibaba Cloud console: bills, balance, verification"),
    (_LOCKED, PermanentError, "; release it in the ECS console"),
    (re.compile(r"^(Stack|Already|BucketAlready|FileAlready)Exists$"), AlreadyExistsError, ""),
    (re.compile(r"^FileImmutable$"), ImmutableError, "; it can be deleted when the bucket's retention ends"),
    (re.compile(r"^NotSupported$"), NothingToChangeError, ""),
    (re.compile(r"^Conflict$"), ConflictError, ""),
    (_BUSY, TemporaryError, ""),
)
"""What codes mean, and the remedy to add; the first match counts."""


def classify(error: BaseException, doing: str) -> WdripError:
    """The wdrip error for an SDK's exception; `doing` completes "cannot …" and says what was tried.

    Recognises the exceptions of the Alibaba SDKs (Tea), oss2, the Kubernetes client and the network by their
    attributes, so that no SDK has to be imported. One without code and status is a TemporaryError: the
    network failed, and whether the call had its effect is unknown; if there was no connection at all it is an
    UnreachableError. wdrip's own errors are returned unchanged.
    """
    if isinstance(error, WdripError):
        return error
    if _status(error) <= 0 and (why := _reason(error, _NO_CONNECTION)):
        return UnreachableError(f"cannot {doing}: {_server(error)} cannot be reached, {why}")
    if _status(error) <= 0 and (why := _reason(error, _NO_ANSWER)):
        return TemporaryError(f"cannot {doing}: {why} from {_server(error)}")
    if refusal := find_refusal(_kubernetes(error, "message")):
        return _refused(refusal, _status(error), doing)
    return of_code(_code(error), _status(error), _message(error), doing, _retry_after(error))


def _refused(refusal: Refusal, status: int, doing: str) -> WdripError:
    """A webhook chooses the status of its denial, so that must not be read as "not found" or "exists"."""
    text = refusal.describe(f"cannot {doing}: ")
    if status == 429:
        return ThrottledError(text)
    if status >= 500:
        return TemporaryError(text)
    return ForbiddenError(text) if status == 403 else PermanentError(text)


def extract_refusal(error: BaseException) -> Refusal | None:
    """The refusal that an error of `ClusterApi` reports; None for an outage or any other failure."""
    return find_refusal(str(error))


def of_code(code: str, status: int, message: str, doing: str, retry_after: float | None = None) -> WdripError:
    """The wdrip error for an error response: the cloud's `code`, HTTP `status` (0: none) and `message`."""
    text = f"cannot {doing}: {' '.join(part for part in (code, message) if part)}"
    return _wrong_access(code, message) or _meaning(code, status, text, retry_after)


def _meaning(code: str, status: int, text: str, retry_after: float | None) -> WdripError:
    if _THROTTLED.search(code) or status == 429 or retry_after is not None:
        return ThrottledError(text, retry_after)
    for codes, kind, remedy in _MEANINGS:
        if codes.search(code):
            return kind(text + remedy)
    if status >= 500 or status <= 0:
        return TemporaryError(text)
    if _ABSENT.search(code) or (status == 404 and not _BAD_REQUEST.search(code)):
        return NotFoundError(text)
    if _FORBIDDEN.search(code):
        # An API server also uses this code for refusals, which no permission of the cloud changes.
        remedy = "" if find_refusal(text) else "; grant the access key's user the permission for it"
        return ForbiddenError(text + remedy)
    return PermanentError(text)


def _wrong_access(code: str, message: str) -> InvalidInput | None:
    """What is wrong with this machine's clock or with the provider's configuration, if that is the cause."""
    if _SKEW.search(code):
        remedy = "correct the clock (e.g. with NTP): requests are rejected when it is 15 minutes off"
        return InvalidInput("system clock", f"{code}: this machine's time differs from the cloud's", remedy)
    if _UNKNOWN_KEY.search(code):
        return InvalidInput("accessKeyId", f"the cloud does not accept it ({code})", "check the access key")
    if _WRONG_SECRET.search(code):
        return InvalidInput(
            "accessKeySecret", f"does not match the access key id ({code})", "check the secret"
        )
    if _OTHER_REGION.search(message):
        return InvalidInput(
            "region", f"the service is in another region ({message.rstrip('.')})", "write that region"
        )
    return None


@contextmanager
def translate_errors(doing: str) -> Iterator[None]:
    """SDK and network exceptions inside become wdrip's errors; `doing` completes "cannot …"."""
    try:
        yield
    except Exception as error:
        if isinstance(error, WdripError) or not _is_foreign(error):
            raise
        # Without the cause: an SDK's exception may contain the request with its signature.
        raise classify(error, doing) from None


def _is_foreign(error: Exception) -> bool:
    """Whether the error comes from an SDK or the network; our own bugs must not look temporary."""
    return isinstance(error, OSError) or type(error).__module__.partition(".")[0] in _FOREIGN


def _reason(error: BaseException, reasons: Mapping[str, str]) -> str:
    text = str(error)
    return next((words for expression, words in reasons.items() if re.search(expression, text)), "")


def _server(error: BaseException) -> str:
    """`host:port` of the server, if the exception has it."""
    found = _SERVER.search(str(error))
    return ":".join(found.groups()) if found else "the server"


def _attribute(error: BaseException, *names: str) -> Any:
    return next((value for name in names if (value := getattr(error, name, None)) not in (None, "")), None)


def _code(error: BaseException) -> str:
    """Tea and oss2: `code`. The Kubernetes client's `reason` is HTTP's; the API server's is in the body."""
    return str(
        _attribute(error, "code")
        or _kubernetes(error, "reason")
        or _attribute(error, "reason")
        or type(error).__name__
    )


def _kubernetes(error: BaseException, field: str) -> str:
    """A field of the Status object in an API server's error; empty when there is none."""
    try:
        status = json.loads(getattr(error, "body", None) or "{}")
    except (ValueError, TypeError):
        return ""
    return str(status.get(field) or "") if isinstance(status, dict) else ""


def _status(error: BaseException) -> int:
    status = _attribute(error, "status_code", "status")
    return int(status) if isinstance(status, int) or (isinstance(status, str) and status.isdigit()) else 0


def _message(error: BaseException) -> str:
    """Without the SDK's own prefix and suffix: `code: 403, <message> request id: <id>`."""
    data = getattr(error, "data", None)
    inner = _attribute(error, "inner_exception")
    said = data.get("Message") if isinstance(data, dict) else _kubernetes(error, "message")
    text = str(said or _attribute(error, "message") or inner or error)
    return re.sub(r"^code: \d+, | request id: .*$", "", text.strip().splitlines()[0] if text.strip() else "")


def _retry_after(error: BaseException) -> float | None:
    """Tea's ThrottlingException has milliseconds."""
    milliseconds = getattr(error, "retry_after", None)
    return float(milliseconds) / 1000 if isinstance(milliseconds, int | float) and milliseconds > 0 else None
