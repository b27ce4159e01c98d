"""OSS error answers: status, code, message, error cause (EC) and extra elements."""

from collections.abc import Mapping
from xml.etree import ElementTree as ET


class OssError(Exception):
    """An error answer of OSS. `ec` is the documented error cause, empty if unknown.

    details: additional elements of the body. headers: of the answer.
    """

    def __init__(
        self,
        status: int,
        code: str,
        message: str,
        *,
        ec: str = "",
        details: Mapping[str, str | Mapping[str, str]] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(f"{code}: {message}")
        self.status = status
        self.code = code
        self.message = message
        self.ec = ec
        self.details = dict(details or {})
        self.headers = dict(headers or {})

    def xml(self, request_id: str, host_id: str) -> bytes:
        root = ET.Element("Error")
        elements = {"Code": self.code, "Message": self.message, "RequestId": request_id, "HostId": host_id}
        _add_elements(root, {**elements, **self.details, **({"EC": self.ec} if self.ec else {})})
        return bytes(ET.tostring(root, encoding="utf-8", xml_declaration=True))


def _add_elements(parent: ET.Element, elements: Mapping[str, str | Mapping[str, str]]) -> None:
    for name, content in elements.items():
        child = ET.SubElement(parent, name)
        if isinstance(content, str):
            child.text = content
        else:
            _add_elements(child, content)


def no_such_bucket(bucket: str) -> OssError:
    return OssError(
        404,
        "NoSuchBucket",
        "The specified bucket does not exist.",
        ec="0015-00000101",
        details={"BucketName": bucket},
    )


def no_such_key(key: str, *, deleted: bool = False) -> OssError:
    """Return a NoSuchKey error. `deleted` means that the current version is a delete marker."""
    return OssError(
        404,
        "NoSuchKey",
        "The specified key does not exist.",
        ec="0026-00000001",
        details={"Key": key},
        headers={"x-oss-delete-marker": "true"} if deleted else {},
    )


def no_such_version(key: str, version: str) -> OssError:
    return OssError(
        404,
        "NoSuchVersion",
        "The specified version does not exist.",
        details={"Key": key, "VersionId": version},
    )


def marker_not_allowed() -> OssError:
    """The version is a delete marker, which can only be deleted."""
    return OssError(
        405,
        "MethodNotAllowed",
        "The specified method is not allowed against this resource.",
        ec="0017-00000002",
    )


def no_such_upload(upload_id: str) -> OssError:
    """Return the error for a multipart upload that was never started, or is completed or aborted."""
    return OssError(
        404,
        "NoSuchUpload",
        "The specified upload does not exist. The upload ID may be invalid, "
        "or the upload may have been aborted or completed.",
        ec="0042-00000002",
        details={"UploadId": upload_id},
    )


def access_denied(message: str, ec: str = "0003-00000001") -> OssError:
    return OssError(403, "AccessDenied", message, ec=ec)


def invalid_argument(message: str, name: str = "", value: str = "") -> OssError:
    details = {"ArgumentName": name, "ArgumentValue": value} if name else {}
    return OssError(400, "InvalidArgument", message, ec="0002-00000204", details=details)


def malformed_xml() -> OssError:
    return OssError(400, "MalformedXML", "The XML you provided was not well-formed.")


def file_already_exists() -> OssError:
    """`x-oss-forbid-overwrite: true` and the object exists."""
    return OssError(
        409,
        "FileAlreadyExists",
        "The object you specified already exists and can not be overwritten.",
        ec="0026-00000002",
    )


def file_immutable(key: str) -> OssError:
    """The bucket's retention policy protects the object."""
    return OssError(409, "FileImmutable", "The object you specified is immutable.", details={"Key": key})


def no_such_retention_policy(bucket: str) -> OssError:
    """The bucket has no retention policy, or none of that id."""
    return OssError(
        404,
        "NoSuchWORMConfiguration",
        "The WORM configuration does not exist.",
        details={"BucketName": bucket},
    )


def precondition_failed(condition: str) -> OssError:
    return OssError(
        412,
        "PreconditionFailed",
        "At least one of the pre-conditions you specified did not hold.",
        details={"Condition": condition},
    )


def not_implemented(what: str) -> OssError:
    """Something that the real service may support, but this emulator does not; never ignored silently."""
    return OssError(
        501, "NotImplemented", f"A header or parameter you provided is not implemented here: {what}."
    )
