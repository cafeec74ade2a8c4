"""SQLAlchemy on a PostgreSQL cluster. The engine's pool follows the primary, and each standby has a copy of the pool.

Under READ COMMITTED each statement has its own snapshot, so the reads with which a transaction begins can run elsewhere.
"""

import asyncio
import os
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from sqlalchemy import Dialect, Engine, Pool, PoolResetState, event, exc
from sqlalchemy.pool import ConnectionPoolEntry
from sqlalchemy.util import await_only

from .._agents import Server
from .._sockets import is_closed
from .._statements import reads_transaction_time, suits_standby
from .._topology import Link, Topology, configured, directly
from ..timestamp import CURRENT
from ._context import Context, Run, info, isolation

# The standby whose pool is being used. All pools share the engine's events.
_TARGET: ContextVar[Server | None] = ContextVar("plimsoll_standby", default=None)
# The key of the standby connection that is checked out along with a connection to the primary.
_STANDBY = "plimsoll_standby"
_ISOLATION = "plimsoll_isolation"


def _in_thread(function: Callable[[], Any]) -> Any:
    return await_only(asyncio.to_thread(function))


def topology_of(engine: Engine, *settings: str | None) -> Topology | None:
    options = engine.dialect.create_connect_args(engine.url)[1]
    address = (options.get(name) or "" for name in ("host", "port"))
    hosts, ports = (",".join(map(str, part)) if isinstance(part, list) else str(part) for part in address)
    topology = configured(hosts, ports, _in_thread if engine.dialect.is_async else directly, *settings)
    if topology and engine.driver not in ("psycopg", "psycopg2", "asyncpg"):
        raise ValueError(f"Plimsoll does not support the driver {engine.driver}; use psycopg, psycopg2 or asyncpg")
    return topology


class PostgreSQL:
    def __init__(self, engine: Engine, replicas: bool, topology: Topology) -> None:
        self._engine, self._replicas, self._topology = engine, replicas, topology
        # By process, because a forked one must not use its parent's connections.
        self._pools: dict[tuple[int, Server], Pool] = {}
        event.listen(engine, "do_connect", self._connect)
        event.listen(engine, "checkout", self._checkout)
        event.listen(engine, "reset", self._reset)
        event.listen(engine, "invalidate", lambda connection, entry, error: _release_standby(entry.info))
        event.listen(engine, "engine_disposed", self._dispose)

    def begin_write(self, context: Context) -> None:
        if link := info(context).get(Link):
            self._topology.begin_at_primary(link, "INSERT")

    def execute(self, context: Context, cursor: Any, sql: str, run: Run) -> bool:
        if not (link := info(context).get(Link)):
            return False
        is_free = self._replicas and not link.has_session_state and cursor is context.cursor
        if is_free and _needs_no_snapshot(context) and self._read_at_standby(context, sql, run):
            cursor.close()
            return True
        self._topology.begin_at_primary(link, sql)
        return False

    def _read_at_standby(self, context: Context, sql: str, run: Run) -> bool:
        timestamp = CURRENT.get(None)
        if not (timestamp and (server := self._topology.standby(timestamp)) and suits_standby(sql)):
            return False
        in_transaction = not context.root_connection.connection.autocommit
        if in_transaction and (not timestamp._expects_no_write or reads_transaction_time(sql)):
            return False
        # A transaction may go on to write what it has read, so it must see every earlier commit.
        since = info(context)[Link].in_use_since if in_transaction else None
        try:
            connection = self._standby_at(server, info(context))
            if in_transaction and connection.info[_ISOLATION] != "READ COMMITTED":
                return False
            if not self._topology.is_fresh(connection.info[Link], timestamp, since):
                return False
            cursor = connection.cursor()
            run(cursor, sql)
        except BaseException as error:
            if failed := info(context).pop(_STANDBY, None):
                failed.invalidate()
            if not isinstance(error, Exception):
                raise
            self._topology.standby_failed(server, error)
            return False
        context.cursor = cursor
        return True

    def _standby_at(self, server: Server, primary: dict[Any, Any]) -> Any:
        if _STANDBY in primary and primary[_STANDBY].info[Link].server == server:
            return primary[_STANDBY]
        _release_standby(primary)
        key = os.getpid(), server
        pool = self._pools.get(key) or self._pools.setdefault(key, self._engine.pool.recreate())
        previous = _TARGET.set(server)
        try:
            connection: Any = pool.connect()
        finally:
            _TARGET.reset(previous)
        primary[_STANDBY] = connection
        # Keeps what the application's listeners have set, which may be the isolation level.
        connection.commit()
        self._engine.dialect.set_isolation_level(connection.dbapi_connection, "AUTOCOMMIT")
        if _ISOLATION not in connection.info:
            connection.info[_ISOLATION] = self._engine.dialect.get_isolation_level(connection.dbapi_connection)
        return connection

    def _connect(self, dialect: Dialect, entry: ConnectionPoolEntry, arguments: Any, options: Any) -> Any:
        def open_at(server: Server, role: str = "primary") -> Any:
            timeout = "timeout" if dialect.driver == "asyncpg" else "connect_timeout"
            return dialect.connect(*arguments, **server.options(options, role, timeout))

        standby = _TARGET.get()
        connection, server = (open_at(standby, "standby"), standby) if standby else self._topology.connect(open_at)
        driver = dialect.get_driver_connection(connection)
        entry.info[Link] = self._topology.link(driver, server, "replica" if standby else "source")
        return connection

    def _checkout(self, connection: Any, entry: ConnectionPoolEntry, proxy: object) -> None:
        link, driver = entry.info.get(Link), entry.driver_connection
        if link and (is_closed(driver) if _TARGET.get() else not self._topology.is_current(link, driver)):
            raise exc.DisconnectionError("the server has closed the connection, or is no longer the primary")
        if link:
            link.in_use_since = time.monotonic()

    def _reset(self, connection: Any, entry: ConnectionPoolEntry | None, state: PoolResetState) -> None:
        """The first event after a commit: the connection returns to its pool."""
        if entry and state.asyncio_safe and (link := entry.info.get(Link)):
            link.in_use_since = None
            _release_standby(entry.info)
            self._topology.record(link)

    def _dispose(self, engine: Engine) -> None:
        pools, self._pools = self._pools, {}
        for (process, _), pool in pools.items():
            if process == os.getpid():
                pool.dispose()


def _needs_no_snapshot(context: Context) -> bool:
    """Whether the statement is independent of the transaction on the primary, which has not begun yet."""
    driver: Any = context.root_connection.connection.driver_connection
    begun = driver.is_in_transaction() if hasattr(driver, "is_in_transaction") else driver.info.transaction_status
    streams = context.execution_options.get("stream_results")
    return not begun and not streams and isolation(context) in ("READ COMMITTED", "AUTOCOMMIT")


def _release_standby(primary: dict[Any, Any]) -> None:
    if connection := primary.pop(_STANDBY, None):
        connection.close()
