"""What the reads of one request or job must see. schemas/token.md has the format of a token."""

import re
import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from ._tokens import UNKNOWN as UNKNOWN
from ._tokens import Tokens

HEADER = "Plimsoll-Timestamp"
COOKIE = "plimsoll_timestamp"

_READ_METHODS = ("GET", "HEAD", "OPTIONS")
# A browser's reads are strong for so long after a request that may have written.
_RECENT_SECONDS = 5
# The cookie of a browser that may have written and has no token. Its reads are strong, and `newest` stays empty.
_NO_TOKEN = "none"


@dataclass(frozen=True, kw_only=True)
class Options:
    """The middleware's settings."""

    cookie_name: str = COOKIE
    cookie_domain: str | None = None
    cookie_attributes: str = "Path=/; HttpOnly; SameSite=Lax"
    # The methods whose requests write only through this package, if at all.
    safe_methods: Collection[str] = _READ_METHODS

    def __post_init__(self) -> None:
        for name, pattern, example in [
            ("cookie_name", r"[\w.-]+", COOKIE),
            ("cookie_domain", r"[\w.-]*", "example.com"),
            ("cookie_attributes", r"[ -~]+", "Path=/; Secure"),
        ]:
            value = getattr(self, name) or ""
            if not (isinstance(value, str) and re.fullmatch(pattern, value, re.ASCII)):
                raise ValueError(f"{name} cannot be {value!r}; use a value such as {example!r}")

    def _cookie(self, suffix: str, value: str) -> str:
        domain = f"; Domain={self.cookie_domain}" if self.cookie_domain else ""
        return f"{self.cookie_name}{suffix}={value}; {self.cookie_attributes}{domain}"


_DEFAULTS = Options()


class Timestamp:
    """Tracks each cluster's newest token that a request has received or created. Its threads and tasks may share it."""

    def __init__(
        self,
        header: str = "",
        cookies: str = "",
        *,
        method: str | None = None,
        strong: bool = False,
        options: Options | None = None,
    ) -> None:
        self._options = options or _DEFAULTS
        self._began = time.monotonic()
        self._lock = threading.Lock()
        self._tokens = Tokens()
        self._newest = ""
        # Connections that have written and have no token for that yet, with the newest token before their write.
        self._writers: dict[object, str] = {}
        self._writes = 0
        self._responded = False
        self._expects_no_write = method in _READ_METHODS
        self._may_write_unseen = method is not None and method not in self._options.safe_methods
        pairs = [cookie.strip().partition("=") for cookie in re.split("[;,]", cookies)]
        own = self._options.cookie_name
        values = {value for name, _, value in pairs if name.strip() == own}
        wrote = _NO_TOKEN in values or any(name == f"{own}_recent" for name, _, _ in pairs)
        self._strong = strong or wrote or self._may_write_unseen
        self._add(",".join([header, *sorted(values - {_NO_TOKEN})]))
        self._received = self._newest

    @property
    def newest(self) -> str:
        """Empty, a token, or a list with one for each cluster. It is safe in SQL comments and headers."""
        return self._newest

    @property
    def token(self) -> str:
        """What a job passes to `scope`: the newest token, or a placeholder if that may not cover every write."""
        return UNKNOWN if self._is_strong else self._newest

    @property
    def changed(self) -> bool:
        """Whether the client needs a new token."""
        return self._newest != self._received

    def add(self, header: str | None) -> None:
        """Takes untrusted, comma-separated tokens, such as the header in another service's response."""
        before = self._newest
        self._add(header or "")
        self._writes += self._newest != before

    def replace(self, unusable: str, fresh: str) -> None:
        """Replaces a token with one that covers all that it could stand for in that cluster."""
        with self._lock:
            self._tokens.replace(unusable, fresh)
            self._newest = str(self._tokens)

    def headers(self) -> dict[str, str]:
        """The headers for a request to another service."""
        headers = {HEADER: self._newest, "Plimsoll-Consistency": "strong" if self._is_strong else ""}
        return {name: value for name, value in headers.items() if value}

    def response_headers(self) -> list[tuple[str, str]]:
        """Sets the cookie only if it changed, so that a slow read does not overwrite the cookie of a later write."""
        self._responded = True
        unknown = UNKNOWN if self._writers or (self._may_write_unseen and not self._writes) else ""
        headers = [(HEADER, token)] if (token := unknown or self._newest) else []
        if unknown or self._writes:
            headers.append(("Set-Cookie", f"{self._options._cookie('_recent', '1')}; Max-Age={_RECENT_SECONDS}"))
        if (token := self._newest or (unknown and _NO_TOKEN)) != self._received:
            headers.append(("Set-Cookie", self._options._cookie("", token)))
        return headers

    @property
    def _is_strong(self) -> bool:
        return self._strong or self._responded or bool(self._writers)

    def _add(self, header: str) -> None:
        with self._lock:
            self._tokens.add(header)
            self._newest = str(self._tokens)

    def _entry(self, like: str) -> str:
        with self._lock:
            return self._tokens.entry(like)

    def _begin_write(self, writer: object) -> None:
        self._writers.setdefault(writer, self._newest)

    def _end_write(self, writer: object, token: str) -> None:
        """`token` covers everything that was committed before the write, so it also ends a forged one."""
        self.replace(self._writers.get(writer, ""), token)
        self._strong |= token == UNKNOWN
        self._writes += 1
        self._writers.pop(writer, None)


CURRENT: ContextVar[Timestamp] = ContextVar("plimsoll_timestamp")


def current() -> Timestamp:
    """The timestamp of the running request or scope. Elsewhere an empty one, and reads are strong."""
    return CURRENT.get(None) or Timestamp(strong=True)


@contextmanager
def scope(token: str | None) -> Iterator[Timestamp]:
    """Runs a background job, whose reads see the token's writes and its own. Without a token they are strong."""
    timestamp = Timestamp(token or UNKNOWN)
    previous = CURRENT.set(timestamp)
    try:
        yield timestamp
    finally:
        CURRENT.reset(previous)
        if timestamp._writes or timestamp._writers:
            current().add(timestamp.token)
