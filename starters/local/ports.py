"""TCP ports of a local stack, stored so that they stay the same after a restart."""

import hashlib
import json
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

# Below Linux's ephemeral range (32768-60999), so that no outgoing connection takes a stored port.
_FIRST, _COUNT = 10000, 10000


def load_or_assign_ports(state_dir: Path, wanted: Mapping[str, int]) -> dict[str, int]:
    """Return a port for each name: the stored one, else the wanted one if it is free (0: any), else any."""
    path = ports_file(state_dir)
    if path.exists():
        return {name: int(port) for name, port in json.loads(path.read_text(encoding="utf-8")).items()}
    free = _free_ports(state_dir)
    ports = {name: number if number and _is_free(number) else next(free) for name, number in wanted.items()}
    path.write_text(json.dumps(ports, indent=2) + "\n", encoding="utf-8")
    return ports


def ports_file(state_dir: Path) -> Path:
    return state_dir / "ports.json"


def _free_ports(state_dir: Path) -> Iterator[int]:
    """Yield free ports from an offset that depends on the directory: two stacks may start at the same
    time."""
    offset = int(hashlib.sha256(str(state_dir).encode()).hexdigest(), 16)
    return (port for step in range(_COUNT) if _is_free(port := _FIRST + (offset + step) % _COUNT))


def is_listening(address: str) -> bool:
    """True if something accepts TCP connections at `host:port`."""
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout=2):
            return True
    except OSError:
        return False


def _is_free(number: int) -> bool:
    with socket.socket() as candidate:
        candidate.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            candidate.bind(("127.0.0.1", number))
        except OSError:
            return False
        return True
