"""Spacing out the changes that one Temporal worker reports when many clusters change at once.

Each change passes through five queues of Temporal before its step begins. Reported together, all changes wait
for each other in every queue, and the first step begins only shortly before the last. Reported one after the
other, the last begins at about the same time, and the others sooner.
"""

SPACING_SECONDS = 0.04
"""The time that a worker and a Temporal server on two cores need per change, from `benchmarks.fleet`."""

MAX_DELAY_SECONDS = 5.0
"""No change waits longer, however many there are."""


class RateLimiter:
    """Limits how often changes are reported. Shared by all watches of a Temporal worker."""

    def __init__(self) -> None:
        self._next = float("-inf")

    def reserve(self, now: float) -> float:
        """Return the seconds to wait before reporting a change. now: from a monotonic clock."""
        delay = min(max(0.0, self._next - now), MAX_DELAY_SECONDS)
        self._next = now + delay + SPACING_SECONDS
        return delay
