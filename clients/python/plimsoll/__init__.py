"""Read-your-writes on a Plimsoll cluster. `plimsoll.django`, `.sqlalchemy` and `.celery` connect those frameworks."""

from typing import TYPE_CHECKING

from .middleware import ASGIMiddleware, WSGIMiddleware
from .timestamp import HEADER, Options, Timestamp, current, scope

__all__ = ["HEADER", "ASGIMiddleware", "Connection", "Options", "Timestamp", "WSGIMiddleware", "current", "scope"]

if TYPE_CHECKING:
    from .mysql import Connection
else:

    def __getattr__(name: str) -> object:
        """Imports PyMySQL only for applications that use it."""
        if name != "Connection":
            raise AttributeError(name)
        from .mysql import Connection

        return Connection
