"""Client-side throttling: skips calls that the cloud would reject, and shares the rest among clusters.

Alibaba Cloud limits the calls to each API per account, region and minute. Once the limit is reached, it
rejects all calls for the rest of the minute. So after one rejection, all clusters of the account wait for the
next minute. They then start in random order over a few seconds, so that none is always the last.

For some minutes after a rejection, half of the limit is divided among the clusters. In the first half of a
minute a cluster gets only its share. After that, calls are first come, first served.
"""

import math
import random
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from functools import lru_cache

from wdrip.clients.errors import ThrottledError

_MINUTE = 60.0
_SPREAD_SECONDS = 5.0

_SHARED_MINUTES = 5
"""How long the shares apply after a rejection."""

_MIN_SHARE = 5
"""Enough for a reconcile pass. The observed limit may be just 1 if others used up the account's calls."""


@dataclass
class _ApiUsage:
    """One API's calls, as far as this process knows."""

    blocked_until: float = 0.0
    minute: int = 0
    calls: Counter[str] = field(default_factory=Counter)
    """Calls in that minute by cluster; 0 for a cluster whose calls were all postponed."""
    limit: int = 0
    """Calls that the API accepted in `throttled_minute`, the last minute in which it rejected one."""
    throttled_minute: int = -_SHARED_MINUTES
    share: float = math.inf
    """Calls that each cluster may make in the first half of this minute. Unlimited for a single cluster."""

    def start_minute(self, minute: int) -> None:
        """In a new minute, reset the counts and split half the limit among the clusters that called."""
        if minute > self.minute:
            # Calls from outside a workflow are counted under the empty name.
            clusters = len(self.calls.keys() - {""})
            self.share = max(_MIN_SHARE, self.limit // 2 // clusters) if clusters > 1 else math.inf
            self.minute, self.calls = minute, Counter()

    def is_used_up(self, cluster: str) -> bool:
        """True if the API was throttled recently, and the cluster has used its share of this minute."""
        recently_throttled = self.minute - self.throttled_minute <= _SHARED_MINUTES
        return recently_throttled and self.calls[cluster] >= self.share


class Throttling:
    """The throttling state of one account's APIs in one region, as far as this process knows it."""

    def __init__(self) -> None:
        self._apis = defaultdict[str, _ApiUsage](_ApiUsage)

    def admit(self, api: str, cluster: str = "") -> None:
        """Count a call. Raise ThrottledError if the API is throttled or the cluster has used up its share."""
        usage, now = self._apis[api], time.time()
        usage.start_minute(int(now // _MINUTE))
        usage.calls[cluster] += 0  # The cluster gets a share even if this call is postponed.
        if (blocked_for := usage.blocked_until - now) > 0:
            raise ThrottledError(
                f"{api} is throttled for all clusters of this account", _add_jitter(blocked_for)
            )
        # Shares apply only in the first half of a minute. After that, calls are first come, first served.
        first_half_left = _MINUTE / 2 - now % _MINUTE
        if first_half_left > 0 and usage.is_used_up(cluster):
            message = f"{api} is throttled, and other clusters of this account are ahead in the queue"
            raise ThrottledError(message, _add_jitter(first_half_left))
        usage.calls[cluster] += 1

    def record_throttled(self, api: str, requested_delay: float | None) -> float:
        """Record that the cloud rejected a call, and return the seconds to wait, about a minute at most."""
        usage, now = self._apis[api], time.time()
        # Unless the cloud names a delay, wait for the next minute, in which its limit is reset.
        seconds = _MINUTE - now % _MINUTE if requested_delay is None else min(requested_delay, _MINUTE)
        usage.blocked_until = now + seconds
        usage.throttled_minute = usage.minute
        # The calls of this minute are the best estimate of the limit, which the clusters then share.
        usage.limit = usage.calls.total()
        return _add_jitter(seconds)


def _add_jitter(seconds: float) -> float:
    return seconds + random.uniform(0, _SPREAD_SECONDS)  # noqa: S311 - nothing secret


@lru_cache(maxsize=256)
def throttling(account: str, region: str) -> Throttling:
    """Return the state that all clients of this account (`Provider.account`) and region share."""
    del account, region  # They are only the key of the cache.
    return Throttling()
