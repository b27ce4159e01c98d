"""The script that probes the pod network between Nodes, and the parser of its output."""

import re
import shlex
from collections.abc import Sequence

from wdrip import names
from wdrip.nodes.launcher import render_standalone

PROBE_POD_NETWORK = "probe-pod-network"

_VERDICT = re.compile(r"^wdrip-peer ([\d.]+) (\w*)$", re.MULTILINE)


def probe_pod_network(masters: Sequence[str]) -> str:
    """Return the command with which a worker node probes the masters that have these addresses."""
    shebang, script = render_standalone(PROBE_POD_NETWORK).split("\n", 1)
    return f"{shebang}\nset -- {names.API_PORT} {shlex.join(masters)}\n{script}"


def parse_blocked(output: str) -> tuple[str, ...] | None:
    """Return the addresses that answer only outside the pod network; None if the probe proved nothing."""
    verdicts = dict(_VERDICT.findall(output))
    blocked = tuple(sorted(peer for peer, verdict in verdicts.items() if verdict == "blocked"))
    return blocked if blocked or set(verdicts.values()) == {"reached"} else None
