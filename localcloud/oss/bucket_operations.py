"""Operations on the service and on buckets."""

import base64
import binascii
import uuid
from collections.abc import Callable
from datetime import timedelta
from typing import cast, get_args
from urllib.parse import quote

from aiohttp import web

from localcloud.oss.call import Call
from localcloud.oss.errors import (
    OssError,
    access_denied,
    invalid_argument,
    malformed_xml,
    no_such_retention_policy,
    not_implemented,
)
from localcloud.oss.listing import Page, first_after_prefix, list_page
from localcloud.oss.models import Bucket, BucketAcl, RetentionPolicy, StoredObject, Versioning
from localcloud.oss.names import check_bucket_name
from localcloud.oss.xml import Fields, answer, parse, timestamp

# Listing operations: 100 by default, at most 1000.
_DEFAULT_KEYS = 100
_MAX_KEYS = 1000
# InitiateBucketWorm: 1 day to 70 years; a policy that is not locked within a day lapses.
_MAX_RETENTION_DAYS = 70 * 365
_LOCK_WITHIN = timedelta(days=1)


async def list_buckets(call: Call) -> web.Response:
    """List one page of the caller's buckets, sorted by name."""
    params = call.request.params
    owner = _caller_id(call)
    limit = _limit(call)
    buckets = [
        bucket
        for bucket in call.storage.buckets()
        if bucket.owner == owner
        and bucket.name.startswith(params.get("prefix", ""))
        and bucket.name > params.get("marker", "")
    ]
    page = buckets[:limit]
    fields: Fields = [
        ("Prefix", params.get("prefix", "")),
        ("Marker", params.get("marker", "")),
        ("MaxKeys", limit),
        ("IsTruncated", len(buckets) > limit),
        ("NextMarker", page[-1].name if page and len(buckets) > limit else ""),
        ("Owner", _owner(owner)),
        ("Buckets", [("Bucket", _bucket_fields(bucket)) for bucket in page]),
    ]
    return answer("ListAllMyBucketsResult", fields)


async def put_bucket(call: Call) -> web.Response:
    """Create a bucket; the caller's own existing bucket is unchanged, apart from a given ACL."""
    name = call.request.bucket
    check_bucket_name(name)
    owner = _caller_id(call)
    configuration = await call.xml_body()
    storage_class = "Standard"
    if configuration:
        root = parse(configuration, "CreateBucketConfiguration")
        storage_class = root.findtext("StorageClass") or storage_class
    existing = call.storage.bucket(name)
    if existing is not None and existing.owner != owner:
        raise OssError(
            409,
            "BucketAlreadyExists",
            "The requested bucket name is not available. The bucket namespace is shared by all users of the "
            "system. Please select a different name and try again.",
            ec="0015-00000104",
            details={"BucketName": name},
        )
    acl = call.request.header("x-oss-acl")
    bucket = existing or Bucket(
        name=name,
        owner=owner,
        region=_region(call),
        created=call.now,
        storage_class=storage_class,
        # PutBucket: the default since October 2025.
        blocks_public_access=True,
    )
    if acl:
        bucket.reject_if_blocked("bucket acl", is_public=_bucket_acl(acl) != "private")
        bucket = bucket.model_copy(update={"acl": _bucket_acl(acl)})
    call.storage.put_bucket(bucket)
    return web.Response(headers={"Location": f"/{name}"})


async def delete_bucket(call: Call) -> web.Response:
    name = call.bucket.name
    if call.storage.versioned_keys(name) or call.storage.uploads(name):
        raise OssError(
            409,
            "BucketNotEmpty",
            "The bucket you tried to delete is not empty.",
            ec="0015-00000301",
            details={"BucketName": name},
        )
    call.storage.delete_bucket(name)
    return web.Response(status=204)


async def head_bucket(call: Call) -> web.Response:
    return web.Response(headers={"x-oss-bucket-region": call.bucket.region})


async def get_bucket_info(call: Call) -> web.Response:
    bucket = call.bucket
    fields = [
        *_bucket_fields(bucket),
        ("Owner", _owner(bucket.owner)),
        ("AccessControlList", [("Grant", bucket.acl)]),
        ("DataRedundancyType", "LRS"),
        *_optional_field("Versioning", bucket.versioning),
    ]
    return answer("BucketInfo", [("Bucket", fields)])


async def get_bucket_location(call: Call) -> web.Response:
    return answer("LocationConstraint", f"oss-{call.bucket.region}")


async def get_bucket_acl(call: Call) -> web.Response:
    bucket = call.bucket
    return answer(
        "AccessControlPolicy",
        [("Owner", _owner(bucket.owner)), ("AccessControlList", [("Grant", bucket.acl)])],
    )


async def put_bucket_acl(call: Call) -> web.Response:
    acl = _bucket_acl(call.request.header("x-oss-acl"))
    call.bucket.reject_if_blocked("bucket acl", is_public=acl != "private")
    call.storage.put_bucket(call.bucket.model_copy(update={"acl": acl}))
    return web.Response()


async def get_bucket_versioning(call: Call) -> web.Response:
    """Return the versioning state; an empty answer while it was never enabled."""
    return answer("VersioningConfiguration", _optional_field("Status", call.bucket.versioning))


async def put_bucket_versioning(call: Call) -> web.Response:
    root = parse(await call.xml_body(), "VersioningConfiguration")
    status = root.findtext("Status")
    if status not in get_args(Versioning):
        raise malformed_xml()
    call.storage.put_bucket(call.bucket.model_copy(update={"versioning": cast("Versioning", status)}))
    return web.Response()


async def get_bucket_worm(call: Call) -> web.Response:
    policy = _retention_policy(call)
    fields: Fields = [
        ("WormId", policy.id),
        ("State", "Locked" if policy.locked else "InProgress"),
        ("RetentionPeriodInDays", policy.days),
        ("CreationDate", timestamp(policy.created)),
    ]
    return answer("WormConfiguration", fields)


async def initiate_bucket_worm(call: Call) -> web.Response:
    """Create a retention policy, which protects nothing until it is locked."""
    days = parse(await call.xml_body(), "InitiateWormConfiguration").findtext("RetentionPeriodInDays") or ""
    if not (days.isascii() and days.isdigit() and 1 <= int(days) <= _MAX_RETENTION_DAYS):
        raise malformed_xml()
    if call.bucket.retention and call.bucket.retention.locked:
        raise not_implemented("InitiateBucketWorm beside a locked policy")
    if call.bucket.versioning == "Suspended":
        raise not_implemented("InitiateBucketWorm with suspended versioning")
    policy = RetentionPolicy(id=uuid.uuid4().hex.upper(), days=int(days), created=call.now)
    call.storage.put_bucket(call.bucket.model_copy(update={"retention": policy}))
    return web.Response(headers={"x-oss-worm-id": policy.id})


async def complete_bucket_worm(call: Call) -> web.Response:
    """Lock the retention policy. After that, neither it nor the objects that it protects can be deleted."""
    policy = _retention_policy(call)
    if call.request.params["wormId"] != policy.id:
        raise no_such_retention_policy(call.bucket.name)
    locked = policy.model_copy(update={"locked": True})
    call.storage.put_bucket(call.bucket.model_copy(update={"retention": locked}))
    return web.Response()


def _retention_policy(call: Call) -> RetentionPolicy:
    policy = call.bucket.retention
    if policy is None or (not policy.locked and call.now > policy.created + _LOCK_WITHIN):
        raise no_such_retention_policy(call.bucket.name)
    return policy


async def list_object_versions(call: Call) -> web.Response:
    """Versions and delete markers by key, of each key newest first."""
    params = call.request.params
    text = _encoder(params.get("encoding-type"))
    if params.get("delimiter"):
        raise not_implemented("delimiter with ListObjectVersions")
    prefix, limit = params.get("prefix", ""), _limit(call)
    after, version_after = params.get("key-marker", ""), params.get("version-id-marker", "")
    if version_after and not after:
        raise invalid_argument("version-id-marker needs key-marker.", "version-id-marker", version_after)
    name = call.bucket.name
    found = [
        (stored, place == 0)
        for key in call.storage.versioned_keys(name, prefix, first_after_prefix(prefix))
        for place, stored in enumerate(call.storage.versions(name, key))
    ]
    for place, (stored, _) in enumerate(found):
        if (stored.key, stored.version) == (after, version_after):
            found = found[place + 1 :]
            break
    else:
        found = [item for item in found if not after or item[0].key.encode() > after.encode()]
    page, truncated = found[:limit], len(found) > limit
    last = page[-1][0] if page and truncated else None
    fields: Fields = [
        ("Name", name),
        ("Prefix", text(prefix)),
        ("KeyMarker", text(after)),
        ("VersionIdMarker", version_after),
        ("MaxKeys", limit),
        ("Delimiter", ""),
        ("IsTruncated", truncated),
        *_optional_field("EncodingType", params.get("encoding-type")),
        *_optional_field("NextKeyMarker", text(last.key) if last else None),
        *_optional_field("NextVersionIdMarker", last.version if last else None),
        *[_version(call, stored, text, latest=latest) for stored, latest in page],
    ]
    return answer("ListVersionsResult", fields)


def _version(
    call: Call, stored: StoredObject, text: Callable[[str], str], *, latest: bool
) -> tuple[str, Fields]:
    marker = (("Key", text(stored.key)), ("LastModified", timestamp(stored.modified)))
    return "DeleteMarker" if stored.is_marker else "Version", [
        *(marker if stored.is_marker else _object_fields(stored, text)),
        ("VersionId", stored.version),
        ("IsLatest", latest),
        ("Owner", _owner(call.bucket.owner)),
    ]


async def list_objects(call: Call) -> web.Response:
    """Listing version 1: continued by `marker`."""
    params = call.request.params
    text = _encoder(params.get("encoding-type"))
    marker, limit = params.get("marker", ""), _limit(call)
    page = _page(call, marker, limit)
    fields: Fields = [
        ("Name", call.request.bucket),
        ("Prefix", text(params.get("prefix", ""))),
        ("Marker", text(marker)),
        ("MaxKeys", limit),
        ("Delimiter", text(params.get("delimiter", ""))),
        ("IsTruncated", bool(page.next_after)),
        *_optional_field("EncodingType", params.get("encoding-type")),
        *_optional_field("NextMarker", text(page.next_after)),
        *_contents(call, page, text, with_owner=True),
    ]
    return answer("ListBucketResult", fields)


async def list_objects_v2(call: Call) -> web.Response:
    """Listing version 2: continued by an opaque token."""
    params = call.request.params
    text = _encoder(params.get("encoding-type"))
    token, limit = params.get("continuation-token", ""), _limit(call)
    after = _decode_token(token) if token else params.get("start-after", "")
    page = _page(call, after, limit)
    fields: Fields = [
        ("Name", call.request.bucket),
        ("Prefix", text(params.get("prefix", ""))),
        ("StartAfter", text(params.get("start-after", ""))),
        ("MaxKeys", limit),
        ("Delimiter", text(params.get("delimiter", ""))),
        ("IsTruncated", bool(page.next_after)),
        ("KeyCount", page.count),
        *_optional_field("EncodingType", params.get("encoding-type")),
        *_optional_field("ContinuationToken", token),
        *_optional_field("NextContinuationToken", _encode_token(page.next_after)),
        *_contents(call, page, text, with_owner=params.get("fetch-owner") == "true"),
    ]
    return answer("ListBucketResult", fields)


def _page(call: Call, after: str, limit: int) -> Page:
    params = call.request.params
    return list_page(
        call.storage,
        call.request.bucket,
        prefix=params.get("prefix", ""),
        delimiter=params.get("delimiter", ""),
        after=after,
        limit=limit,
    )


def _contents(call: Call, page: Page, text: Callable[[str], str], with_owner: bool) -> Fields:
    owner: Fields = [("Owner", _owner(call.bucket.owner))] if with_owner else []
    objects: Fields = [("Contents", [*_object_fields(stored, text), *owner]) for stored in page.objects]
    prefixes: Fields = [("CommonPrefixes", [("Prefix", text(prefix))]) for prefix in page.prefixes]
    return [*objects, *prefixes]


def _object_fields(stored: StoredObject, text: Callable[[str], str]) -> Fields:
    return [
        ("Key", text(stored.key)),
        ("LastModified", timestamp(stored.modified)),
        ("ETag", f'"{stored.etag}"'),
        ("Type", stored.kind),
        ("Size", stored.size),
        ("StorageClass", stored.headers.storage_class),
    ]


def _bucket_fields(bucket: Bucket) -> Fields:
    return [
        ("Name", bucket.name),
        ("Location", f"oss-{bucket.region}"),
        ("Region", bucket.region),
        ("CreationDate", timestamp(bucket.created)),
        ("ExtranetEndpoint", f"oss-{bucket.region}.aliyuncs.com"),
        ("IntranetEndpoint", f"oss-{bucket.region}-internal.aliyuncs.com"),
        ("StorageClass", bucket.storage_class),
    ]


def _owner(account_id: str) -> Fields:
    return [("ID", account_id), ("DisplayName", account_id)]


def _optional_field(name: str, value: str | None) -> list[tuple[str, str]]:
    return [(name, value)] if value else []


def _encoder(encoding: str | None) -> Callable[[str], str]:
    if encoding not in (None, "url"):
        raise invalid_argument("Invalid Encoding Method specified in Request", "encoding-type", encoding)
    return (lambda text: quote(text, safe="")) if encoding else str


def _limit(call: Call) -> int:
    text = call.request.params.get("max-keys", str(_DEFAULT_KEYS))
    if not (text.isascii() and text.isdigit() and int(text) <= _MAX_KEYS):
        raise invalid_argument("Argument max-keys must be an integer between 0 and 1000", "max-keys", text)
    return int(text)


def _bucket_acl(value: str) -> BucketAcl:
    for acl in get_args(BucketAcl):
        if acl == value:
            return acl  # type: ignore[no-any-return]
    raise invalid_argument("no such bucket access control exists", "x-oss-acl", value)


def _caller_id(call: Call) -> str:
    if call.caller is None:
        raise access_denied("Anonymous access is forbidden for this operation.")
    return call.caller.account.id


def _region(call: Call) -> str:
    region = call.caller.region if call.caller else None
    return region or call.default_region


def _encode_token(after: str) -> str:
    return base64.urlsafe_b64encode(after.encode()).decode()


def _decode_token(token: str) -> str:
    try:
        return base64.urlsafe_b64decode(token.encode()).decode()
    except (binascii.Error, UnicodeDecodeError) as error:
        raise invalid_argument(
            "The continuation token provided is incorrect", "continuation-token", token
        ) from error
