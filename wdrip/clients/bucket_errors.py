"""Explains why OSS denies a call. OSS itself reports a missing permission as another account's bucket."""

import base64
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from wdrip.clients.errors import POLICY_REMEDY, ForbiddenError
from wdrip.errors import Denial, InvalidInput, WdripError

CHOOSE_ANOTHER_NAME = "choose another name: bucket names are unique across all accounts"

_DENIED_BY = {
    "0003-00000101": "the bucket's policy",
    "0003-00000201": "a Deny statement in a RAM policy",
    "0003-00000203": "both the bucket's policy and a RAM policy",
    "0003-00000301": "the policy of the STS session",
}
"""The policy that denied a call, by the error's EC code (see the OSS error reference)."""


class BucketDeniedError(ForbiddenError):
    """An OSS AccessDenied error, with the configuration key that the user should check."""

    denial = Denial.PERMISSION

    def __init__(self, action: str, field: str, problem: str, remedy: str) -> None:
        self.field, self.problem, self.remedy = field, problem, remedy
        # UnusableBucketError is also an InvalidInput, whose message starts with the field.
        subject = field if isinstance(self, InvalidInput) else f"cannot {action}"
        WdripError.__init__(self, f"{subject}: {problem}; {remedy}")

    def refusal(self) -> InvalidInput:
        """Convert to InvalidInput for callers that check the configuration."""
        return InvalidInput(self.field, self.problem, self.remedy).denied(self.denial)


class UnusableBucketError(BucketDeniedError, InvalidInput):
    """The bucket belongs to another account, or is in another region."""


@contextmanager
def explain_refusals(bucket: str, action: str) -> Iterator[None]:
    """Convert oss2's AccessDenied and PublicEndpointForbidden to wdrip's errors, and pass on the others."""
    from oss2.exceptions import OssError

    try:
        yield
    except OssError as error:
        if error.code not in ("AccessDenied", "PublicEndpointForbidden"):
            raise
        raise _explain(error, bucket, action) from None


def _explain(error: Any, bucket: str, action: str) -> WdripError:
    """Convert an oss2 denial to an error that names the configuration field to check, and a remedy."""
    details: dict[str, str] = error.details
    code = " ".join(filter(None, (details["Code"], details.get("EC"))))
    if details["Code"] == "PublicEndpointForbidden":
        return InvalidInput(
            "endpoints.ossDomain",
            f"this account may not access bucket {bucket} through OSS's default public domain ({code})",
            "bind a custom domain to the bucket and write it here; or run wdrip inside the region with "
            "endpoints.oss: https://oss-REGION-internal.aliyuncs.com; or use a region outside the mainland",
        )
    # oss2 does not parse nested elements. The answer to a HEAD has the document in a header.
    document = error.body or base64.b64decode(error.headers.get("x-oss-err", ""))
    nested = dict(re.findall(r"<(AuthAction|PolicyType|NoPermissionType)>([\w:]+)<", str(document)))
    field, problem, remedy = _find_cause({**details, **nested}, bucket)
    error_class = BucketDeniedError if field == "credentials" else UnusableBucketError
    return error_class(action, field, f"{problem} ({code})", remedy)


def _find_cause(details: dict[str, str], bucket: str) -> tuple[str, str, str]:
    """Return the configuration field, problem and remedy for the details of an OSS AccessDenied error."""
    permission, message = details.get("AuthAction"), details.get("Message") or ""
    if endpoint := details.get("Endpoint"):
        remedy = f"write that region if the bucket is yours, or else {CHOOSE_ANOTHER_NAME}"
        return "region", f"bucket {bucket} is in another region, at {endpoint}", remedy
    if details.get("PolicyType") == "ControlPolicy":
        problem = f"a control policy of the resource directory denies {permission or 'the call'}"
        return "credentials", problem, "ask the administrator of the resource directory"
    if policy := _DENIED_BY.get(details.get("EC") or ""):
        problem = f"{policy} denies {permission or 'the call'} on bucket {bucket}"
        return "credentials", problem, "exempt wdrip's user or role, and its addresses, from that policy"
    if permission:
        problem = f"the credentials lack {permission} on bucket {bucket}"
        return "credentials", problem, f"{POLICY_REMEDY}; if the bucket is not yours, {CHOOSE_ANOTHER_NAME}"
    if re.search(r"belong to you|bucket acl", message):
        remedy = f"{CHOOSE_ANOTHER_NAME}; if it is yours after all, {POLICY_REMEDY}"
        return "bucketName", f"bucket {bucket} belongs to another account", remedy
    problem = f"OSS denies access to bucket {bucket}: {message.rstrip('.')}"
    return "credentials", problem, "look up the code in OSS's reference of errors"
