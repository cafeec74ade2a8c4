"""Read-your-writes across Plimsoll routers, for WSGI and ASGI applications that use PyMySQL."""

from .middleware import ASGIMiddleware, WSGIMiddleware
from .mysql import Connection
from .timestamp import HEADER, Timestamp, current

__all__ = ["HEADER", "ASGIMiddleware", "Connection", "Timestamp", "WSGIMiddleware", "current"]
