"""A client that asks to be told of its session's changes: runs each of its further arguments, and prints
what the OK packet says, unreadable bytes left out. Arguments: host, port, user; the password by the
environment."""

import os
import sys

import pymysql
from pymysql.constants import CLIENT, COMMAND

host, port, user = sys.argv[1:4]
connection = pymysql.connect(
    host=host,
    port=int(port),
    user=user,
    password=os.environ["CLIENT_PASSWORD"],
    client_flag=CLIENT.SESSION_TRACK,
    autocommit=None,
)
for statement in sys.argv[4:]:
    connection._execute_command(COMMAND.COM_QUERY, statement)
    packet = connection._read_packet().get_all_data()
    print("".join(chr(byte) if 32 < byte < 127 else " " for byte in packet))
