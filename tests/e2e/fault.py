"""A fault in a cluster that does not lose its quorum, while a client writes continuously."""

import json
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from itertools import count

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.writer import Writer

_log = logging.getLogger("faults")

HARMLESS = {"SetBackends", "RestartServices", "BackUp", "Uncordon", "schedule"}
"""Operations that take nothing from the cluster. `schedule` starts a backup that a fault has made overdue."""

_changes = count(700)


class Fault:
    """What clients and wdrip do while something is wrong with one master."""

    def __init__(self, kept: LiveCluster, writer: Writer) -> None:
        self._kept = kept
        self._writer = writer
        self._since = datetime.now(UTC)
        self._began = time.monotonic()
        self._updates_before = self._updates()

    def steps(self) -> list[str]:
        """The kinds of wdrip's steps since it began, oldest first, whatever came of them."""
        return self._kept.steps(self._since)

    def await_out_of_service(self, seconds: float) -> None:
        """Wait until wdrip takes the master out of the load balancer, which is an update of the stack."""
        self._kept.stack.until(
            lambda: self._updates() > self._updates_before, seconds, "another load balancer"
        )
        self.tell("out of service")

    def _updates(self) -> int:
        return len(self._kept.stack.admin.calls("ros", "UpdateStack"))

    def await_end(self, seconds: float) -> None:
        """Wait until all three masters are fully healthy again."""
        self._kept.await_healthy(3, seconds)
        self.tell("well")

    def tell(self, what: str) -> None:
        """The figures of the documentation; pytest shows them with --log-cli-level=INFO."""
        silence = self._writer.longest_silence()
        words = f"{time.monotonic() - self._began:.0f} s: {what}; no write for {silence:.1f} s"
        _log.info("%s; %s", words, self.steps())


@contextmanager
def tolerated(kept: LiveCluster, *remedies: str) -> Iterator[Fault]:
    """A fault among three masters, from its beginning to its end: no write is lost, and nothing is destroyed.

    remedies: the kinds of steps that it may need, besides the harmless ones.
    """
    masters = {master.instance_id for master in kept.masters()}
    with Writer(kept.kubeconfig) as writer:
        fault = Fault(kept, writer)
        yield fault
        fault.await_end(JOINED_SECONDS)
    assert writer.lost() == []
    assert set(fault.steps()) <= {*HARMLESS, *remedies}
    assert {master.instance_id for master in kept.masters()} == masters


def trigger_pass(kept: LiveCluster, seconds: float) -> None:
    """Trigger passes for that long, by changing a pool repeatedly."""
    end = time.monotonic() + seconds
    for number in _changes:
        kept.stack.until(answered(partial(_change_pool, kept, number)), 60, "a change to be taken")
        kept.stack.until(answered(partial(_is_seen, kept)), 90, "wdrip to look")
        if time.monotonic() > end:
            return


def _change_pool(kept: LiveCluster, number: int) -> bool:
    change = json.dumps({"spec": {"drain": {"timeoutSeconds": number}}})
    return "patched" in kept.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", change)


def _is_seen(kept: LiveCluster) -> bool:
    pool = kept.get("nodepool", POOL)
    return bool(pool["status"].get("observedGeneration") == pool["metadata"]["generation"])
