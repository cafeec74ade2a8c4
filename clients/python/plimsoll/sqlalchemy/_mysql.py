"""SQLAlchemy through a router.

SQLAlchemy reads in transactions, and a router sends only read-only ones to a replica. So in a GET request a transaction
begins as read-only. If it writes after all, it begins again on the source.
"""

import functools
from contextlib import suppress
from typing import Any

from sqlalchemy import Connection, Engine, PoolResetState, event
from sqlalchemy.pool import ConnectionPoolEntry

from .._router import Session, error_number, first_value
from .._statements import inspects_server, is_plain_read
from ..timestamp import current
from ._context import Context, Run, info, isolation

_ER_CANT_CHANGE_TX_CHARACTERISTICS = 1568
_ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION = 1792
_SERVER_STATUS_IN_TRANS = 1
_START = "START TRANSACTION READ ONLY"


class _Session(Session):
    # No statement has run since the checkout.
    is_unused = True
    # The open transaction is one that this module made read-only.
    is_read_only = False

    def allow_writes(self) -> None:
        self.is_unused = False
        if self.is_read_only:
            self.is_read_only = False
            self.run("ROLLBACK")


class MySQL:
    def __init__(self, engine: Engine, replicas: bool) -> None:
        self._replicas = replicas
        event.listen(engine, "checkout", _checkout)
        event.listen(engine, "reset", _reset)
        event.listen(engine, "commit", _end)
        event.listen(engine, "rollback", _end)

    def begin_write(self, context: Context) -> None:
        if session := info(context).get(_Session):
            session.allow_writes()
            session.begin_write()

    def execute(self, context: Context, cursor: Any, sql: str, run: Run) -> bool:
        if not (session := info(context).get(_Session)):
            return False
        if not (is_plain_read(sql) or (session.is_read_only and inspects_server(sql))):
            session.allow_writes()
        elif session.is_unused and session.is_router and self._replicas and current()._expects_no_write:
            session.is_read_only = _begin_read_only(session, context)
        session.is_unused = False
        try:
            run(cursor, session.begin(sql) + sql)
        except Exception as error:
            if not (session.is_read_only and error_number(error) == _ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION):
                raise
            # The SELECT calls a function that writes.
            self.begin_write(context)
            run(cursor, sql)
        return True


def _begin_read_only(session: _Session, context: Context) -> bool:
    driver: Any = context.root_connection.connection.driver_connection
    if not hasattr(driver, "get_autocommit") or driver.get_autocommit() or isolation(context) == "SERIALIZABLE":
        return False
    # START would commit what the application has written on the driver's connection. SET fails instead, but is slower.
    may_be_open = getattr(driver, "server_status", _SERVER_STATUS_IN_TRANS) & _SERVER_STATUS_IN_TRANS
    hint = session.begin(_START)
    # It may go on to write what it has read, so it must see every earlier commit.
    current()._strong = True
    try:
        session.run("SET TRANSACTION READ ONLY" if may_be_open else hint + _START)
    except Exception as error:
        if error_number(error) != _ER_CANT_CHANGE_TX_CHARACTERISTICS:
            raise
        return False
    return True


def _checkout(connection: Any, entry: ConnectionPoolEntry, proxy: object) -> None:
    if _Session not in entry.info:
        entry.info[_Session] = _Session(functools.partial(first_value, connection))
    entry.info[_Session].is_unused, entry.info[_Session].is_read_only = True, False


def _end(connection: Connection) -> None:
    if not connection.invalidated and (session := connection.info.get(_Session)):
        session.is_read_only = False


def _reset(connection: Any, entry: ConnectionPoolEntry | None, state: PoolResetState) -> None:
    """The first event after a commit: the connection returns to its pool."""
    if entry and state.asyncio_safe and (session := entry.info.get(_Session)):
        # The write then stays without a token, and the next read is strong.
        with suppress(Exception):
            session.record()
