"""Ends a watch after some events."""

from collections.abc import Callable


class WatchEndedError(Exception):
    """Ends a watch in a test."""


def stop_after(count: int) -> Callable[[float], None]:
    left = count

    def wait(_: float) -> None:
        nonlocal left
        if left == 0:
            raise WatchEndedError
        left -= 1

    return wait
