"""Sends and records tokens on one MySQL or MariaDB connection, with any driver."""

from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

from ._statements import may_write, takes_hint
from ._tokens import order
from .timestamp import CURRENT, UNKNOWN, Timestamp

# A router answers this itself. A server refuses it.
PROBE = "SET plimsoll_timestamp = ''"
_ER_UNKNOWN_SYSTEM_VARIABLE = 1193
_ER_LOCK_DEADLOCK = 1213


def first_value(connection: Any, sql: str) -> object:
    """Runs a statement on a DB-API connection."""
    with closing(connection.cursor()) as cursor:
        cursor.execute(sql)
        row = cursor.fetchone() if cursor.description else [None]
    return next(iter(row.values() if isinstance(row, Mapping) else row))


def error_number(error: Exception) -> object:
    return error.args[0] if error.args else None


class Session:
    """Sets no token on the connection, so a pool can pass that between requests."""

    def __init__(self, run: Callable[[str], object], probe: str = PROBE) -> None:
        self.run = run
        # The request whose write has no token yet.
        self.writer: Timestamp | None = None
        self.is_router = True
        try:
            run(probe)
        except Exception as error:
            if error_number(error) != _ER_UNKNOWN_SYSTEM_VARIABLE:
                raise
            self.is_router = False

    def begin(self, sql: object) -> str:
        """Call this before a statement. Returns the comment to put before it."""
        hint = self._hint() if self.is_router and takes_hint(sql) else ""
        if may_write(sql):
            self.begin_write()
        return hint

    def begin_write(self) -> None:
        if timestamp := CURRENT.get(None):
            self.writer = timestamp
            timestamp._begin_write(self)

    def record(self, token: str = "") -> None:
        """Call this when a transaction may have ended, with the token from the OK packet if there is one."""
        timestamp, self.writer = self.writer, None
        if timestamp is None:
            return
        if not token:
            token = self._show("TIMESTAMP")
            if order(token) < order(timestamp._entry(token)):
                token = self._show("GLOBAL TIMESTAMP")
        timestamp._end_write(self, token)

    def _hint(self) -> str:
        timestamp = CURRENT.get(None)
        if timestamp and timestamp.newest == UNKNOWN and not timestamp._is_strong:
            timestamp.replace(UNKNOWN, self._show("GLOBAL TIMESTAMP"))
            timestamp._strong |= timestamp.newest == UNKNOWN
        token = timestamp.token if timestamp else "none"
        return f"/* plimsoll: request_token={token} */ " if token else ""

    def _show(self, what: str) -> str:
        try:
            token = self.run(f"SHOW PLIMSOLL {what}") if self.is_router else UNKNOWN
        except Exception as error:
            # The application must learn of a rollback. Any other error must not make a committed write look failed.
            if error_number(error) == _ER_LOCK_DEADLOCK:
                raise
            return UNKNOWN
        return token.decode() if isinstance(token, bytes) else str(token or "")
