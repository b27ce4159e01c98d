"""Values that a user's file may spell in several ways, or in which wdrip looks for mistakes."""

import re
import unicodedata
from ipaddress import ip_address

from wdrip.models.base import patterns
from wdrip.models.base.files.characters import OR_TAG, Cause, find_variable
from wdrip.models.base.files.paths import find_path_mistake
from wdrip.models.base.files.shapes import Spelling, Suspicious
from wdrip.models.base.parsing import field_error

NOT_A_REGION = "is not a region id"

_BEGIN, _END = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"
_CERTIFICATE = re.compile(rf"{_BEGIN}([A-Za-z0-9+/=\s]+){_END}")
_NUMERIC_HOST = re.compile(r"(?:[a-z+]+://)?([0-9]+(?:\.[0-9]+)+)(?:[:/?]|$)")
_PORT = re.compile(r"(?:[a-z+]+://)?[\w.-]+:([0-9]{5,9})(?:[/?]|$)")
_NOTE = re.compile(r"[（【，。；、]|\([^()]*\)$|[,;]$|[A-Za-z0-9][\u4e00-\u9fff]+$")


def normalize_disk_size(text: str) -> str:
    """Rewrite a size such as `40`, `40 GB` or `1.5Ti` with the unit `G`. Other text is returned as it is."""
    text = unicodedata.normalize("NFKC", text)
    if match := re.fullmatch(rf"0*([0-9]{{1,9}}){patterns.GIB}", text):
        return f"{match[1]}G"
    if match := re.fullmatch(rf"0*([0-9]{{1,5}}(?:\.0+|{patterns.QUARTERS})?){patterns.TIB}", text):
        return f"{int(float(match[1]) * 1024)}G"
    if re.fullmatch(r"\d{10,}\D*", text):
        raise field_error("is not a size that ECS offers", "write one such as 40G")
    return text


def wrap_certificates(text: str) -> str:
    """Restore the line breaks of PEM certificates that were pasted without `|`.

    Valid PEM stays exactly as it is, because any change of `oidc.ca` replaces the masters.
    """
    if all(line.strip() in (_BEGIN, _END) for line in text.splitlines() if _BEGIN in line or _END in line):
        return text
    lines = []
    for number, part in enumerate(_CERTIFICATE.split(text)):
        if number % 2:  # Every second part is the body of a certificate.
            lines += [_BEGIN, *re.findall(".{1,64}", "".join(part.split())), _END]
        else:
            lines.append(part.strip())
    return "".join(f"{line}\n" for line in lines if line)


def validate_bucket(value: object) -> object:
    if not isinstance(value, str) or re.fullmatch(patterns.BUCKET, value):
        return value
    remedy = "use 3 to 63 lower-case letters, digits and hyphens, no hyphen at an end"
    if "/" in value or ".aliyuncs.com" in value:
        remedy = "write only the name, without `oss://`, a domain or a path"
    raise field_error("is not a bucket name", remedy)


def find_host_mistake(text: str) -> Cause | None:
    """Find a port that is too large, or a host of digits and dots that is not a valid IP address."""
    if (port := _PORT.match(text)) and int(port[1]) > 65535:
        return "has a port above 65535", "write the port that the server listens on"
    if match := _NUMERIC_HOST.match(text):
        try:
            ip_address(match[1])
        except ValueError:
            problem = "is not an IP address" if match[1] == text else "has a host that is not an IP address"
            return problem, "write four numbers from 0 to 255, without leading zeros"
    return None


def find_url_mistake(text: str) -> Cause | None:
    """Find a mistake in a URL: text that was pasted with it, an unexpanded variable, or an invalid host."""
    if "://" in text and _NOTE.search(text):
        return (
            "has a comment or punctuation that would be sent as part of the URL",
            f"remove it, or put ` #` before it{OR_TAG}",
        )
    if "&amp;" in text:
        return "has `&amp;`, as in the source of a web page", "write `&`"
    return find_variable(text) or find_host_mistake(text)


def _find_region_mistake(text: str) -> Cause | None:
    if match := re.fullmatch(r"oss-([a-z]{2}-[a-z0-9-]+?)(-internal)?(\.aliyuncs\.com)?", text):
        return "is the name of an OSS endpoint, not a region id", f"write {match[1]}"
    if match := re.fullmatch(r"([a-z]{2}-[a-z]+)-[a-z]|([a-z]{2}-[a-z]+-[0-9])[a-z]", text):
        return "is a zone id, not a region id", f"write {match[1] or match[2]}"
    if not re.fullmatch(patterns.REGION_OR_ZONE, text):
        return NOT_A_REGION, "write one such as cn-hangzhou"
    return None


DISK_SIZE = Spelling(normalize_disk_size)
CERTIFICATES = Spelling(wrap_certificates)
HOST = Suspicious(find_host_mistake)
"""For a host, which may have a scheme, a port and a path."""
URL = Suspicious(find_url_mistake)
PATH = Suspicious(find_path_mistake)
REGION = Suspicious(_find_region_mistake)
OPTIONAL_REGION = Suspicious(lambda text: _find_region_mistake(text) if text else None)
