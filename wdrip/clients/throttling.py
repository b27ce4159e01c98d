"""Calls that the cloud would refuse anyway are not made, and one busy cluster leaves room for the others.

Alibaba Cloud limits the calls to each API per account, region and minute, and refuses everything for the rest
of a minute in which the limit was reached. So after one refusal all clusters of the account wait for the next
minute. They begin in random order, spread over a few seconds, so that none is always the last.

For some minutes after a refusal, each cluster has its share of half the calls that were possible. It gets no
more in the first half of a minute; the rest is for whoever calls.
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
"""How long after a refusal the calls are shared."""

_LEAST_SHARE = 5
"""Enough for a pass. Other programs may have used up the account's calls, and this process made only one."""


@dataclass
class _Api:
    """One API's calls, as far as this process knows."""

    closed: float = 0.0
    """Until when it refuses calls."""
    minute: int = 0
    made: Counter[str] = field(default_factory=Counter)
    """Calls in that minute, by cluster; 0 of those that only wanted to call."""
    limit: int = 0
    """How many calls it took in the last minute in which it refused one."""
    refused: int = -_SHARED_MINUTES
    """That minute."""
    share: float = math.inf
    """Of each cluster, in the first half of this minute; one that calls alone shares with nobody."""

    def begin(self, minute: int) -> None:
        """Count from now on for this minute."""
        if minute > self.minute:
            clusters = len(self.made.keys() - {""})
            self.share = max(_LEAST_SHARE, self.limit // 2 // clusters) if clusters > 1 else math.inf
            self.minute, self.made = minute, Counter()

    def is_used_up(self, cluster: str) -> bool:
        """Whether the cluster has had its share."""
        return self.minute - self.refused <= _SHARED_MINUTES and self.made[cluster] >= self.share


class Throttling:
    """Which APIs refuse the calls of one account in one region, as far as this process knows."""

    def __init__(self) -> None:
        self._apis = defaultdict[str, _Api](_Api)

    def require_open(self, api: str, cluster: str = "") -> None:
        """Count a call. Raise ThrottledError while the API refuses calls, or has to be left to others."""
        found, now = self._apis[api], time.time()
        found.begin(int(now // _MINUTE))
        found.made[cluster] += 0
        if (left := found.closed - now) > 0:
            raise ThrottledError(f"{api} is throttled for all clusters of this account", _spread(left))
        if (left := _MINUTE / 2 - now % _MINUTE) > 0 and found.is_used_up(cluster):
            words = f"{api} is throttled, and other clusters of this account come first"
            raise ThrottledError(words, _spread(left))
        found.made[cluster] += 1

    def close(self, api: str, named: float | None) -> float:
        """Note that the cloud refused a call, and return after how many seconds to call again. named: the
        seconds that the cloud named; more than a minute is not believed."""
        found, now = self._apis[api], time.time()
        seconds = _MINUTE - now % _MINUTE if named is None else min(named, _MINUTE)
        found.closed, found.refused, found.limit = now + seconds, found.minute, found.made.total()
        return _spread(seconds)


def _spread(seconds: float) -> float:
    return seconds + random.uniform(0, _SPREAD_SECONDS)  # noqa: S311 - nothing secret


@lru_cache(maxsize=256)
def throttling(account: str, region: str) -> Throttling:
    """What all clients of this account (access key id) and region share."""
    del account, region
    return Throttling()
