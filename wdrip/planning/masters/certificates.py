"""When the masters' certificates expire, and when to renew them.

kubeadm's certificates are valid for a year and only an upgrade renews them, so a cluster that is never
upgraded would stop working after a year.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from wdrip import names
from wdrip.models.base.version import minor
from wdrip.models.change_state.rotation import OLDEST_MINOR, RotationAction
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.models.reconcile.step_kind import StepKind

if TYPE_CHECKING:
    # `wdrip status` imports this module, and starts faster without the planners.
    from wdrip.models.observation.cluster import MachineState
    from wdrip.planning.facts.control_plane import ControlPlane
    from wdrip.planning.facts.topology import Master

WARN_BEFORE_EXPIRY = timedelta(days=60)
RENEW_BEFORE_EXPIRY = timedelta(days=30)
RENEW_OUTSIDE_WINDOW = timedelta(days=7)
"""A certificate that expires within this time no longer waits for a maintenance window."""

WARN_BEFORE_CA_EXPIRY = timedelta(days=180)
"""For certificates that cannot be renewed: giving every client a new CA takes time."""

_NOT_RENEWABLE = re.compile(
    r"/etc/(kubernetes/pki/((front-proxy-)?ca|apiserver-etcd-client)|etcd/pki/\w+)\.crt"
)
"""The CAs, and the certificates that expire with them (`wdrip.security.machine_files`)."""

URGENT = timedelta(hours=1)
"""A certificate that expires within this time is renewed before other steps."""

READ_EVERY = timedelta(days=1)


def certificates_to_read(memory: Memory, machines: Sequence["MachineState"], now: datetime) -> frozenset[str]:
    """Return the instance ids of masters whose certificates are unknown or must be read again."""

    def is_current(instance_id: str) -> bool:
        certificate = memory.certificates.get(instance_id)
        return (
            certificate is not None
            # An earlier version of wdrip did not record when the file was written.
            and certificate.written is not None
            and now - certificate.read < READ_EVERY
            and not _was_renewed_since(memory, instance_id, certificate.read)
            and not memory.tried(instance_id, (StepKind.UPDATE_CREDENTIALS,), certificate.read)
        )

    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    if voters := {member.name for member in memory.last_members if not member.learner}:
        # A new master has no certificates yet, and querying it would delay every pass until it has joined.
        masters = [
            master
            for master in masters
            if master.node_name in voters or memory.machine(master.instance_id).joined
        ]
    return frozenset(master.instance_id for master in masters if not is_current(master.instance_id))


def plan_urgent_renewal(plane: "ControlPlane") -> Act | Settled:
    """Renew certificates that have expired or expire within the hour, before anything else.

    An API server with an expired certificate is unusable, and no other remediation helps. Another step, such
    as a join, might take longer than the time that is left.
    """

    def is_urgent(_: "Master", certificate: CertificateEnd) -> bool:
        """True if the certificate has expired, or is about to while the API server is healthy."""
        has_expired = certificate.ends <= plane.at
        return has_expired or (plane.nodes_readable and certificate.ends - URGENT <= plane.at)

    return _renew(plane, is_urgent)


def plan_certificates(plane: "ControlPlane", before_expiry: timedelta = RENEW_BEFORE_EXPIRY) -> Act | Settled:
    """Renew certificates that expire soon or whose renewal a user has requested, one master at a time."""

    def is_due(master: "Master", certificate: CertificateEnd) -> bool:
        expires = certificate.ends - before_expiry <= plane.at
        return expires or _is_renewal_requested(plane, master, certificate)

    return _renew(plane, is_due)


def _is_renewal_requested(plane: "ControlPlane", master: "Master", certificate: CertificateEnd) -> bool:
    """True if the certificate is older than the user's renewal request, and was not renewed since.

    The second check keeps a machine whose clock is behind from being renewed endlessly.
    """
    requested_at = plane.config.certificates_after
    if requested_at is None or requested_at > plane.at:
        return False
    predates_request = certificate.written is not None and certificate.written < requested_at
    return predates_request and not _was_renewed_since(plane.memory, master.id, requested_at)


def _renew(plane: "ControlPlane", is_due: "Callable[[Master, CertificateEnd], bool]") -> Act | Settled:
    """Return the renewal step for the due master whose certificates expire first, or Settled."""
    due = [
        (certificate.ends, master.id, master)
        for master in plane.masters
        if (certificate := plane.memory.certificates.get(master.id)) is not None
        and is_due(master, certificate)
        # After a renewal, the known expiry is stale until it is read again.
        and not _was_renewed_since(plane.memory, master.id, certificate.read)
        # A renewal that has just failed must not block healing and pools.
        and plane.pause_until(master.id, StepKind.RENEW_CERTIFICATES) is None
        and _may_be_renewed(plane, master, certificate)
    ]
    if not due:
        return Settled()
    ends, _, master = min(due, key=lambda item: item[:2])
    why = f"its certificates expire on {ends:%Y-%m-%d}"
    if ends - RENEW_BEFORE_EXPIRY > plane.at:
        why = "new certificates were requested"
    return master.act(StepKind.RENEW_CERTIFICATES, why)


def _may_be_renewed(plane: "ControlPlane", master: "Master", certificate: CertificateEnd) -> bool:
    """True if the master's API server may restart for a renewal.

    A restart must not interrupt the API, unless the certificate has expired or this is the only master.
    """
    if not master.running or not master.machine.is_confirmed or plane.is_paused(master.id):
        return False
    has_expired = certificate.ends <= plane.at
    another_serves = any(other.id != master.id for other in plane.serving_masters)
    if has_expired or another_serves:
        return True
    other_masters = [other for other in plane.masters if other.id != master.id]
    if certificate.ends - URGENT <= plane.at:
        # Shortly before the expiry, do not wait for joining masters: they need this API server to join.
        other_masters = [other for other in other_masters if plane.memory.machine(other.id).joined]
    return not other_masters


def _was_renewed_since(memory: Memory, instance_id: str, since: datetime) -> bool:
    renewed = memory.tried(instance_id, (StepKind.RENEW_CERTIFICATES,), since)
    return any(attempt.outcome is Outcome.DONE for attempt in renewed)


def expires_soon(certificates: Mapping[str, CertificateEnd], now: datetime) -> bool:
    expiring = any(certificate.ends - now < WARN_BEFORE_EXPIRY for certificate in certificates.values())
    return expiring or bool(_describe_ca_expiry(certificates, now))


def describe_expiry(
    certificates: Mapping[str, CertificateEnd], now: datetime, record: ClusterRecord | None = None
) -> str:
    """Say until when all certificates are valid; empty if none is known. certificates: by instance id."""
    if not certificates:
        return ""
    machine, first = min(certificates.items(), key=lambda item: (item[1].ends, item[0]))
    message = f"valid until {first.ends:%Y-%m-%d}"
    if first.ends - now < WARN_BEFORE_EXPIRY:
        renewal = f"wdrip starts renewing them on {first.ends - RENEW_BEFORE_EXPIRY:%Y-%m-%d}"
        message += f", when {first.file} on {machine} expires; {renewal}"
    if ca_expiry := _describe_ca_expiry(certificates, now):
        message += f"; {ca_expiry}; {_advise_on_ca(record)}"
    return message


def _advise_on_ca(record: ClusterRecord | None) -> str:
    if record is None or minor(record.kubernetes_version) < OLDEST_MINOR:
        return "create another cluster and move your workloads to it before then"
    if record.rotation and record.rotation.is_open:
        return "finish the rotation of the CAs before then"
    return f"replace the CAs with `{RotationAction.START.command(record.name)}`"


def find_ca_expiry(certificates: Mapping[str, CertificateEnd]) -> datetime | None:
    """Return when the first non-renewable certificate expires; None if none is known."""
    expiries = (item for certificate in certificates.values() for item in certificate.every.items())
    return min((ends for path, ends in expiries if _NOT_RENEWABLE.fullmatch(path)), default=None)


def _describe_ca_expiry(certificates: Mapping[str, CertificateEnd], now: datetime) -> str:
    """Name the first non-renewable certificate to expire, if it is time to warn."""
    expiring = [
        (ends, path, machine)
        for machine, certificate in certificates.items()
        for path, ends in certificate.every.items()
        if _NOT_RENEWABLE.fullmatch(path) and ends - now < WARN_BEFORE_CA_EXPIRY
    ]
    if not expiring:
        return ""
    ends, path, machine = min(expiring)
    return f"{path} on {machine} expires on {ends:%Y-%m-%d} and cannot be renewed"
