"""Sets when simulated certificates expire."""

from datetime import timedelta

from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.memory import CertificateEnd

HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def certificates_expiring_in(cluster: PlannedCluster, *days: float) -> dict[str, CertificateEnd]:
    """Certificates that expire in so many days, read an hour ago, by the masters' instance ids."""
    ends = zip(cluster.masters(), days, strict=True)
    return {
        master.id: CertificateEnd(
            file="/etc/kubernetes/pki/apiserver.crt",
            ends=cluster.now() + left * DAY,
            written=cluster.now() + (left - 365) * DAY,
            read=cluster.now() - HOUR,
        )
        for master, left in ends
    }
