"""Finds the signature of a request and verifies it."""

from collections.abc import Collection
from datetime import datetime

from localcloud.core.accounts import Accounts
from localcloud.oss.errors import OssError
from localcloud.oss.request import OssRequest
from localcloud.oss.signatures import v1, v4
from localcloud.oss.signatures.caller import Caller, malformed_authorization


def verify(request: OssRequest, accounts: Accounts, regions: Collection[str], now: datetime) -> Caller | None:
    """Return the caller, or None for a request without a signature. Raises OssError when it is not valid."""
    return _check_token(request, _verify_signature(request, accounts, regions, now), now)


def verify_form(
    request: OssRequest, accounts: Accounts, regions: Collection[str], now: datetime
) -> Caller | None:
    """Like `verify`, for a request whose headers are the fields of a form."""
    caller = v4.verify_policy(request, accounts, regions, now) if request.header("policy") else None
    return _check_token(request, caller, now)


def _check_token(request: OssRequest, caller: Caller | None, now: datetime) -> Caller | None:
    params = request.params
    in_url = params.get("x-oss-security-token") or params.get("security-token", "")
    if (request.header("x-oss-security-token") or in_url) != (
        caller.account.security_token if caller else ""
    ):
        raise OssError(403, "InvalidSecurityToken", "The security token you provided is invalid.")
    # A pre-signed URL, too, ends with its token.
    if caller is not None and caller.account.has_expired(now):
        raise OssError(403, "SecurityTokenExpired", "The security token you provided has expired.")
    return caller


def _verify_signature(
    request: OssRequest, accounts: Accounts, regions: Collection[str], now: datetime
) -> Caller | None:
    authorization, params = request.header("authorization"), request.params
    if authorization:
        if authorization.startswith(v4.ALGORITHM + " "):
            return v4.verify_header(request, accounts, regions, now)
        if authorization.startswith("OSS "):
            return v1.verify_header(request, accounts, now)
        raise malformed_authorization()
    if "x-oss-signature" in params or "x-oss-signature-version" in params:
        if "x-oss-signature" not in params:
            raise malformed_authorization()
        return v4.verify_url(request, accounts, regions, now)
    if "Signature" in params or "OSSAccessKeyId" in params:
        return v1.verify_url(request, accounts, now)
    return None
