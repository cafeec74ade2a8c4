"""Django's MySQL backend, with tokens."""

import functools
from collections.abc import Iterator
from typing import Any

from django.db.backends.mysql import base

from ..._router import Session, first_value


class DatabaseWrapper(base.DatabaseWrapper):  # type: ignore[misc]
    _session: Session | None = None

    def get_new_connection(self, conn_params: dict[str, Any]) -> Any:
        connection = super().get_new_connection(conn_params)
        self._session = Session(functools.partial(first_value, connection))
        return connection

    def create_cursor(self, name: str | None = None) -> Any:
        cursor = super().create_cursor(name)
        return _Cursor(cursor, self, self._session) if self._session else cursor

    def commit(self) -> None:
        super().commit()
        self._record()

    def rollback(self) -> None:
        super().rollback()
        self._record()

    def _record(self) -> None:
        if self._session and self.connection is not None:
            with self.wrap_database_errors:
                self._session.record()


class _Cursor:
    def __init__(self, cursor: Any, database: DatabaseWrapper, session: Session) -> None:
        self._cursor, self._database, self._session = cursor, database, session
        self._hint = ""
        self._wrote = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cursor, name)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._cursor)

    @property
    def _executed(self) -> Any:
        """Django's query log shows the application's own statement."""
        return self._cursor._executed and self._cursor._executed[len(self._hint) :]

    def execute(self, sql: Any, parameters: Any = None) -> Any:
        self._hint = self._session.begin(sql)
        self._wrote = self._session.writer is not None
        return self._cursor.execute((self._hint if isinstance(sql, str) else self._hint.encode()) + sql, parameters)

    def executemany(self, *arguments: Any) -> Any:
        return self._for_write().executemany(*arguments)

    def callproc(self, *arguments: Any) -> Any:
        return self._for_write().callproc(*arguments)

    def close(self) -> None:
        """Asking for the token any earlier would discard results that are not read yet."""
        self._cursor.close()
        if self._wrote and self._database.autocommit:
            self._database._record()

    def _for_write(self) -> Any:
        self._session.begin_write()
        self._hint, self._wrote = "", True
        return self._cursor
