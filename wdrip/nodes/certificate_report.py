"""Parses the expiry times of a machine's certificates from the output of `list_etcd_members`."""

import re
from datetime import UTC, datetime

from wdrip.models.reconcile.memory import CertificateEnd

_LINE = re.compile(r"^wdrip-certificate (\d+) (\d+) (\S+)$", re.MULTILINE)
_RENEWED = re.compile(
    r"/etc/kubernetes/(pki/(apiserver|apiserver-kubelet-client|front-proxy-client)\.crt"
    r"|(admin|super-admin|controller-manager|scheduler)\.conf)"
    r"|kube-apiserver"
)
"""The certificates renewed by `kubeadm certs renew` and an API server restart. A kubelet renews its own; all
others are valid for ten years."""


def parse_earliest_expiry(output: str, now: datetime) -> CertificateEnd | None:
    """Return the first to expire of the certificates that wdrip renews; None if the output lists none."""
    found = [(int(end), int(written), file) for end, written, file in _LINE.findall(output)]
    renewed = [certificate for certificate in found if _RENEWED.fullmatch(certificate[2])]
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
