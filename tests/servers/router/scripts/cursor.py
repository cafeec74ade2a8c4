"""Opens a server-side cursor in a read-only transaction, and fetches from it before and after COMMIT."""

import os
import struct
import sys

import pymysql

PREPARE, EXECUTE, FETCH = 0x16, 0x17, 0x1C

host, port, user = sys.argv[1:]
conn = pymysql.connect(host=host, port=int(port), user=user, password=os.environ["CLIENT_PASSWORD"], autocommit=True)


def packets(command, payload):
    """The answer up to its first EOF packet."""
    conn._execute_command(command, payload)
    answer = []
    while not (packet := conn._read_packet()).is_eof_packet():
        answer.append(packet.get_all_data())
    return answer


def fetch(rows):
    return [struct.unpack("<i", row[2:])[0] for row in packets(FETCH, statement + struct.pack("<I", rows))]


conn.query("START TRANSACTION READ ONLY")
statement = packets(PREPARE, "SELECT id FROM r.t ORDER BY id")[0][1:5]
packets(EXECUTE, statement + struct.pack("<BI", 1, 1))
first = fetch(1)
cursor = conn.cursor()
cursor.execute("SHOW PLIMSOLL STATUS")
server = dict(cursor.fetchall())["last_statement_at"]
conn.commit()
print(server, first, fetch(9))
