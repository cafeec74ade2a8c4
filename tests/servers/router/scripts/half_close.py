"""Sends statements without waiting, closes its sending side unless --stay comes first, and prints the results."""

import os
import socket
import struct
import sys

import pymysql

host, user, port, *statements = sys.argv[1:]
stays = statements[0] == "--stay"
statements = statements[stays:]
password = os.environ["CLIENT_PASSWORD"]
conn = pymysql.connect(
    host=host, port=int(port), user=user, password=password, autocommit=True, ssl_disabled=True
)
for statement in statements:
    packet = b"\x03" + statement.encode()
    conn._sock.sendall(struct.pack("<I", len(packet)) + packet)
if not stays:
    conn._sock.shutdown(socket.SHUT_WR)
for _ in statements:
    conn._next_seq_id = 1
    conn._read_query_result()
    print(conn._result.rows)
