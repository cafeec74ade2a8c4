"""Reads the token from each request, and adds the newest one to the response."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, MutableMapping
from contextvars import copy_context
from typing import TYPE_CHECKING, Any

from .timestamp import CURRENT, Options, Timestamp

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

_ERROR_PAGE = b"Internal Server Error"


def from_environ(environ: WSGIEnvironment, options: Options | None) -> Timestamp:
    return Timestamp(
        environ.get("HTTP_PLIMSOLL_TIMESTAMP", ""),
        environ.get("HTTP_COOKIE", ""),
        method=environ.get("REQUEST_METHOD", "GET"),
        strong=environ.get("HTTP_PLIMSOLL_CONSISTENCY") == "strong",
        options=options,
    )


class WSGIMiddleware:
    """app.wsgi_app = WSGIMiddleware(app.wsgi_app)"""

    def __init__(self, app: WSGIApplication, options: Options | None = None) -> None:
        self.app, self._options = app, options

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterator[bytes]:
        timestamp = from_environ(environ, self._options)
        head = _DeferredHead(start_response, timestamp)
        # A streamed body runs after the application has returned, and needs the same context.
        context = copy_context()
        context.run(CURRENT.set, timestamp)
        body: Iterable[bytes] = ()
        try:
            body = context.run(self.app, environ, head.start_response)
            chunks = context.run(iter, body)
            while (chunk := context.run(lambda: next(chunks, None))) is not None:
                head.send()
                yield chunk
            head.send()
        except Exception:
            if timestamp.changed and not head.sent:
                # The server's own error page would lack the token of what was committed.
                length = ("Content-Length", str(len(_ERROR_PAGE)))
                start_response("500 Internal Server Error", [length, *timestamp.response_headers()])
                yield _ERROR_PAGE
            raise
        finally:
            if hasattr(body, "close"):
                context.run(body.close)


class _DeferredHead:
    """Holds the headers back until the first chunk of the body, because a generator may write before it yields."""

    def __init__(self, start_response: StartResponse, timestamp: Timestamp) -> None:
        self._start_response, self._timestamp = start_response, timestamp
        self._write: Callable[[bytes], object] | None = None

    @property
    def sent(self) -> bool:
        return self._write is not None

    def start_response(self, status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Any:
        if self.sent:
            return self._start_response(status, headers, exc_info)
        self._status, self._headers = status, headers
        return lambda data: self.send()(data)

    def send(self) -> Callable[[bytes], object]:
        if self._write is None:
            self._write = self._start_response(self._status, [*self._headers, *self._timestamp.response_headers()])
        return self._write


class ASGIMiddleware:
    """app = ASGIMiddleware(app)"""

    def __init__(
        self, app: Callable[[Message, Receive, Send], Awaitable[None]], options: Options | None = None
    ) -> None:
        self.app, self._options = app, options

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            # A WebSocket outlives the token of its handshake. Without a timestamp, its reads are strong.
            return await self.app(scope, receive, send)

        def header(wanted: bytes) -> str:
            return b",".join(value for name, value in scope["headers"] if name.lower() == wanted).decode("latin-1")

        timestamp = Timestamp(
            header(b"plimsoll-timestamp"),
            header(b"cookie"),
            method=scope.get("method", "GET"),
            strong=header(b"plimsoll-consistency") == "strong",
            options=self._options,
        )
        started = False

        async def send_with_token(message: Message) -> None:
            nonlocal started
            if message["type"] == "http.response.start":
                started = True
                added = [(name.lower().encode(), value.encode()) for name, value in timestamp.response_headers()]
                message = {**message, "headers": [*message.get("headers", ()), *added]}
            await send(message)

        previous = CURRENT.set(timestamp)
        try:
            await self.app(scope, receive, send_with_token)
        except Exception:
            if timestamp.changed and not started:
                # The server's own error page would lack the token of what was committed.
                await send_with_token({"type": "http.response.start", "status": 500})
                await send({"type": "http.response.body", "body": _ERROR_PAGE})
            raise
        finally:
            CURRENT.reset(previous)
