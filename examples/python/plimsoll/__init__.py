"""Read-your-writes for WSGI and ASGI applications: across routers with PyMySQL, or see `plimsoll.postgres`."""

from typing import TYPE_CHECKING

from .middleware import ASGIMiddleware, WSGIMiddleware
from .timestamp import HEADER, Timestamp, current

__all__ = ["HEADER", "ASGIMiddleware", "Connection", "Timestamp", "WSGIMiddleware", "current"]

if TYPE_CHECKING:
    from .mysql import Connection
else:

    def __getattr__(name: str) -> object:
        """Imports PyMySQL only for applications that use it."""
        if name != "Connection":
            raise AttributeError(name)
        from .mysql import Connection

        return Connection
