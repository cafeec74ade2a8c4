"""Connects a SQLAlchemy 2 engine, synchronous or asynchronous, through its events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakSet

from sqlalchemy import Engine, event
from sqlalchemy.engine.default import DefaultExecutionContext

from ._mysql import MySQL
from ._postgresql import PostgreSQL, topology_of

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncEngine

__all__ = ["install"]

E = TypeVar("E", bound="Engine | AsyncEngine")
_INSTALLED: WeakSet[object] = WeakSet()


def install(
    engine: E,
    *,
    replicas: bool = True,
    servers: str | None = None,
    read_token: str | None = None,
    ca: str | None = None,
) -> E:
    """Returns the engine. With `replicas=False` every transaction runs on the source.

    The other arguments are for PostgreSQL, and default to PLIMSOLL_POSTGRES, PLIMSOLL_READ_TOKEN and PLIMSOLL_CA.
    """
    core = getattr(engine, "sync_engine", engine)
    if not isinstance(core, Engine):
        raise TypeError(f"install takes the result of create_engine or create_async_engine, not {type(engine)}")
    if core.dialect in _INSTALLED:
        return engine
    if core.dialect.name in ("mysql", "mariadb"):
        _listen(core, MySQL(core, replicas))
    elif core.dialect.name == "postgresql" and (topology := topology_of(core, servers, read_token, ca)):
        _listen(core, PostgreSQL(core, replicas, topology))
    _INSTALLED.add(core.dialect)
    return engine


def _listen(engine: Engine, adapter: MySQL | PostgreSQL) -> None:
    """A listener returns whether it has run the statement."""

    @event.listens_for(engine, "do_execute")
    def execute(cursor: Any, sql: str, parameters: Any, context: DefaultExecutionContext) -> bool:
        if context is None:
            return False
        return adapter.execute(
            context, cursor, sql, lambda at, text: engine.dialect.do_execute(at, text, parameters, context)
        )

    @event.listens_for(engine, "do_execute_no_params")
    def execute_no_params(cursor: Any, sql: str, context: DefaultExecutionContext) -> bool:
        return adapter.execute(
            context, cursor, sql, lambda at, text: engine.dialect.do_execute_no_params(at, text, context)
        )

    @event.listens_for(engine, "do_executemany")
    def executemany(cursor: Any, sql: str, parameters: Any, context: DefaultExecutionContext) -> None:
        adapter.begin_write(context)
