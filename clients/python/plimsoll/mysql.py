"""A PyMySQL connection that sends the request's token with each read, and records the token of each commit."""

import re
from collections.abc import Callable
from typing import Any

import pymysql
from pymysql.constants import CLIENT, SERVER_STATUS

from ._router import PROBE, Session
from .timestamp import UNKNOWN

# The servers' default list, and the token.
_TRACK = (
    f"{PROBE}, session_track_system_variables = 'autocommit,character_set_client,"
    "character_set_connection,character_set_results,time_zone,plimsoll_timestamp'"
)
_TRACKED_TOKEN = re.compile(rb"\x12plimsoll_timestamp\x1c(.{28})")


class Connection(pymysql.connections.Connection):
    """Takes the arguments of pymysql.connect. It keeps no token, so a pool can pass it between requests."""

    _result: Any
    _affected_rows: int
    server_status: int
    _session: Session | None = None

    def connect(self, sock: Any = None) -> None:
        self.client_flag |= CLIENT.SESSION_TRACK
        self._session = None
        super().connect(sock)
        self._session = Session(self._run, _TRACK)

    def begin(self) -> None:
        self.query("BEGIN")

    def commit(self) -> None:
        self.query("COMMIT")

    def rollback(self) -> None:
        self.query("ROLLBACK")

    def autocommit(self, value: bool) -> None:
        if value and self._session and self._session.writer and not self.get_autocommit():
            self.commit()  # Enabling autocommit commits anyway.
        super().autocommit(value)

    def query(self, sql: str | bytes, unbuffered: bool = False) -> int:
        text = sql.encode(self.encoding, "surrogateescape") if isinstance(sql, str) else sql
        hint, query = self._session.begin(text) if self._session else "", super().query
        return self._record(lambda: query(hint.encode() + text, unbuffered))

    def next_result(self, unbuffered: bool = False) -> int:
        read = super().next_result
        return self._record(lambda: read(unbuffered))

    def _record(self, read_result: Callable[[], int]) -> int:
        if not (session := self._session):
            return read_result()
        try:
            affected_rows = read_result()
        except pymysql.Error:
            # A failed statement may have committed: a CALL, or a COMMIT whose outcome is unknown.
            session.record()
            if self.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS:
                session.begin_write()
            raise
        result = self._result
        if result.has_next:
            return affected_rows
        if tracked := _TRACKED_TOKEN.search(result.message or b""):
            session.begin_write()
            session.record(tracked[1].decode("latin-1"))
        elif not self.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS and (
            result.server_status is not None or self.get_autocommit()
        ):
            session.record(UNKNOWN if result.unbuffered_active else "")
        return affected_rows

    def _run(self, sql: str) -> object:
        """Leaves the result of the application's statement in place."""
        kept = self._result, self._affected_rows
        try:
            super().query(sql)
            return self._result.rows and self._result.rows[0][0]
        finally:
            self._result, self._affected_rows = kept
