"""When the masters' certificates expire, and what is done about it.

kubeadm's are valid for a year, and only an upgrade renews them by itself: a cluster that nobody upgrades
would end on its first birthday.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from wdrip import names
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.memory import CertificateEnd, Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind

if TYPE_CHECKING:
    # `wdrip status` puts dates in words with this module, and should not wait for the planners.
    from wdrip.models.observation.cluster import MachineState
    from wdrip.planning.control_plane import ControlPlane
    from wdrip.planning.topology import Master

WARN_BEFORE_END = timedelta(days=60)
RENEW_BEFORE_END = timedelta(days=30)

WARN_BEFORE_LAST = timedelta(days=180)
"""How long before the end of what cannot be renewed a person should know: moving to another cluster takes
time."""

_LASTING = re.compile(r"/etc/(kubernetes/pki/((front-proxy-)?ca|apiserver-etcd-client)|etcd/pki/\w+)\.crt")
"""The authorities, and what is valid as long as they are (`wdrip.security.machine_files`)."""

URGENT = timedelta(hours=1)
"""Of certificates that expire so soon, the renewal comes before other steps."""

READ_EVERY = timedelta(days=1)
"""How old what is known of a master's certificates may be."""


def certificates_to_read(memory: Memory, machines: Sequence["MachineState"], now: datetime) -> frozenset[str]:
    """The masters (instance ids) whose certificates are not known, or not known well enough."""

    def known(instance_id: str) -> bool:
        found = memory.certificates.get(instance_id)
        return (
            found is not None
            and found.written is not None
            and now - found.read < READ_EVERY
            and not _renewed_since(memory, instance_id, found.read)
        )

    masters = (each.instance_id for each in machines if each.role == names.ROLE_MASTER)
    return frozenset(each for each in masters if not known(each))


def plan_urgent_renewal(plane: "ControlPlane") -> Act | Settled:
    """Renew what has expired or expires within the hour, before anything else.

    Nobody can use an API server whose certificate has expired, and no other remedy helps. Another step, such
    as a join, might take longer than what is left.
    """

    def is_urgent(_: "Master", found: CertificateEnd) -> bool:
        return found.ends <= plane.at or (plane.nodes_readable and found.ends - URGENT <= plane.at)

    return _renew(plane, is_urgent)


def plan_certificates(plane: "ControlPlane") -> Act | Settled:
    """Renew what expires soon, or was made before the time that a person set, one master at a time."""

    def is_due(master: "Master", found: CertificateEnd) -> bool:
        return found.ends - RENEW_BEFORE_END <= plane.at or _is_too_old(plane, master, found)

    return _renew(plane, is_due)


def _is_too_old(plane: "ControlPlane", master: "Master", found: CertificateEnd) -> bool:
    """Whether it was made before the time that a person set. A machine whose clock is behind is not renewed
    again and again."""
    after = plane.config.certificates_after
    if after is None or after > plane.at or found.written is None or found.written >= after:
        return False
    return not _renewed_since(plane.memory, master.id, after)


def _renew(plane: "ControlPlane", is_due: "Callable[[Master, CertificateEnd], bool]") -> Act | Settled:
    due = [
        (found.ends, master.id, master)
        for master in plane.masters
        if (found := plane.memory.certificates.get(master.id)) is not None
        and is_due(master, found)
        and not _renewed_since(plane.memory, master.id, found.read)
        # One that has just failed must not hold up healing and pools.
        and plane.pause_until(master.id, StepKind.RENEW_CERTIFICATES) is None
        and _may_be_renewed(plane, master, found)
    ]
    if not due:
        return Settled()
    ends, _, master = min(due, key=lambda each: each[:2])
    why = f"its certificates expire on {ends:%Y-%m-%d}"
    if ends - RENEW_BEFORE_END > plane.at:
        why = "new certificates were requested"
    return master.act(StepKind.RENEW_CERTIFICATES, why)


def _may_be_renewed(plane: "ControlPlane", master: "Master", found: CertificateEnd) -> bool:
    """Whether its API server may restart now: another one serves, it is the only one, or it serves nobody."""
    others = [each for each in plane.serving if each.id != master.id]
    restarts = len(plane.masters) == 1 or found.ends <= plane.at or bool(others)
    return master.running and master.machine.is_confirmed and restarts


def _renewed_since(memory: Memory, instance_id: str, since: datetime) -> bool:
    """Whether the master's certificates were renewed after that time."""
    renewed = memory.tried(instance_id, (StepKind.RENEW_CERTIFICATES,), since)
    return any(each.outcome is Outcome.DONE for each in renewed)


def is_ending(certificates: Mapping[str, CertificateEnd], now: datetime) -> bool:
    """Whether a person should know."""
    ending = any(each.ends - now < WARN_BEFORE_END for each in certificates.values())
    return ending or bool(_last_in_words(certificates, now))


def describe_expiry(certificates: Mapping[str, CertificateEnd], now: datetime) -> str:
    """Until when all certificates are valid; empty when none is known. By instance id of the master."""
    if not certificates:
        return ""
    machine, first = min(certificates.items(), key=lambda each: (each[1].ends, each[0]))
    words = f"valid until {first.ends:%Y-%m-%d}"
    if first.ends - now < WARN_BEFORE_END:
        renewal = f"wdrip renews them from {first.ends - RENEW_BEFORE_END:%Y-%m-%d} on"
        words += f", when {first.file} on {machine} expires; {renewal}"
    return "; ".join(filter(None, (words, _last_in_words(certificates, now))))


def _last_in_words(certificates: Mapping[str, CertificateEnd], now: datetime) -> str:
    """Which certificate that cannot be renewed expires first, if it is time to act."""
    lasting = [
        (ends, path, machine)
        for machine, each in certificates.items()
        for path, ends in each.every.items()
        if _LASTING.fullmatch(path) and ends - now < WARN_BEFORE_LAST
    ]
    if not lasting:
        return ""
    ends, path, machine = min(lasting)
    return (
        f"{path} on {machine} expires on {ends:%Y-%m-%d} and cannot be renewed: before that, create another "
        "cluster and move everything to it"
    )
