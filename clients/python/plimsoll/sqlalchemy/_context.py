"""What both adapters need of a statement's context."""

from collections.abc import Callable
from typing import Any

from sqlalchemy.engine.default import DefaultExecutionContext as Context

__all__ = ["Context", "Run", "info", "isolation"]

# Runs a text on a cursor, with the statement's parameters.
Run = Callable[[Any, str], None]


def info(context: Context) -> dict[Any, Any]:
    """The pool's dictionary for the connection. Empty while the dialect inspects its first one."""
    try:
        return context.root_connection.info
    except NotImplementedError:
        return {}


def isolation(context: Context) -> str:
    connection = context.root_connection
    level = connection.get_execution_options().get("isolation_level") or connection.default_isolation_level
    return str(level).upper().replace("_", " ")
