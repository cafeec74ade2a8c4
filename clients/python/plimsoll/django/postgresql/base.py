"""Django's PostgreSQL backend. It follows the primary, and sends reads outside transactions to a standby."""

from __future__ import annotations

import functools
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakKeyDictionary

from django.db import Error, connections
from django.db.backends.base.base import NO_DB_ALIAS
from django.db.backends.postgresql import base

from ..._agents import Server
from ..._sockets import is_closed
from ..._statements import suits_standby
from ..._topology import Link, Topology, configured, directly
from ...timestamp import CURRENT

# By the driver's connection, which a pool passes between Django's.
_LINKS: WeakKeyDictionary[Any, Link] = WeakKeyDictionary()
_TRANSACTION_IDLE = 0
# Seconds to wait for a standby's pool. Its default of 30 would stall reads that the primary can serve.
_STANDBY_POOL_TIMEOUT = 0.5


class DatabaseWrapper(base.DatabaseWrapper):  # type: ignore[misc]
    def __init__(self, settings_dict: dict[str, Any], alias: str = "default", standby: Server | None = None) -> None:
        super().__init__(settings_dict, alias)
        self._server = standby
        self._standby: DatabaseWrapper | None = None
        self._is_connecting = False
        address = str(settings_dict["HOST"]), str(settings_dict["PORT"] or "")
        self._topology = None if standby else configured(*address, directly, **settings_dict.get("PLIMSOLL", {}))
        if standby:
            self._connection_pools = _standby_pools(standby)
        elif self._topology and (pool := settings_dict["OPTIONS"].get("pool")):
            options = {"connection_class": _following(self._topology), **(pool if isinstance(pool, dict) else {})}
            settings_dict["OPTIONS"] = {**settings_dict["OPTIONS"], "pool": options}

    def get_connection_params(self) -> Any:
        options = super().get_connection_params()
        return self._server.options(options, "standby") if self._server else options

    def get_new_connection(self, conn_params: dict[str, Any]) -> Any:
        connect = super().get_new_connection
        if not self._topology:
            return connect(conn_params)
        if not (pool := getattr(self, "pool", None)):
            connection, server = self._topology.connect(lambda server: connect(server.options(conn_params, "primary")))
            _LINKS[connection] = self._topology.link(connection, server)
            return connection
        while (link := _LINKS.get(connection := connect(conn_params))) and not self._topology.is_current(
            link, connection
        ):
            connection.close()
            pool.putconn(connection)
        if link:
            link.in_use_since = None
        return connection

    def connect(self) -> None:
        """Receivers of `connection_created` set up each connection, also if they look it up by its alias."""
        own = connections[self.alias] if self._server and self.alias in connections else None
        self._is_connecting = True
        try:
            if own:
                connections[self.alias] = self
            super().connect()
            if link := self._link():
                link.in_use_since = time.monotonic()
        finally:
            self._is_connecting = False
            if own:
                connections[self.alias] = own

    def close_if_health_check_failed(self) -> None:
        """Django calls this before it opens a cursor or a transaction."""
        link = self._link()
        if self._topology and link and self._is_free() and not self._topology.is_current(link, self.connection):
            self.connection.close()
            super().close()
        super().close_if_health_check_failed()

    def cursor(self) -> Any:
        if not self._topology or self._is_connecting or self.alias == NO_DB_ALIAS:
            return super().cursor()
        # A request that only reads needs no connection to the primary.
        may_read = (timestamp := CURRENT.get(None)) and timestamp._expects_no_write and self._is_free()
        return self._prepare_cursor(_Cursor(self, None if may_read else self._primary_cursor()))

    @contextmanager
    def temporary_connection(self) -> Iterator[Any]:
        """Its callers use `self.connection`, which `cursor` alone may not open."""
        with super().temporary_connection() as cursor:
            self.ensure_connection()
            yield cursor

    def chunked_cursor(self) -> Any:
        cursor = super().chunked_cursor()
        self._begin_at_primary("SELECT")
        return cursor

    def commit(self) -> None:
        super().commit()
        self._record()

    def rollback(self) -> None:
        super().rollback()
        self._record()

    def close(self) -> None:
        if self._standby:
            self._standby.close()
        super().close()

    def close_pool(self) -> None:
        super().close_pool()
        for server in self._topology.agents.servers if self._topology else ():
            if pool := _standby_pools(server).pop(self.alias, None):
                pool.close()

    def close_if_unusable_or_obsolete(self) -> None:
        if self._standby:
            self._standby.close_if_unusable_or_obsolete()
        super().close_if_unusable_or_obsolete()

    def _link(self) -> Link | None:
        return None if self.connection is None else _LINKS.get(self.connection)

    def _is_idle(self) -> bool:
        return bool(self.autocommit and self.connection.info.transaction_status == _TRANSACTION_IDLE)

    def _is_free(self) -> bool:
        """Whether the next statement depends on nothing in the connection to the primary."""
        if self.in_atomic_block or self.needs_rollback or self._is_connecting or not self.settings_dict["AUTOCOMMIT"]:
            return False
        # A subclass may set each cursor up, as for a tenant's schema.
        if type(self)._cursor is not base.DatabaseWrapper._cursor:
            return False
        link = self._link()
        return self.connection is None or bool(link and not link.has_session_state and self._is_idle())

    def _primary_cursor(self) -> Any:
        return super().cursor().cursor

    def _begin_at_primary(self, sql: object) -> None:
        if self._topology and (link := self._link()):
            self._topology.begin_at_primary(link, sql)

    def _record(self) -> None:
        if self._topology and (link := self._link()):
            self._topology.record(link)

    def _read_at_standby(self, sql: object, *parameters: Any) -> Any:
        """A cursor with the result, or None if the primary must run the statement."""
        topology, timestamp = self._topology, CURRENT.get(None)
        if not (topology and timestamp and self._is_free()):
            return None
        server = topology.standby(timestamp, self._standby._server if self._standby else None)
        if not (server and suits_standby(sql)):
            return None
        try:
            standby = self._standby_at(server)
            cursor = standby.cursor().cursor
            if standby.connection not in _LINKS:
                _LINKS[standby.connection] = topology.link(standby.connection, server, "replica")
            if topology.is_fresh(_LINKS[standby.connection], timestamp):
                cursor.execute(sql, *parameters)
                return cursor
        except (Error, self.Database.Error) as error:
            topology.standby_failed(server, error)
        return None

    def _standby_at(self, server: Server) -> DatabaseWrapper:
        if old := self._standby:
            if old._server == server and old.connection is not None and not is_closed(old.connection):
                return old
            old.close()
        options = dict(self.settings_dict["OPTIONS"])
        if pool := options.get("pool"):
            options["pool"] = {**pool, "connection_class": self.Database.Connection, "timeout": _STANDBY_POOL_TIMEOUT}
        self._standby = type(self)({**self.settings_dict, "OPTIONS": options}, self.alias, server)
        # This wrapper has checked the thread already.
        self._standby.inc_thread_sharing()
        return self._standby


class _Cursor:
    """Chooses the server when it has the statement."""

    def __init__(self, database: DatabaseWrapper, primary: Any) -> None:
        self._database, self._primary, self._used = database, primary, primary
        self._is_closed = False

    def __getattr__(self, name: str) -> Any:
        if name in ("executemany", "callproc", "copy", "copy_expert", "copy_from", "stream"):
            return getattr(self._at_primary("INSERT"), name)
        return getattr(self._at_primary("SELECT") if self._used is None else self._used, name)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.__getattr__("__iter__")())

    def execute(self, sql: Any, *parameters: Any) -> Any:
        if not self._is_closed and (cursor := self._database._read_at_standby(sql, *parameters)) is not None:
            self._used = cursor
            return cursor
        return self._at_primary(sql).execute(sql, *parameters)

    def close(self) -> None:
        self._is_closed = True
        for cursor in {self._primary, self._used} - {None}:
            cursor.close()
        if self._database.connection is not None and self._database._is_idle():
            self._database._record()

    def _at_primary(self, sql: Any) -> Any:
        if self._primary is None:
            self._primary = self._database._primary_cursor()
            if self._is_closed:
                # The driver then refuses it as it would any closed cursor.
                self._primary.close()
        self._database._begin_at_primary(sql.as_string(self._primary) if hasattr(sql, "as_string") else sql)
        self._used = self._primary
        return self._primary


@functools.cache
def _standby_pools(server: Server) -> dict[str, Any]:
    """Django keeps its pools by alias, which the standbys share with the primary."""
    return {}


@functools.cache
def _following(topology: Topology) -> type:
    """A connection class with which Django's pool connects to the current primary."""

    class Connection(base.Database.Connection):  # type: ignore[misc]
        @classmethod
        def connect(cls, conninfo: str = "", **options: Any) -> Any:
            connect = super().connect
            connection, server = topology.connect(
                lambda server: connect(conninfo, **server.options(options, "primary"))
            )
            _LINKS[connection] = topology.link(connection, server)
            return connection

    return Connection
