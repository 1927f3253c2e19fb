"""A minimal DNS client for watching what the nameserver and the resolver return."""

import socket
import struct
from dataclasses import dataclass

from .topology import ZONE, Host

HEADER = struct.Struct("!6H")
# The type, class, TTL and data length of a record.
RECORD = struct.Struct("!HHIH")
TYPE_A, CLASS_IN, RECURSION_DESIRED = 1, 1, 0x0100


@dataclass(frozen=True)
class Answer:
    """The A records of a response."""

    addresses: frozenset[str]
    ttl_secs: int


def query(server: Host, service: str) -> Answer | None:
    """Queries `server` for the addresses of a service. Returns `None` if there are none, or after a timeout of one second."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"{service}.{ZONE}.".split("."))
    request = HEADER.pack(1, RECURSION_DESIRED, 1, 0, 0, 0) + name + struct.pack("!HH", TYPE_A, CLASS_IN)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(1)
        try:
            udp.connect((server.address, 53))
            udp.send(request)
            response = udp.recv(512)
        except OSError:
            return None
    addresses, ttl_secs, offset = set(), 0, len(request)
    for _ in range(HEADER.unpack_from(response)[3]):
        offset = _skip_name(response, offset)
        kind, _, ttl_secs, length = RECORD.unpack_from(response, offset)
        offset += RECORD.size + length
        if kind == TYPE_A:
            addresses.add(socket.inet_ntoa(response[offset - length : offset]))
    return Answer(frozenset(addresses), ttl_secs) if addresses else None


def _skip_name(message: bytes, offset: int) -> int:
    while 0 < message[offset] < 0xC0:
        offset += 1 + message[offset]
    return offset + (2 if message[offset] else 1)
