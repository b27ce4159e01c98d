"""Validation of the desired number of masters."""

from dataclasses import dataclass, field

from wdrip.models.api.conditions import Reason
from wdrip.models.config.cluster import MASTERS_EXPECTED


@dataclass(frozen=True)
class ReplicasCheck:
    """Whether a number of masters is accepted."""

    accepted: bool
    reason: Reason
    message: str
    """The warning, or why the number is rejected; otherwise empty."""
    problem: str = field(default="", compare=False)
    remedy: str = field(default="", compare=False)
    """The two parts of the message, if the number is rejected."""


def check_replicas(replicas: int) -> ReplicasCheck:
    """Check whether this number of masters is valid, and whether it is recommended."""
    if replicas < 1:
        problem = f"{replicas} masters cannot run a cluster"
        remedy = "set replicas to 1 or more, or delete the cluster"
        return ReplicasCheck(False, Reason.REPLICAS_REFUSED, f"{problem}; {remedy}", problem, remedy)
    if replicas > MASTERS_EXPECTED:
        return ReplicasCheck(
            True,
            Reason.MANY_MASTERS,
            f"{replicas} masters: more than {MASTERS_EXPECTED} make every write slower; {MASTERS_EXPECTED} "
            f"tolerate {(MASTERS_EXPECTED - 1) // 2} failures",
        )
    if replicas % 2 == 0:
        tolerated = (replicas - 1) // 2
        return ReplicasCheck(
            True,
            Reason.EVEN_MASTERS,
            f"{replicas} masters tolerate {tolerated} failure{'' if tolerated == 1 else 's'}, the same as "
            f"{replicas - 1}; an odd number is better",
        )
    return ReplicasCheck(True, Reason.REPLICAS_ACCEPTED, "")
