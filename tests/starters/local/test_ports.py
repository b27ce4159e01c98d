"""Ports of a state directory: the wanted ones when free, the same after a restart."""

import socket
from pathlib import Path

from starters.local.processes import is_listening, load_or_assign_ports
from tests.ports import free_address


def _listening() -> socket.socket:
    server = socket.socket()
    server.bind(("127.0.0.1", 0))
    server.listen()
    return server


def test_taken_port_is_replaced_and_stored(tmp_path: Path) -> None:
    with _listening() as server:
        taken = server.getsockname()[1]
        ports = load_or_assign_ports(tmp_path, {"temporal": taken, "webUi": taken})
    assert taken not in ports.values()
    assert ports["temporal"] != ports["webUi"]
    assert load_or_assign_ports(tmp_path, {"temporal": taken, "webUi": taken}) == ports


def test_free_port_is_used_as_wanted(tmp_path: Path) -> None:
    number = int(free_address().partition(":")[2])
    assert load_or_assign_ports(tmp_path, {"temporal": number}) == {"temporal": number}


def test_is_listening_only_while_the_socket_is_open() -> None:
    with _listening() as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert is_listening(address)
    assert not is_listening(address)
