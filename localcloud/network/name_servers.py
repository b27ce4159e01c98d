"""The name servers of a VPC: what a resolver without an outside network can answer, and nothing more.

The real ones resolve the whole internet. These answer for names that exist nowhere or that every resolver
knows; for all others they answer SERVFAIL, since whether they exist cannot be determined.
"""

import asyncio
import socket
import struct
from typing import cast

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.rrset

PORT = 53
NAME_SERVERS = ("100.100.2.136", "100.100.2.138")
RESOLV_CONF = "options timeout:2 attempts:3 rotate single-request-reopen\n" + "".join(
    f"nameserver {address}\n" for address in NAME_SERVERS
)
"""The content of /etc/resolv.conf on an ECS machine."""

_HEADER_BYTES = 12
_IDLE_SECONDS = 10.0
"""A connection without a query for this long is closed (RFC 7766 6.2.3: "in the order of a few seconds")."""
_TTL = 86400

_LOCALHOST = dns.name.from_text("localhost.")
_LOOPBACK = dns.name.from_text("1.0.0.127.in-addr.arpa.")
_TRANSFERS = (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
_NOWHERE = tuple(
    dns.name.from_text(zone)
    for zone in (
        # Reserved permanently (RFC 6761, RFC 6762, ICANN's resolution 2024.07.29.06).
        *("invalid.", "test.", "local.", "internal."),
        # Addresses of private networks, which a resolver answers for itself (RFC 6303).
        *("10.in-addr.arpa.", "168.192.in-addr.arpa.", "254.169.in-addr.arpa.", "127.in-addr.arpa."),
        *(f"{number}.172.in-addr.arpa." for number in range(16, 32)),
        *(f"{number}.100.in-addr.arpa." for number in range(64, 128)),
    )
)


def answer(packet: bytes) -> bytes | None:
    """Return the response to a DNS message; None for a fragment, or a message that is itself a response."""
    if len(packet) < _HEADER_BYTES:
        return None
    number, flags = struct.unpack("!HH", packet[:4])
    if flags & dns.flags.QR:
        return None
    try:
        query = dns.message.from_wire(packet)
        response = dns.message.make_response(query, recursion_available=True)
    except (dns.exception.DNSException, ValueError):
        echoed = flags & (0x7800 | dns.flags.RD)  # the operation code and whether recursion was requested
        return struct.pack("!HHHHHH", number, dns.flags.QR | echoed | dns.rcode.FORMERR, 0, 0, 0, 0)
    refusal = _find_error_code(query)
    response.set_rcode(_look_up(query.question[0], response.answer) if refusal is None else refusal)
    return response.to_wire()


def _find_error_code(query: dns.message.Message) -> dns.rcode.Rcode | None:
    """Return the code with which a query is rejected, or None."""
    if query.opcode() != dns.opcode.QUERY:
        return dns.rcode.NOTIMP
    if query.edns > 0:
        return dns.rcode.BADVERS
    if len(query.question) != 1:
        return dns.rcode.FORMERR
    (question,) = query.question
    recursive = bool(query.flags & dns.flags.RD)
    if question.rdclass != dns.rdataclass.IN or question.rdtype in _TRANSFERS or not recursive:
        return dns.rcode.REFUSED
    return None


def _look_up(question: dns.rrset.RRset, found: list[dns.rrset.RRset]) -> dns.rcode.Rcode:
    """Add the known records to `found`, and return the response code."""
    name, known = question.name, _known_records(question.name)
    if known is not None:
        if question.rdtype in known:
            kind, value = known[question.rdtype]
            found.append(dns.rrset.from_text(name, _TTL, "IN", kind, value))
        return dns.rcode.NOERROR
    # A name of one label would be a top-level domain; machines' own names are in no zone.
    if len(name.labels) == 2 or any(name.is_subdomain(zone) for zone in _NOWHERE):
        return dns.rcode.NXDOMAIN
    return dns.rcode.SERVFAIL


def _known_records(name: dns.name.Name) -> dict[dns.rdatatype.RdataType, tuple[str, str]] | None:
    if name.is_subdomain(_LOCALHOST):
        return {dns.rdatatype.A: ("A", "127.0.0.1"), dns.rdatatype.AAAA: ("AAAA", "::1")}
    if name == _LOOPBACK:
        return {dns.rdatatype.PTR: ("PTR", "localhost.")}
    return None


class NameServer:
    """Answers on one address, by UDP and TCP."""

    def __init__(self) -> None:
        self._datagrams: asyncio.DatagramTransport | None = None
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Transport] = set()

    async def serve(self, datagrams: socket.socket, stream: socket.socket) -> None:
        """Serve on sockets that are already bound."""
        loop = asyncio.get_running_loop()
        self._datagrams, _ = await loop.create_datagram_endpoint(_Datagrams, sock=datagrams)
        self._server = await loop.create_server(lambda: _Stream(self._connections), sock=stream)

    def close(self) -> None:
        if self._datagrams is not None:
            self._datagrams.close()
        if self._server is not None:
            self._server.close()
        for connection in tuple(self._connections):
            connection.abort()


class _Datagrams(asyncio.DatagramProtocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Before Python 3.12 asyncio's class of datagram transports does not derive from DatagramTransport.
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        reply = answer(data)
        if reply is not None:
            self._transport.sendto(reply, addr)


class _Stream(asyncio.Protocol):
    """Messages, each preceded by its length; a connection may have several."""

    def __init__(self, connections: set[asyncio.Transport]) -> None:
        self._connections = connections
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._connections.add(self._transport)
        self._idle = self._start_idle_timer()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._idle.cancel()
        self._connections.discard(self._transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        while len(self._received) >= 2 and len(self._received) >= 2 + (length := self._length()):
            packet, self._received = self._received[2 : 2 + length], self._received[2 + length :]
            reply = answer(packet)
            if reply is None:
                self._transport.abort()
                return
            self._transport.write(len(reply).to_bytes(2, "big") + reply)
            self._idle.cancel()
            self._idle = self._start_idle_timer()

    def _length(self) -> int:
        return int.from_bytes(self._received[:2], "big")

    def _start_idle_timer(self) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._transport.abort)
