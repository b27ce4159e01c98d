"""PostObject: an upload as an HTML form, which a signed policy restricts."""

import base64
import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

from aiohttp import BodyPartReader, web

from localcloud.oss.errors import OssError, invalid_argument, not_implemented
from localcloud.oss.request import OssRequest

_MAX_FIELD_BYTES = 2 * 1024**2
_MAX_OBJECT_BYTES = 5 * 1024**3
_REQUIRED_CONDITIONS = {"x-oss-signature-version", "x-oss-credential", "x-oss-date"}
_NOT_EMULATED = ("ossaccesskeyid", "success_action_redirect", "success_action_status", "callback")


@dataclass(frozen=True)
class Form:
    """The fields before the file, by lower-case name, and the file, which has not been read yet."""

    fields: Mapping[str, str]
    file: BodyPartReader

    def apply_to(self, request: OssRequest) -> OssRequest:
        """Return the request for the form's object. The fields take the place of the headers."""
        return replace(request, key=self.fields["key"], headers=self.fields, query=())

    def open(self, bucket: str, now: datetime) -> AsyncIterator[bytes]:
        """Check the policy, and return the file's content. Both raise OssError if the policy is not met."""
        if "policy" not in self.fields:
            return self._read(0, _MAX_OBJECT_BYTES)
        try:
            return self._read(*_check_policy({**self.fields, "bucket": bucket}, now))
        except (ValueError, KeyError, TypeError) as error:
            raise OssError(400, "InvalidPolicyDocument", f"Invalid Policy: {error}") from error

    async def _read(self, min_bytes: int, max_bytes: int) -> AsyncIterator[bytes]:
        size = 0
        while not self.file.at_eof():
            chunk = await self.file.read_chunk(256 * 1024)
            size += len(chunk)
            if size > max_bytes:
                raise OssError(
                    400, "EntityTooLarge", "Your proposed upload exceeds the maximum allowed size."
                )
            yield chunk
        if size < min_bytes:
            raise OssError(400, "EntityTooSmall", "Your proposed upload is smaller than the minimum size.")


async def read_form(http: web.Request) -> Form:
    """Read the form up to its file, which must be the last field. Raises OssError."""
    if http.content_type != "multipart/form-data":
        raise invalid_argument("The bucket POST must be of the type multipart/form-data.")
    fields: dict[str, str] = {}
    try:
        reader = await http.multipart()
        while isinstance(part := await reader.next(), BodyPartReader):
            name = (part.name or "").lower()
            if name in _NOT_EMULATED:
                raise not_implemented(f"the form field {name}")
            if name == "file":
                if not fields.get("key"):
                    raise invalid_argument("The bucket POST must contain 'key' before the file.", "key")
                return Form(fields, part)
            fields[name] = await part.text()
            if len(fields[name]) > _MAX_FIELD_BYTES:
                raise OssError(400, "FieldItemTooLong", "A form field is too long.")
    except ValueError as error:
        raise OssError(400, "MalformedPOSTRequest", "The body of the request is not well-formed.") from error
    raise OssError(400, "IncorrectNumberOfFilesInPOSTRequest", "POST requires exactly one file.")


def _check_policy(fields: Mapping[str, str], now: datetime) -> tuple[int, int]:
    """Check the expiry and the conditions on fields. Return the smallest and largest size of the file."""
    policy = json.loads(base64.b64decode(fields["policy"], validate=True))
    if now > datetime.fromisoformat(policy["expiration"]):
        raise OssError(403, "AccessDenied", "Invalid according to Policy: Policy expired.")
    sizes, checked = (0, _MAX_OBJECT_BYTES), set()
    for condition in policy["conditions"]:
        if isinstance(condition, dict):
            [(name, wanted)], operator = condition.items(), "eq"
        else:
            operator, name, wanted = condition
        if operator == "content-length-range":
            sizes = int(name), min(int(wanted), _MAX_OBJECT_BYTES)
            continue
        if operator not in ("eq", "starts-with"):
            raise not_implemented(f"the policy condition {operator}")
        name = str(name).removeprefix("$").lower()
        checked.add(name)
        value = fields.get(name, "")
        if not (value == wanted if operator == "eq" else value.startswith(wanted)):
            message = f"Invalid according to Policy: Policy Condition failed: {json.dumps(condition)}"
            raise OssError(403, "AccessDenied", message)
    if missing := _REQUIRED_CONDITIONS - checked:
        raise ValueError(f"it has no condition on {min(missing)}")
    return sizes
