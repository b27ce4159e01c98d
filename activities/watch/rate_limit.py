"""Spacing of the changes that one worker reports when many clusters change at once.

Each change passes through five queues of Temporal before its step begins. Reported together, all changes wait
for each other in every queue, and the first step begins only shortly before the last. Reported one after the
other, the last begins at about the same time, and the others sooner.
"""

SPACING_SECONDS = 0.04
"""What a change takes of a worker and a Temporal server on two cores, measured with `benchmarks.fleet`."""

LONGEST_SECONDS = 5.0
"""No change waits longer, however many there are."""


class RateLimiter:
    """One for all watches of a worker."""

    def __init__(self) -> None:
        self._next = float("-inf")

    def reserve(self, now: float) -> float:
        """Seconds that a change waits before it is reported. now: seconds on a monotonic clock."""
        delay = min(max(0.0, self._next - now), LONGEST_SECONDS)
        self._next = now + delay + SPACING_SECONDS
        return delay
