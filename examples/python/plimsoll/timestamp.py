"""The tokens of one HTTP request. schemas/token.md has their format."""

import base64
import re
import threading
from contextvars import ContextVar

HEADER = "Plimsoll-Timestamp"
COOKIE = "plimsoll_timestamp"
# Stands for a malformed or missing token. It sorts last and routers refuse it, so the next read is a strong one.
UNKNOWN = "a" + "_" * 27

_TOKEN = re.compile(r"a[A-Za-z0-9_-]{27}")


def _order(token: str) -> bytes:
    return base64.urlsafe_b64decode(token[1:] + "=")[8:16]


class Timestamp:
    """Tracks the newest token that a request has received or created. Its threads and tasks may share it."""

    def __init__(self, header: str = "", cookies: str = "") -> None:
        self._lock = threading.Lock()
        self._tokens: set[str] = set()
        self._newest = ""
        pairs = (cookie.partition("=") for cookie in re.split("[;,]", cookies))
        self.add(",".join([header, *(value for name, _, value in pairs if name.strip() == COOKIE)]))
        self._received = self._newest

    @property
    def newest(self) -> str:
        """Empty, or 28 characters that are safe in SQL comments and headers."""
        return self._newest

    @property
    def changed(self) -> bool:
        """Whether the client needs a new token."""
        return self._newest != self._received

    def add(self, header: str | None) -> None:
        """Takes untrusted, comma-separated tokens, such as the header in another service's response."""
        texts = (text.strip() for text in (header or "").split(","))
        token = max((text if _TOKEN.fullmatch(text) else UNKNOWN for text in texts if text), key=_order, default="")
        if token:
            with self._lock:
                self._tokens.add(token)
                self._newest = max(self._newest or token, token, key=_order)

    def replace(self, unusable: str, fresh: str) -> None:
        """Replaces a token with that of a strong read."""
        self.add(fresh)
        if unusable != fresh:
            with self._lock:
                self._tokens.discard(unusable)
                self._newest = max(self._tokens, key=_order, default="")

    def headers(self) -> dict[str, str]:
        """The headers for a request to another service."""
        return {HEADER: self._newest} if self._newest else {}

    def response_headers(self) -> list[tuple[str, str]]:
        """Sets the cookie only if it changed, so that a slow read does not overwrite the cookie of a later write."""
        cookie = [("Set-Cookie", f"{COOKIE}={self._newest}; Path=/; HttpOnly; SameSite=Lax")]
        return [*self.headers().items(), *(cookie if self.changed else [])]


CURRENT: ContextVar[Timestamp] = ContextVar("plimsoll_timestamp")


def current() -> Timestamp:
    """The running request's timestamp. Outside a request, an empty one."""
    return CURRENT.get(None) or Timestamp()
