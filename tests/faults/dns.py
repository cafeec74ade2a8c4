"""The hosts' name server."""

import socket
import struct
import time

from sandbox import ADDRESSES, GATEWAY, NAMES, background

RECORDS = {bytes([len(name)]) + name.encode() + b"\4test\0": ADDRESSES[role] for role, name in NAMES.items()}
SERVFAIL, NXDOMAIN, TYPE_A = 2, 3, b"\0\1"
# How the server fails, by the address that asks.
failures = {}


def answer(server, query, peer):
    failure = failures.get(peer[0])
    if failure == "hung":
        return
    if failure == "slow":
        time.sleep(4)
    end = query.index(0, 12) + 1
    address = RECORDS.get(query[12:end].lower())
    code = SERVFAIL if failure == "gone" else 0 if address else NXDOMAIN
    record = b""
    if code == 0 and query[end : end + 2] == TYPE_A:
        record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
    header = query[:2] + struct.pack("!5H", 0x8580 | code, 1, bool(record), 0, 0)
    server.sendto(header + query[12 : end + 4] + record, peer)


def serve():
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((GATEWAY, 53))
        while True:
            background(answer, server, *server.recvfrom(512))
