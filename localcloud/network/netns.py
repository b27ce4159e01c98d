"""Entering network namespaces from this process and asking `ip` to change them."""

import asyncio
import ctypes
import os
import signal
import socket
import threading
from collections.abc import Sequence
from pathlib import Path

NAMESPACES = Path("/run/netns")
"""Where `ip netns` keeps named namespaces."""

_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


class CommandFailedError(Exception):
    """A command on the host failed. The message has its error."""


def socket_in(namespace: str, address: str, port: int, kind: socket.SocketKind) -> socket.socket:
    """A socket bound inside a named namespace; it stays there, whichever thread uses it. Raises OSError."""
    opened: list[socket.socket | OSError] = []

    def open_in_namespace() -> None:
        # A namespace is a property of the thread: this thread ends afterwards, so nothing has to be undone.
        try:
            _enter(namespace)
            opened.append(_bind(address, port, kind))
        except OSError as error:
            opened.append(error)

    thread = threading.Thread(target=open_in_namespace, name=f"socket in {namespace}")
    thread.start()
    thread.join()
    if isinstance(opened[0], OSError):
        raise opened[0]
    return opened[0]


def exists(namespace: str) -> bool:
    return (NAMESPACES / namespace).exists()


async def ip(*arguments: str, namespace: str = "") -> None:
    """Run `ip`, inside a named namespace when given. Raises CommandFailedError."""
    await run(("ip", *(("-n", namespace) if namespace else ()), *arguments))


async def ip_batch(namespace: str, lines: Sequence[str]) -> None:
    """Run several `ip` commands in a namespace with one process. Raises CommandFailedError."""
    await run(("ip", "-n", namespace, "-batch", "-"), "\n".join(lines) + "\n")


async def run(command: Sequence[str], text: str = "", seconds: float | None = None) -> str:
    """Run a command and return its output. Kill it with its children after `seconds`. Raises
    CommandFailedError."""
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=seconds is not None,
    )
    try:
        output, errors = await asyncio.wait_for(process.communicate(text.encode()), seconds)
    except TimeoutError:
        os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        raise CommandFailedError(f"{' '.join(command)}: timed out after {seconds:.0f} s") from None
    if process.returncode != 0:
        message = errors.decode(errors="replace").strip() or f"exit code {process.returncode}"
        raise CommandFailedError(f"{' '.join(command)}: {message}")
    return output.decode(errors="replace")


def _enter(namespace: str) -> None:
    descriptor = os.open(NAMESPACES / namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if _libc.setns(descriptor, _CLONE_NEWNET) != 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), namespace)
    finally:
        os.close(descriptor)


def _bind(address: str, port: int, kind: socket.SocketKind) -> socket.socket:
    bound = socket.socket(socket.AF_INET, kind)
    try:
        if kind == socket.SOCK_STREAM:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((address, port))
    except OSError:
        bound.close()
        raise
    return bound
