"""A PyMySQL connection that sends the request's token with each statement, and records the token of each commit."""

import re
from collections.abc import Callable
from typing import Any

import pymysql
from pymysql.constants import CLIENT, ER, SERVER_STATUS

from .timestamp import CURRENT, UNKNOWN, Timestamp

# A token from the future holds a connection for this long. After that, a strong read takes its place.
_AFTER = b"/* plimsoll: after=%s max_wait=500ms */ "
_STRONG = b"/* plimsoll: consistency=strong */ "
# The servers' default list, and the token.
_TRACK = (
    "SET SESSION session_track_system_variables = 'autocommit,character_set_client,"
    "character_set_connection,character_set_results,time_zone,plimsoll_timestamp'"
)
_TRACKED_TOKEN = re.compile(rb"\x12plimsoll_timestamp\x1c(.{28})")
_WRITES_NOTHING = re.compile(rb"\s*(SELECT\b[^;]*|BEGIN|START TRANSACTION[\w ,]*|ROLLBACK)(;\s*)?", re.IGNORECASE)
_HAS_HINT = re.compile(rb"plimsoll:", re.IGNORECASE)
# The router refused the token, or no server reached it in time. The statement did not run.
_UNUSABLE_TOKEN = re.compile(r"\(PLM(820|825|832|833)\)$")


class Connection(pymysql.connections.Connection):
    """Takes the arguments of pymysql.connect. It keeps no token, so a pool can pass it between requests."""

    _result: Any
    _affected_rows: int
    server_status: int
    # A statement may have written, and its token is not recorded yet.
    _pending = False

    def connect(self, sock: Any = None) -> None:
        self.client_flag |= CLIENT.SESSION_TRACK
        super().connect(sock)
        super().query(_TRACK)

    def begin(self) -> None:
        self.query("BEGIN")

    def commit(self) -> None:
        self.query("COMMIT")

    def rollback(self) -> None:
        self.query("ROLLBACK")

    def autocommit(self, value: bool) -> None:
        if value and self._pending and not self.get_autocommit():
            self.commit()  # Enabling autocommit commits anyway.
        super().autocommit(value)

    def query(self, sql: str | bytes, unbuffered: bool = False) -> int:
        timestamp = CURRENT.get(None)
        if timestamp is None:
            return super().query(sql, unbuffered)
        text = sql.encode(self.encoding, "surrogateescape") if isinstance(sql, str) else sql
        self._pending |= not _WRITES_NOTHING.fullmatch(text)
        return self._record(timestamp, lambda: self._query_after(timestamp, text, unbuffered))

    def next_result(self, unbuffered: bool = False) -> int:
        timestamp, read = CURRENT.get(None), super().next_result
        return self._record(timestamp, lambda: read(unbuffered)) if timestamp else read(unbuffered)

    def _query_after(self, timestamp: Timestamp, sql: bytes, unbuffered: bool) -> int:
        token = timestamp.newest
        if not token:
            return super().query(sql, unbuffered)
        try:
            return self._query_with(_AFTER % token.encode(), sql, unbuffered)
        except pymysql.Error as error:
            if not (error.args and _UNUSABLE_TOKEN.search(str(error.args[-1]))):
                raise
        # A strong read sees every write that a real token could stand for.
        super().query(_STRONG + b"SELECT 1")
        timestamp.replace(token, self._session_token())
        return self._query_with(_STRONG, sql, unbuffered)

    def _query_with(self, hint: bytes, sql: bytes, unbuffered: bool) -> int:
        if not _HAS_HINT.search(sql):
            return super().query(hint + sql, unbuffered)
        # A statement takes only one hint. A session never reads older data than it has already read.
        super().query(hint + b"SELECT 1")
        return super().query(sql, unbuffered)

    def _record(self, timestamp: Timestamp, read_result: Callable[[], int]) -> int:
        try:
            affected_rows = read_result()
        except pymysql.Error:
            # A failed statement may have committed: a CALL, or a COMMIT whose outcome is unknown.
            if self._pending:
                timestamp.add(self._session_token())
                self._pending = False
            raise
        result = self._result
        if not self._pending or result.has_next:
            return affected_rows
        if tracked := _TRACKED_TOKEN.search(result.message or b""):
            timestamp.add(tracked[1].decode("latin-1"))
        elif (result.server_status or 0) & SERVER_STATUS.SERVER_STATUS_IN_TRANS:
            return affected_rows
        else:
            timestamp.add(UNKNOWN if result.unbuffered_active else self._session_token())
        self._pending = False
        return affected_rows

    def _session_token(self) -> str:
        """Asks the router, and leaves the result of the application's statement in place."""
        kept = self._result, self._affected_rows
        try:
            super().query("SHOW PLIMSOLL TIMESTAMP")
            token = self._result.rows[0][0]
            return token if isinstance(token, str) else str(token, "ascii")
        except pymysql.Error as error:
            # The application must learn of a rollback. Any other error must not make a committed write look failed.
            if error.args[:1] == (ER.LOCK_DEADLOCK,):
                raise
            return UNKNOWN
        finally:
            self._result, self._affected_rows = kept
