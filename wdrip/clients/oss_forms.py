"""Signs forms for OSS's PostObject, with which a machine can write any number of objects under one prefix.

The SDK has no function for that.
"""

import base64
import hmac
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from wdrip.clients.credentials.session import session
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import Provider

MAX_FORM_SECONDS = 7 * 86_400
"""OSS accepts a V4 signature for seven days."""


@dataclass(frozen=True)
class UploadForm:
    """A signed form. The uploader adds the fields `key` and `file`."""

    url: str
    fields: Mapping[str, str] = field(repr=False)
    access_key_id: str
    signed_at: datetime
    expires_at: datetime
    """A token whose source states no expiry may end earlier."""


def sign_upload_form(provider: Provider, prefix: str, max_bytes: int) -> UploadForm:
    """Return a form for machines in a VPC that lasts as long as possible. Raises CredentialsError."""
    keys, seconds = session(provider).for_url(MAX_FORM_SECONDS)
    now = datetime.now(UTC).replace(microsecond=0)
    expires_at = now + timedelta(seconds=seconds)
    scope = (f"{now:%Y%m%d}", provider.region, "oss", "aliyun_v4_request")
    signed = {
        "x-oss-signature-version": "OSS4-HMAC-SHA256",
        "x-oss-credential": "/".join((keys.access_key_id, *scope)),
        "x-oss-date": f"{now:%Y%m%dT%H%M%SZ}",
        **({"x-oss-security-token": keys.token} if keys.token else {}),
    }
    conditions = [
        {"bucket": provider.bucket},
        *({name: value} for name, value in signed.items()),
        ["starts-with", "$key", prefix],
        ["content-length-range", 1, max_bytes],
    ]
    document = {"expiration": f"{expires_at:%Y-%m-%dT%H:%M:%S}.000Z", "conditions": conditions}
    policy = base64.b64encode(json.dumps(document).encode()).decode()
    # Signature V4: each part of the scope derives the next key, and the last key signs the policy.
    signature = f"aliyun_v4{keys.secret}".encode()
    for text in (*scope, policy):
        signature = hmac.digest(signature, text.encode(), "sha256")
    fields = {"policy": policy, "x-oss-signature": signature.hex(), "x-oss-server-side-encryption": "AES256"}
    # Machines reach the bucket at the same address as with a pre-signed URL.
    url = Bucket(provider).presigned_get(prefix, 1).partition("?")[0].removesuffix(prefix)
    return UploadForm(url, signed | fields, keys.access_key_id, now, expires_at)
