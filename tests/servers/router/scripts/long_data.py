"""Sends a parameter in parts, between which its connection at the source ends; prints the number of each
error. Arguments: host, user, port, and the port of the source; the password by the environment."""

import io
import os
import sys
import time

import mysql.connector

host, user, port, source = sys.argv[1:5]
LOGIN = {"host": host, "user": user, "password": os.environ["CLIENT_PASSWORD"], "use_pure": True}
direct = mysql.connector.connect(**LOGIN, port=int(source), autocommit=True)


def rows(query, *values):
    cursor = direct.cursor()
    cursor.execute(query, values)
    return cursor.fetchall() if cursor.with_rows else []


def parts_received():
    return rows("SHOW GLOBAL STATUS LIKE 'Com_stmt_send_long_data'")


def sessions():
    return set(rows("SELECT id FROM information_schema.processlist WHERE user = %s AND id <> CONNECTION_ID()", user))


def wait_until(what, holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline, what
        time.sleep(0.01)


def end_sessions(received_before):
    # A part gets no reply, so the router may not even have connected to the source yet.
    wait_until("a part reaches the source", lambda: parts_received() != received_before)
    ended = sessions()
    for (session,) in ended:
        rows(f"KILL {session}")
    wait_until("the sessions end", lambda: not ended & sessions())


class Parts(io.BytesIO):
    """100 000 bytes; the sessions end in the middle."""

    def __init__(self, ends):
        super().__init__(b"x" * 100_000)
        self.ends = ends
        self.received_before = parts_received()

    def read(self, size=-1):
        if self.ends and self.tell() > 50_000:
            self.ends = False
            end_sessions(self.received_before)
        return super().read(size)


connection = mysql.connector.connect(**LOGIN, port=int(port), autocommit=True)
insert = connection.cmd_stmt_prepare(b"INSERT INTO d.t VALUES (?, ?)")["statement_id"]
for number, transaction, ends in [(1, False, True), (2, True, True), (3, False, False)]:
    if transaction:
        connection.cmd_query("BEGIN")
        connection.cmd_query("INSERT INTO d.t VALUES (9, NULL)")
    try:
        connection.cmd_stmt_execute(insert, (number, Parts(ends)), (None, None))
    except mysql.connector.Error as error:
        print(error.errno)
