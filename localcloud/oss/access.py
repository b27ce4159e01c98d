"""What the account's settings deny in OSS: a key's RAM policy, a debt, and the default public domain."""

import re

from localcloud.core.accounts import AccountState
from localcloud.core.policies import Permission, denial_detail, find_denial
from localcloud.core.ports import OSS_INTERNAL_ADDRESS
from localcloud.oss.call import Call, Operation
from localcloud.oss.errors import OssError
from localcloud.oss.request import OssRequest

# OSS's RAM actions, where they differ from the operation's name.
_ACTIONS = {
    "HeadBucket": "GetBucketInfo",
    "ListObjectsV2": "ListObjects",
    "HeadObject": "GetObject",
    "GetObjectMeta": "GetObject",
    "DeleteMultipleObjects": "DeleteObject",
    "AppendObject": "PutObject",
    "PostObject": "PutObject",
    "CopyObject": "PutObject",
    "InitiateMultipartUpload": "PutObject",
    "UploadPart": "PutObject",
    "CompleteMultipartUpload": "PutObject",
}
_INTERNAL = re.compile(rf"(.*-internal\.aliyuncs\.com|{re.escape(OSS_INTERNAL_ADDRESS)})(:\d+)?")
_HONG_KONG = "cn-hongkong"


def require_allowed(call: Call, operation: Operation, state: AccountState) -> None:
    """Raise OssError if the main account's state, or the policy of the caller's key, forbids the call."""
    request = call.request
    if state.locked:
        raise OssError(403, "UserDisable", "UserDisable", ec="0003-00000801")
    bucket = call.storage.bucket(request.bucket)
    is_data = bool(request.key) or operation.name.startswith(("ListObject", "DeleteMultiple"))
    is_mainland = bucket is not None and bucket.region.startswith("cn-") and bucket.region != _HONG_KONG
    if state.public_oss_forbidden and is_data and is_mainland and _is_default_public(request, state):
        raise OssError(
            400,
            "PublicEndpointForbidden",
            "Not allowed using the OSS public endpoint, please use CNAME instead.",
            ec="0048-00000401",
        )
    if call.caller is None:
        return
    needed = _permission(request, operation, call.caller.account.id)
    if denial := find_denial(call.caller.account.policy, needed):
        raise _denied(needed, denial_detail(needed, denial))
    if find_denial(state.bucket_policies.get(request.bucket), needed) == "ExplicitDeny":
        raise OssError(403, "AccessDenied", "Access denied by bucket policy.", ec="0003-00000101")


def _is_default_public(request: OssRequest, state: AccountState) -> bool:
    return request.host.partition(":")[0] not in state.oss_domains and not _INTERNAL.fullmatch(request.host)


def _permission(request: OssRequest, operation: Operation, account_id: str) -> Permission:
    action = _ACTIONS.get(operation.name, operation.name)
    if "versionId" in request.params:
        action += "Version"
    path = f"{request.bucket}/{request.key}" if request.key else request.bucket or "*"
    return Permission(f"oss:{action}", f"acs:oss:*:{account_id}:{path}")


def _denied(needed: Permission, detail: dict[str, str]) -> OssError:
    """Return AccessDenied with the real OSS's misleading message. Only the detail names the cause."""
    if detail["NoPermissionType"] == "ExplicitDeny":
        message, ec = "Access denied by bucket policy.", "0003-00000201"
    elif "/" in needed.resource:
        message, ec = "You have no right to access this object because of bucket acl.", "0003-00000001"
    else:
        message, ec = "The bucket you access does not belong to you.", "0003-00000001"
    return OssError(403, "AccessDenied", message, ec=ec, details={"AccessDeniedDetail": detail})
