"""How many masters a cluster may be asked to have."""

from dataclasses import dataclass

from wdrip.models.api.conditions import Reason
from wdrip.models.config.cluster import MASTERS_EXPECTED


@dataclass(frozen=True)
class TargetVerdict:
    """The verdict on a number of masters."""

    accepted: bool
    reason: str
    """CamelCase, for a condition."""
    message: str
    """The warning, or why it is rejected; otherwise empty."""


def check_replicas(replicas: int) -> TargetVerdict:
    """Whether this number of masters is possible, and recommended."""
    if replicas < 1:
        return TargetVerdict(
            False,
            Reason.REPLICAS_REFUSED,
            f"{replicas} masters cannot run a cluster; set replicas to 1 or more, or delete the cluster",
        )
    if replicas > MASTERS_EXPECTED:
        return TargetVerdict(
            True,
            Reason.MANY_MASTERS,
            f"{replicas} masters: more than {MASTERS_EXPECTED} make every write slower; {MASTERS_EXPECTED} "
            f"tolerate {(MASTERS_EXPECTED - 1) // 2} failures",
        )
    if replicas % 2 == 0:
        tolerated = (replicas - 1) // 2
        return TargetVerdict(
            True,
            Reason.EVEN_MASTERS,
            f"{replicas} masters tolerate {tolerated} failure{'' if tolerated == 1 else 's'}, no more than "
            f"{replicas - 1}; an odd number is better",
        )
    return TargetVerdict(True, Reason.REPLICAS_ACCEPTED, "")
