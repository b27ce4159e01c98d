"""The one table of backoffs: how long a step waits after it has failed, or has had no effect."""

from dataclasses import dataclass
from datetime import timedelta


@dataclass(frozen=True)
class Backoff:
    """The pauses after the first, the second and each further failure in a row. The last one repeats."""

    pauses: tuple[timedelta, ...]

    def after(self, failures: int) -> timedelta:
        return self.pauses[min(max(failures, 1), len(self.pauses)) - 1]

    @property
    def limit(self) -> timedelta:
        return self.pauses[-1]


def _minutes(*minutes: float) -> Backoff:
    return Backoff(tuple(timedelta(minutes=one) for one in minutes))


STEP = _minutes(0.5, 1, 2, 4, 8, 10)
"""A failed step that has no row of its own."""
NO_EFFECT = Backoff(tuple(timedelta(seconds=one) for one in (1, 3, 7, 15, 31, 63, 127, 255, 300)))
"""A step that the planners ask for again after it has run. At first, a lagging list is the likely cause."""

# Masters. Neither of the two repairs escalates, because the cause may be one of the cluster's own rules.
RESTART_CONTROLLERS = _minutes(2, 10, 60)
REPAIR_JOINS = _minutes(0.5, 1, 2, 5, 10)
"""It also applies after a success: another client may revert every repair."""
MASTER_JOINS = _minutes(60, 120, 180, 240, 300, 360)
"""Once several new masters in a row have failed to join."""

# The launches of a pool. The first failure is retried at once.
LAUNCH = _minutes(1, 2, 4, 8, 16, 30)
EMPTY_LAUNCH = _minutes(1, 2)
"""A launch that created no machine, e.g. for lack of stock. It costs nothing, and the pool has its machines
within five minutes after they can be bought again."""
IDENTICAL_LAUNCH = _minutes(360)
"""Once many launches have failed alike, until the spec changes. Each machine costs money."""
AUTOSCALER_LAUNCH = _minutes(5, 10, 20, 30)
"""How long the autoscaler skips the pool, like `--initial-node-group-backoff-duration` of Kubernetes' Cluster
Autoscaler."""
AUTOSCALER_EMPTY_LAUNCH = _minutes(3)
REFUSED_JOIN = _minutes(2, 4, 8, 15)
"""A refused join takes minutes, during which no other step runs."""
WRITE = _minutes(1, 2, 4, 8, 10)
"""A refused write or cordon costs nothing, so it is retried often enough to recover soon."""

# The removals from a pool.
REMOVAL = _minutes(30, 60, 120, 240, 480)
"""Each retry drains the machine again. The pause grows only with rejected deletions."""
REMOVAL_WITHOUT_NODE = _minutes(2, 4, 8, 16, 30)
"""A retry evicts nothing."""
UNMOVABLE_PODS = _minutes(2, 8, 30)
"""The drain did not begin. A new Node may still be getting its devices, or losing a startup taint."""
STARTING_REPLICA = _minutes(2, 4, 8)
"""The drain waits for a replica that is still starting."""
