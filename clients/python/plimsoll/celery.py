"""Passes the request's token to Celery tasks: `Celery(task_cls="plimsoll.celery:Task")`."""

from typing import Any

import celery

from .timestamp import current, scope

_HEADER = "plimsoll_timestamp"


class Task(celery.Task):  # type: ignore[misc]
    """Runs in a scope with the token of the request or task that sent it."""

    def apply_async(self, *arguments: Any, **options: Any) -> Any:
        options["headers"] = {**(options.get("headers") or {}), _HEADER: current().token}
        return super().apply_async(*arguments, **options)

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        with scope((self.request.headers or {}).get(_HEADER)):
            return super().__call__(*arguments, **keywords)
