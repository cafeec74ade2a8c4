"""Django middleware. The database backends are `plimsoll.django.mysql` and `plimsoll.django.postgresql`."""

from collections.abc import Callable
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.conf import settings
from django.http import HttpRequest, HttpResponseBase

from ..middleware import from_environ
from ..timestamp import CURRENT, Options, Timestamp

__all__ = ["Middleware"]


class Middleware:
    """Put it first in MIDDLEWARE. The setting PLIMSOLL has the arguments of `plimsoll.Options`."""

    sync_capable = async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self._get_response = get_response
        self._options = Options(**getattr(settings, "PLIMSOLL", {}))
        if iscoroutinefunction(get_response):
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> Any:
        timestamp = from_environ(request.META, self._options)
        if iscoroutinefunction(self):
            return self._call_async(request, timestamp)
        previous = CURRENT.set(timestamp)
        try:
            return _with_token(self._get_response(request), timestamp)
        finally:
            CURRENT.reset(previous)

    async def _call_async(self, request: HttpRequest, timestamp: Timestamp) -> HttpResponseBase:
        previous = CURRENT.set(timestamp)
        try:
            return _with_token(await self._get_response(request), timestamp)
        finally:
            CURRENT.reset(previous)


def _with_token(response: HttpResponseBase, timestamp: Timestamp) -> HttpResponseBase:
    for name, value in timestamp.response_headers():
        if name == "Set-Cookie":
            # Python's cookie parser drops a cookie with an attribute that it does not know, such as Partitioned.
            cookie, _, rest = value.partition("=")
            response.cookies[cookie] = ""
            response.cookies[cookie].set(cookie, rest.partition(";")[0], rest)
        else:
            response[name] = value
    return response
