"""Reads what `list_etcd_members` printed of the machine's certificates."""

import re
from datetime import UTC, datetime

from wdrip.models.reconcile.memory import CertificateEnd

_LINE = re.compile(r"^wdrip-certificate (\d+) (\d+) (\S+)$", re.MULTILINE)
_RENEWED = re.compile(
    r"/etc/kubernetes/(pki/(apiserver|apiserver-kubelet-client|front-proxy-client)\.crt"
    r"|(admin|super-admin|controller-manager|scheduler)\.conf)"
    r"|kube-apiserver"
)
"""What `kubeadm certs renew` and a restart of the API server renew. A kubelet renews its own; all others
are valid for ten years."""


def parse_earliest_expiry(output: str, now: datetime) -> CertificateEnd | None:
    """The certificate that expires first of those that wdrip renews, with the expiry of each.

    None when the output, of `now`, names none.
    """
    found = [(int(end), int(written), file) for end, written, file in _LINE.findall(output)]
    renewed = [each for each in found if _RENEWED.fullmatch(each[2])]
    if not renewed:
        return None
    ends, written, file = min(renewed)
    return CertificateEnd(
        file=file,
        ends=datetime.fromtimestamp(ends, UTC),
        written=datetime.fromtimestamp(written, UTC),
        read=now,
        every={path: datetime.fromtimestamp(end, UTC) for end, _, path in sorted(found)},
    )
