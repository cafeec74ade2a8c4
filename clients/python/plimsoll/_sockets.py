"""The sockets of psycopg, psycopg2 and asyncpg connections."""

import os
import selectors
import socket
from contextlib import suppress
from typing import Any


def is_closed(connection: Any) -> bool:
    """For an idle connection. A server that ends one sends an error first."""
    if hasattr(connection, "is_closed"):
        return bool(connection.is_closed())
    if connection.closed:
        return True
    with selectors.DefaultSelector() as selector:
        selector.register(connection.fileno(), selectors.EVENT_READ)
        return bool(selector.select(0))


class Socket:
    """Lets another thread fail a connection's running statement."""

    def __init__(self, connection: Any) -> None:
        own = connection if hasattr(connection, "fileno") else connection._transport.get_extra_info("socket")
        self._descriptor = own.fileno()
        self._identity = _identity(self._descriptor)

    def abort(self) -> None:
        # The descriptor may have been closed and reused, also while this runs.
        if self._identity and _identity(self._descriptor) == self._identity:
            with suppress(OSError), socket.socket(fileno=os.dup(self._descriptor)) as copy:
                if _identity(copy.fileno()) == self._identity:
                    copy.shutdown(socket.SHUT_RDWR)


def _identity(descriptor: int) -> tuple[int, int] | None:
    try:
        status = os.fstat(descriptor)
    except OSError:
        return None
    return (status.st_dev, status.st_ino) if status.st_ino else None
