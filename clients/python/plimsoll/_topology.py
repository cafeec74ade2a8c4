"""Chooses the server of a PostgreSQL cluster for each statement, as a router does for MySQL."""

import functools
import itertools
import os
import random
import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from ._agents import LOG, Agents, Server
from ._sockets import Socket, is_closed
from ._statements import leaves_session_state, may_write
from ._tokens import order
from .timestamp import CURRENT, UNKNOWN, Timestamp

T = TypeVar("T")
# Calls a function that may wait. In an event loop, it does so in a thread.
Blocking = Callable[[Callable[[], Any]], Any]

# All in seconds.
_STALENESS_MAX = 1.0
_CONNECT_WITHIN = 10.0
# After so long without a primary, the agents may be down while a released server works.
_AGENTS_WITHIN = 3.0
_FIRST_REPORTS_WITHIN = 0.5
_LAGGING_FOR = 5.0
_PAUSE = 0.02
# A token costs a round trip. A request with more commits gets the placeholder.
_TOKENS_MAX = 10

_ENTRY = re.compile(r"(?:\[([\w:.]+)\]|([\w.-]+))(?::(\d{1,5}))?=(https?://(?:\[[\w:.]+\]|[\w.-]+)(?::\d{1,5})?/?)")
_REFUSED_LOGIN = re.compile("authentication|password|does not exist|pg_hba|too many|permi|certificate|invalid|SSL,")
_QUERY_CANCELED = "57014"


def directly(function: Callable[[], T]) -> T:
    return function()


@dataclass(eq=False)
class Link:
    """What is known of one connection."""

    server: Server
    socket: Socket
    # A token that the standby has replayed. That holds only for this connection: a restart can set a standby back.
    replayed: str = ""
    has_session_state: bool = False
    # When the application got it. None while it is being set up, which happens on a standby too.
    in_use_since: float | None = None
    has_written: bool = False
    # The request whose write has no token yet.
    writer: Timestamp | None = None


class Topology:
    def __init__(self, agents: Agents, max_wait: float = 0.1, blocking: Blocking = directly) -> None:
        self.agents, self._max_wait, self._blocking = agents, max_wait, blocking
        self._last_primary: Server | None = None
        # The primary's last token, and when that was requested.
        self._latest = (float("-inf"), "")
        # A write in this process may belong to any request, whose thread has no context.
        self._last_write = float("-inf")
        self._lagging_until: dict[Server, float] = {}
        # A request stays with one standby, or with the primary (None), so that its reads never go back in time.
        self._chosen: WeakKeyDictionary[Timestamp, Server | None] = WeakKeyDictionary()

    def connect(self, open_at: Callable[[Server], T]) -> tuple[T, Server]:
        """Connects to the primary, and waits for it during a change. `open_at` must refuse a standby."""
        deadline = time.monotonic() + _CONNECT_WITHIN
        others = itertools.cycle(sorted(self.agents.servers, key=lambda server: server != self._last_primary))
        while True:
            server = self._primary() or next(others)
            try:
                connection = open_at(server)
            except Exception as error:
                if time.monotonic() > deadline or _REFUSED_LOGIN.search(str(error)):
                    raise
                self._pause()
            else:
                self._last_primary = server
                return connection, server

    def link(self, connection: Any, server: Server, role: str = "source") -> Link:
        """For a new connection of the driver."""
        link = Link(server, Socket(connection))
        self.agents.watch(link.socket, server, role)
        if role == "source" and hasattr(connection, "cursor_factory"):
            own: Any = connection.cursor_factory or type(connection.cursor())
            connection.cursor_factory = _reporting(own)
            _OWNERS[connection] = self, link
        return link

    def is_current(self, link: Link, connection: Any) -> bool:
        """Whether an idle connection still leads to the primary."""
        return self._primary() in (None, link.server) and not is_closed(connection)

    def begin_at_primary(self, link: Link, sql: object) -> None:
        link.has_session_state |= leaves_session_state(sql)
        writes = may_write(sql)
        link.has_written |= writes
        if timestamp := CURRENT.get(None):
            self._chosen[timestamp] = None
            if writes:
                link.writer = timestamp
                timestamp._begin_write(link)

    def record(self, link: Link) -> None:
        """Call this when a transaction may have ended."""
        if link.has_written:
            link.has_written, self._last_write = False, time.monotonic()
        timestamp, link.writer = link.writer, None
        if timestamp:
            wanted = timestamp._writes < _TOKENS_MAX and not timestamp._responded
            timestamp._end_write(link, self._token(link.server) if wanted else UNKNOWN)

    def standby(self, timestamp: Timestamp, preferred: Server | None = None) -> Server | None:
        """The standby that this request should try."""
        if timestamp._may_write_unseen or timestamp._responded or timestamp._writers:
            return None
        while not ((standbys := self.agents.serving("replica")) and self.agents.serving("source")):
            if time.monotonic() > self.agents.polled_since + _FIRST_REPORTS_WITHIN:
                break
            self._pause()
        best = min(standbys, key=lambda one: (self._is_lagging(one), one != preferred, random.random()), default=None)
        chosen = self._chosen.setdefault(timestamp, best)
        return chosen if chosen in standbys else None

    def is_fresh(self, link: Link, timestamp: Timestamp, since: float | None = None) -> bool:
        """Whether the standby has the request's token, and all commits before `since` or the last second."""
        token = timestamp._entry(self._latest[1])
        since = max(time.monotonic() - _STALENESS_MAX, self._last_write, since or 0)
        if timestamp._is_strong or not token:
            since = max(since, timestamp._began)
        latest = self._token_since(since, token)
        if order(latest) < order(token):
            timestamp.replace(token, latest)
        if latest == UNKNOWN:
            return False
        if self._has_replayed(link, latest, 0 if self._is_lagging(link.server) else self._max_wait):
            self._lagging_until.pop(link.server, None)
            return True
        self._mark_lagging(link.server)
        return False

    def standby_failed(self, standby: Server, error: Exception) -> None:
        """Returns if the primary should repeat the read. Any error of the statement itself then comes from there."""
        cause = error if hasattr(error, "pgcode") or hasattr(error, "sqlstate") else error.__cause__
        state = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
        if state == _QUERY_CANCELED:
            raise error
        if not state and not self._is_lagging(standby):
            LOG.warning("cannot read from the standby %s:%s: %s", standby.host, standby.port, error)
            self._mark_lagging(standby)

    def _primary(self) -> Server | None:
        while not (primaries := self.agents.serving("source")):
            if time.monotonic() > self.agents.primary_seen + _AGENTS_WITHIN:
                return None
            self._pause()
        return primaries[0]

    def _token(self, primary: Server) -> str:
        return str(self._blocking(lambda: self.agents.token(primary)))

    def _token_since(self, since: float, at_least: str) -> str:
        """A token of the primary. The client's own may be forged, or miss a write that the package did not see."""
        asked, token = self._latest
        if asked > since and order(token) >= order(at_least):
            return token
        # Waiting for a switchover here would outlast the caller's connection to the old primary.
        asked, primaries = time.monotonic(), self.agents.serving("source")
        token = self._token(primaries[0]) if primaries else UNKNOWN
        if token != UNKNOWN:
            self._latest = max(self._latest, (asked, token))
        return token

    def _has_replayed(self, link: Link, token: str, wait: float) -> bool:
        if order(token) > order(link.replayed):
            if not self._blocking(lambda: self.agents.has_replayed(link.server, token, wait)):
                return False
            link.replayed = token
        return True

    def _is_lagging(self, standby: Server) -> bool:
        return self._lagging_until.get(standby, 0) > time.monotonic()

    def _mark_lagging(self, standby: Server) -> None:
        if not self._is_lagging(standby):
            self._lagging_until[standby] = time.monotonic() + _LAGGING_FOR

    def _pause(self) -> None:
        self._blocking(lambda: time.sleep(_PAUSE))


_OWNERS: WeakKeyDictionary[Any, tuple[Topology, Link]] = WeakKeyDictionary()


@functools.cache
def _reporting(base: Any) -> type:
    """A psycopg cursor that also reports what the application runs on the driver's own connection."""

    class Cursor(base):  # type: ignore[misc]
        def execute(self, query: Any, *arguments: Any, **options: Any) -> Any:
            topology, link = _OWNERS[self.connection]
            sql = query.as_string(self) if hasattr(query, "as_string") else query
            if link.in_use_since and (may_write(sql) or leaves_session_state(sql)):
                topology.begin_at_primary(link, sql)
            return super().execute(query, *arguments, **options)

    return Cursor


@functools.cache
def configured(
    hosts: str,
    ports: str,
    blocking: Blocking,
    servers: str | None = None,
    read_token: str | None = None,
    ca: str | None = None,
) -> Topology | None:
    """The cluster that a connection to these hosts belongs to. None for a plain server."""
    members = []
    for entry in re.findall(r"[^,\s]+", os.environ.get("PLIMSOLL_POSTGRES", "") if servers is None else servers):
        if not (match := _ENTRY.fullmatch(entry)):
            raise ValueError(f"PLIMSOLL_POSTGRES has {entry!r}; list each server as db1:5432=https://db1:7002")
        members.append(Server(match[1] or match[2], int(match[3] or 5432), match[4]))
    for member in members:
        if urlsplit(member.agent).hostname in {other.host for other in members} - {member.host}:
            raise ValueError(
                f"PLIMSOLL_POSTGRES pairs {member.host} with {member.agent}; give each server its own agent"
            )
    own = {(host, int(port or 5432)) for host in hosts.split(",") for port in ports.split(",")}
    if not any((member.host, member.port) in own for member in members):
        if members:
            LOG.warning("%s:%s is not in PLIMSOLL_POSTGRES, so it is used as a plain server", hosts, ports or 5432)
        return None
    # A token file can have a byte order mark, and older tokens on later lines.
    tokens = (read_token or os.environ.get("PLIMSOLL_READ_TOKEN", "")).lstrip("\ufeff").split()
    agents = Agents(members, tokens[0] if tokens else "", ca or os.environ.get("PLIMSOLL_CA") or None)
    return Topology(agents, blocking=blocking)
