"""Shows a cluster's CAs, the phase of their rotation, and what depends on the old ones."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from wdrip.models.base.times import describe_duration
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.reconcile.dependents import Dependent, NameList

if TYPE_CHECKING:
    from wdrip.security.public_facts import Authority

SHOWN_NAMES = 10
"""For each list, unless the output is `wide`."""

_TITLES: Mapping[str, str] = {
    Dependent.MACHINES: "machines with the old credentials",
    Dependent.UNREACHABLE_WORKERS: "unreachable worker nodes",
    Dependent.PAUSED_WORKERS: "paused worker nodes",
    Dependent.UNMANAGED_NODES: "Nodes that wdrip does not manage",
    Dependent.TOKEN_SECRETS: "token Secrets that will stop working",
    Dependent.PODS: "pods that need a restart",
}


def describe_dependents(lists: Mapping[str, NameList], *, wide: bool) -> Iterator[str]:
    for key, names in lists.items():
        shown = names if wide else names.first(SHOWN_NAMES)
        hint = "" if shown == names else "; see -o wide"
        yield f"{_TITLES.get(key, key)}: {shown.describe()}{hint}"


def describe_phase(phase: RotationPhase, since: datetime, message: str) -> str:
    text = f"rotation of the CAs and keys: {phase} since {since.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    return f"{text}; {message}" if message else text


def describe_authority(ca: "Authority", now: datetime) -> str:
    return (
        f"CA {ca.name}, generation {ca.generation}: {describe_duration(now - ca.created)} old, "
        f"expires on {ca.ends:%Y-%m-%d}, {'issuing' if ca.issuing else 'only trusted'}"
    )


def authority_item(ca: "Authority", now: datetime) -> dict[str, object]:
    times = {"created": ca.created.isoformat(), "ends": ca.ends.isoformat()}
    return {**asdict(ca), **times, "age_days": max((now - ca.created).days, 0)}
