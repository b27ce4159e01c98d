"""Converts the exceptions of the cloud and Kubernetes SDKs to wdrip's errors.

Sources of the codes: the error tables of the RunInstances, Cloud Assistant, ROS and OSS references, and the
retry rules of the Terraform provider for Alibaba Cloud.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from wdrip.errors import Denial, InvalidInput, PermanentError, TemporaryError, UnreachableError, WdripError
from wdrip.models.base.refusal import Refusal, find_refusal, with_refusal

THROTTLE_SECONDS = 15.0
"""Delay after throttling if the server requests none. Limits are per minute, so four attempts cover one."""

POLICY_REMEDY = "grant the policy in docs/reference/deployment/credentials.md"

SUBSCRIPTION_REMEDY = "change its billing method to pay-as-you-go in the ECS console"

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

_TRY_ELSEWHERE = re.compile(
    r"^(CategoryNotSupported|ImageNotSupportInstanceType|InstanceType\.Offline|NodeControllerUnavailable"
    r"|Invalid(System|Data)?DiskCategory\.(Value|Zone)?NotSupported"
    r"|InvalidParameter\.Conflict|InvalidPrivateIpAddress"
    r"|OperationDenied\.(NoStock|ZoneNotAllowed|ZoneSystemCategoryNotMatch|CloudSSDNotSupported)"
    r"|Zone\.Not(OnSale|Open)|InvalidVpcZone\.NotSupported|InvalidResourceType\.NotSupported"
    r"|ResourceNotAvailable)$"
    # Any problem of this particular instance type, e.g. `NotSupportDiskCategory`.
    r"|^InvalidInstanceType\.(?!.*(NotFound|Malformed|Unauthorized))"
)
"""Codes for which another zone or instance type may work."""

_LOCAL_QUOTA = re.compile(r"^QuotaExceed(\.ElasticQuota|ed\.PrivateIpAddress)$")
"""Quotas that apply per instance type or per vSwitch."""
_FULL_SET = re.compile(r"^(DeploymentSet\.NoRoom|QuotaExceed\.DeploymentSetInstanceQuotaFull)$")
_QUOTA = re.compile(
    r"Quota(Exceed|\.)|QuotaExceed|LimitExceed|ExceedQuota|ExceedLimit|^NumberExceed|MaxEniQueueNumberExceeded"
    r"|StackLimitExceeded|TooManyBuckets"
)
_ACCOUNT = re.compile(
    r"Arrear|^InDebt$|NotEnoughBalance|InsufficientBalance|Un[Pp]aidOrder|InstanceExpired|InvalidPayMethod"
    r"|RealNameAuthentication|ResourceControl|SecurityRisk|^UserDisable$"
)
"""Codes of an account that owes money, is not verified, or is restricted."""
_IN_ARREARS = re.compile(r"Account\.Arrearage|DiskInArrears|NotEnoughBalance|InsufficientBalance")
"""Not `InstanceExpired`: a machine whose subscription has expired must get a replacement."""
_LOCKED = re.compile(r"LockedForSecurity|DeletionProtection|EniLinked")
_NOT_FOUND = re.compile(r"NotFound|NotExists?$|NoSuch(Key|Bucket|Resource|Upload|Version)|InstanceNotExists")
_SKEW = re.compile(r"InvalidTimeStamp|RequestTimeTooSkewed")
_UNKNOWN_KEY = re.compile(
    r"InvalidAccessKeyId|AccessKeyDisabled|(Invalid|Missing)SecurityToken|SecurityTokenExpired"
)
_WRONG_SECRET = re.compile(r"SignatureDoesNotMatch|IncompleteSignature")
_FORBIDDEN = re.compile(
    r"^Forbb?id+en|NoPermission|PermissionDenied|AccessDenied|PassRoleForbidden|NotAuthorized|Unauthorized$"
)
_BAD_REQUEST = re.compile(r"^(Invalid|Missing|IoOptimized|DependencyViolation)")
"""Codes of invalid requests. ECS returns some with status 404, e.g. for a disk smaller than its image."""
_SAME_STACK = re.compile(r"completely same stack", re.IGNORECASE)
"""ROS has one code, `NotSupported`, for an update without a change and for updates that it rejects."""
_OTHER_REGION = re.compile(r"signing region", re.IGNORECASE)
"""OSS has no separate code for a request that was signed for another region."""

_SERVER = re.compile(r"HTTPS?Connection(?:Pool)?\(host=\\?'([^'\\]+)\\?', port=(\d+)\)")
"""How urllib3 names the server. The SDKs pass on only the text of its exceptions."""

_NO_CONNECTION = {
    r"Connection refused": "nothing listens there",
    r"NameResolutionError|Name or service not known": "the name cannot be resolved",
    r"ConnectTimeout": "it does not answer",
    r"ProxyError": "the proxy rejects it",
    r"SSLError|CERTIFICATE_VERIFY_FAILED": "no trusted TLS connection is possible",
    r"NewConnectionError": "there is no route to it",
}
"""Why the connection failed, by the text of the exception. The first match wins."""

_NO_ANSWER = {
    r"Read timed out|ReadTimeout": "no answer in time",
    r"RemoteDisconnected|Connection aborted|ConnectionReset|IncompleteRead": "the connection closed "
    "before the answer",
}
"""Why the outcome of a call is unknown, by the text of the exception."""

_SDK_MODULES = frozenset(
    {"Tea", "darabonba", "alibabacloud_tea_openapi", "oss2", "requests", "urllib3", "kubernetes"}
)


class ThrottledError(TemporaryError):
    """The API accepts no more calls for a while."""

    def __init__(self, message: str, requested_delay: float | None = None) -> None:
        super().__init__(message, THROTTLE_SECONDS if requested_delay is None else requested_delay)
        self.requested_delay = requested_delay


class CredentialsError(UnreachableError):
    """There are no valid credentials now. A command reports it as invalid input. A worker retries, because
    the credentials may be renewed, and could not roll anything back without them."""

    denial = Denial.CREDENTIALS

    def __init__(self, field: str, problem: str, remedy: str) -> None:
        super().__init__(f"{field}: {problem}; {remedy}")
        self.field = field
        self.problem = problem
        self.remedy = remedy

    def refusal(self) -> InvalidInput:
        return InvalidInput(self.field, self.problem, self.remedy).denied(self.denial)


class KeyRejectedError(InvalidInput):
    """The cloud does not accept the access key or its token."""

    denial = Denial.CREDENTIALS

    def __init__(self, code: str) -> None:
        remedy = "add its securityToken" if code.startswith("Missing") else "check the access key"
        super().__init__("accessKeyId", f"the cloud does not accept the key ({code})", remedy)
        self.code = code


class UnreadableError(TemporaryError):
    """The response is incomplete or invalid, so the health of the server is unknown."""


class ConflictError(TemporaryError):
    """The object was changed since it was read."""


class EtcdCheckError(TemporaryError):
    """An API server reports that its etcd health check fails."""


class NotFoundError(PermanentError):
    """The requested resource does not exist (any more)."""


class AlreadyExistsError(PermanentError):
    """A resource of that name already exists."""


class ImmutableError(PermanentError):
    """A retention policy of the bucket still protects the object."""


class ForbiddenError(PermanentError):
    """The access key's user is not allowed to do this."""

    permission = ""
    """The RAM action that was denied, if the cloud has named it."""


class OutOfStockError(PermanentError):
    """The zone cannot provide this instance type, disk type or combination now. Others may work."""


class DeploymentSetFullError(OutOfStockError):
    """The deployment set takes no further machine in this zone."""


class QuotaExceededError(PermanentError):
    """The account's quota is used up."""


class TokenUsedUpError(PermanentError):
    """The first call with this client token failed without effect. A retry needs another token."""


class NothingToChangeError(PermanentError):
    """ROS reports that the stack already has this template and these parameters."""


_TRY_ELSEWHERE_REMEDY = "choose another zone or instance type"
_QUOTA_REMEDY = "request more quota"
_ERROR_CLASSES: tuple[tuple[re.Pattern[str], type[WdripError], str], ...] = (
    (re.compile(r"ConcurrentLimit"), TemporaryError, ""),
    (re.compile(r"^IdempotentFailed$"), TokenUsedUpError, ""),
    (_FULL_SET, DeploymentSetFullError, "spread the masters over more zones with iaas.zones"),
    (
        re.compile(r"^InvalidSpotPriceLimit\.LowerThanPublicPrice$"),
        OutOfStockError,
        f"raise spec.infra.spot.priceLimit, or {_TRY_ELSEWHERE_REMEDY}",
    ),
    (_LOCAL_QUOTA, OutOfStockError, f"{_TRY_ELSEWHERE_REMEDY}, or {_QUOTA_REMEDY}"),
    (_TRY_ELSEWHERE, OutOfStockError, _TRY_ELSEWHERE_REMEDY),
    (_QUOTA, QuotaExceededError, f"{_QUOTA_REMEDY} or release resources"),
    (_ACCOUNT, PermanentError, "resolve it in the Alibaba Cloud console: bills, balance, verification"),
    (_LOCKED, PermanentError, "release it in the ECS console"),
    (re.compile(r"^(Stack|Already|BucketAlready|FileAlready)Exists$"), AlreadyExistsError, ""),
    (re.compile(r"^FileImmutable$"), ImmutableError, "it can be deleted when the bucket's retention ends"),
    (
        re.compile(r"^ChargeTypeViolation$"),
        PermanentError,
        f"the machine is a subscription: {SUBSCRIPTION_REMEDY}",
    ),
    (re.compile(r"^Conflict$"), ConflictError, ""),
    (_BUSY, TemporaryError, ""),
)
"""Error class and remedy by error code. The first match wins."""


def classify(error: BaseException, action: str) -> WdripError:
    """Convert an SDK's exception to a wdrip error whose message starts with "cannot `action`".

    Recognises the exceptions of the Alibaba SDKs (Tea), oss2, the Kubernetes client and the network by their
    attributes, so that no SDK has to be imported. One without code and status is a TemporaryError: the
    network failed, and whether the call had its effect is unknown; if there was no connection at all it is an
    UnreachableError. wdrip's own errors are returned unchanged.
    """
    # The RPC SDKs wrap what the source of their credentials raises.
    if isinstance(cause := getattr(error, "inner_exception", error), WdripError):
        return cause
    has_no_response = _status(error) <= 0
    if has_no_response and (why := _match_reason(error, _NO_CONNECTION)):
        return UnreachableError(f"cannot {action}: {_server(error)} cannot be reached, {why}")
    if has_no_response and (why := _match_reason(error, _NO_ANSWER)):
        return TemporaryError(f"cannot {action}: {why} from {_server(error)}")
    if refusal := find_refusal(_status_field(error, "message")):
        return with_refusal(_classify_refusal(refusal, _status(error), action), refusal)
    code, message = _code(error), _message(error)
    text = f"cannot {action}: {' '.join(part for part in (code, message) if part)}"
    if code == "NotSupported" and _SAME_STACK.search(message):
        return NothingToChangeError(text)
    classified = (
        _find_missing_permission(error, f"cannot {action}: {code}")
        or _find_configuration_error(code, message)
        or _classify_code(code, _status(error), text, _retry_after(error))
    )
    return classified.denied(Denial.ACCOUNT) if _IN_ARREARS.search(code) else classified


def _find_missing_permission(error: BaseException, text: str) -> ForbiddenError | None:
    """Return an error that names the denied RAM action; None if the SDK's error names none."""
    detail = getattr(error, "access_denied_detail", None)
    if not isinstance(detail, dict) or not (permission := detail.get("AuthAction")):
        return None
    if detail.get("NoPermissionType") == "ExplicitDeny":
        problem = f"a Deny statement ({detail.get('PolicyType')}) forbids {permission}"
        remedy = "exempt wdrip's user or role from the statement"
    else:
        problem, remedy = f"the credentials lack {permission}", POLICY_REMEDY
    forbidden = ForbiddenError(f"{text}: {problem}", remedy=remedy)
    forbidden.permission = permission
    return forbidden.denied(Denial.PERMISSION)


def describe_network_failure(error: BaseException) -> str:
    """Return why there was no connection or no answer; empty for any other failure."""
    return _match_reason(error, _NO_CONNECTION) or _match_reason(error, _NO_ANSWER)


def _classify_refusal(refusal: Refusal, status: int, action: str) -> WdripError:
    """Convert an admission or RBAC denial. A webhook picks any status, so 404 does not mean "not found"."""
    text = refusal.describe(f"cannot {action}: ")
    if status == 429:
        return ThrottledError(text)
    if status >= 500:
        return TemporaryError(text)
    return ForbiddenError(text) if status == 403 else PermanentError(text)


def _classify_code(code: str, status: int, text: str, retry_after: float | None) -> WdripError:
    """Choose the error class from the error code and HTTP status. `text` is the error's message."""
    if _THROTTLED.search(code) or status == 429 or retry_after is not None:
        return ThrottledError(text, retry_after)
    for codes, error_class, remedy in _ERROR_CLASSES:
        if codes.search(code):
            return (
                error_class(text, remedy=remedy)
                if issubclass(error_class, PermanentError)
                else error_class(text)
            )
    if status >= 500 or status <= 0:
        return TemporaryError(text)
    if _NOT_FOUND.search(code) or (status == 404 and not _BAD_REQUEST.search(code)):
        return NotFoundError(text)
    if _FORBIDDEN.search(code):
        # An API server also uses this code for admission and RBAC denials, which no cloud permission fixes.
        remedy = "" if find_refusal(text) else "grant the access key's user the permission for this call"
        return ForbiddenError(text, remedy=remedy).denied(Denial.PERMISSION if remedy else None)
    return PermanentError(text)


def _find_configuration_error(code: str, message: str) -> InvalidInput | None:
    """Return an error if the cause is this machine's clock or the provider's configuration."""
    if _SKEW.search(code):
        remedy = "correct the clock (e.g. with NTP): requests are rejected when it is 15 minutes off"
        return InvalidInput("system clock", f"{code}: this machine's time differs from the cloud's", remedy)
    if _UNKNOWN_KEY.search(code):
        return KeyRejectedError(code)
    if _WRONG_SECRET.search(code):
        return InvalidInput(
            "accessKeySecret", f"does not match the access key id ({code})", "check the secret"
        ).denied(Denial.CREDENTIALS)
    if _OTHER_REGION.search(message):
        return InvalidInput(
            "region", f"the service is in another region ({message.rstrip('.')})", "write that region"
        )
    return None


@contextmanager
def translate_errors(action: str) -> Iterator[None]:
    """Convert SDK and network exceptions to wdrip's errors, see `classify`."""
    try:
        yield
    except Exception as error:
        if isinstance(error, WdripError) or not _is_sdk_or_network_error(error):
            raise
        # Without the cause: an SDK's exception may contain the request with its signature.
        raise classify(error, action) from None


def _is_sdk_or_network_error(error: Exception) -> bool:
    """True if an SDK or the network raised the error. Any other error is a bug, and is not temporary."""
    return isinstance(error, OSError) or type(error).__module__.partition(".")[0] in _SDK_MODULES


def _match_reason(error: BaseException, reasons: Mapping[str, str]) -> str:
    """Return the description of the first pattern in `reasons` that the error matches; empty if none."""
    text = str(error)
    return next(
        (description for expression, description in reasons.items() if re.search(expression, text)), ""
    )


def _server(error: BaseException) -> str:
    """Return `host:port` of the server, if the exception has it."""
    match = _SERVER.search(str(error))
    return ":".join(match.groups()) if match else "the server"


def _first_attribute(error: BaseException, *names: str) -> Any:
    return next((value for name in names if (value := getattr(error, name, None)) not in (None, "")), None)


def _code(error: BaseException) -> str:
    """Return the error code: `code` in Tea and oss2, the `reason` in the body for an API server."""
    return str(
        _first_attribute(error, "code")
        or _status_field(error, "reason")
        or _first_attribute(error, "reason")
        or type(error).__name__
    )


def _status_field(error: BaseException, field: str) -> str:
    """Return a field of the Status object in an API server's error; empty if there is none."""
    try:
        status = json.loads(getattr(error, "body", None) or "{}")
    except (ValueError, TypeError):
        return ""
    return str(status.get(field) or "") if isinstance(status, dict) else ""


def _status(error: BaseException) -> int:
    """Return the HTTP status. Without a response it is 0, or negative in oss2."""
    status = _first_attribute(error, "status_code", "status")
    return int(status) if isinstance(status, int) or (isinstance(status, str) and status.isdigit()) else 0


def _message(error: BaseException) -> str:
    """Return the message without the SDK's wrapping: `code: 403, <message> request id: <id>`."""
    data = getattr(error, "data", None)
    inner = _first_attribute(error, "inner_exception")
    detail = data.get("Message") if isinstance(data, dict) else _status_field(error, "message")
    text = str(detail or _first_attribute(error, "message") or inner or error)
    first_line = text.strip().splitlines()[0] if text.strip() else ""
    return re.sub(r"^code: \d+, | request id: .*$", "", first_line)


def _retry_after(error: BaseException) -> float | None:
    """Return the requested delay in seconds. Tea's ThrottlingException has it in milliseconds."""
    milliseconds = getattr(error, "retry_after", None)
    return float(milliseconds) / 1000 if isinstance(milliseconds, int | float) and milliseconds > 0 else None
