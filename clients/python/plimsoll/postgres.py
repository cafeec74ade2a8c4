"""psycopg connections to a cluster whose source is PostgreSQL. It has no router, so the agents' HTTP API decides."""

import functools
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import psycopg

from ._agents import Agents, Server
from ._topology import Topology
from .timestamp import CURRENT, UNKNOWN, Timestamp

# A lost host never answers. With these, a running statement fails after about 15 s; `login` can override them.
_KEEPALIVES = {"keepalives_idle": 5, "keepalives_interval": 2, "keepalives_count": 5}


@dataclass(frozen=True)
class Member:
    """A PostgreSQL server, with its member name and the URL of its agent."""

    name: str
    host: str
    port: int
    agent: str


@dataclass(frozen=True)
class Cluster:
    """Opens a connection for each block. All requests can share it."""

    # Not used.
    coordinator: str
    members: Sequence[Member]
    # Arguments of psycopg.connect, without host and port.
    login: dict[str, Any]
    # The read-only HTTP token, unless the API is open.
    bearer: str = ""
    # Seconds that a read waits for a standby before it goes to the primary.
    max_wait: float = 0.5
    # For HTTPS, a file with the output of `plimsoll config ca`. Default: the system's CAs.
    ca: str | None = None

    @contextmanager
    def write(self) -> Iterator[psycopg.Connection[Any]]:
        """A connection to the primary. Commits at the end of the block, and records the token."""
        connection, primary = self._topology.connect(self._connect)
        link = self._topology.link(connection, primary)
        if timestamp := CURRENT.get(None):
            timestamp._begin_write(link)
        try:
            with connection:
                yield connection
        finally:
            # A block that fails may have committed too.
            if timestamp:
                timestamp._end_write(link, self._topology.agents.token(primary))

    def read(self) -> psycopg.Connection[Any]:
        """A connection to a standby that has replayed the request's token, or else to the primary."""
        timestamp = CURRENT.get(None)
        if timestamp and timestamp.newest != UNKNOWN and (at_standby := self._standby(timestamp)):
            return at_standby
        connection, primary = self._topology.connect(self._connect)
        if timestamp and timestamp.newest == UNKNOWN:
            timestamp.replace(UNKNOWN, self._topology.agents.token(primary))
        return connection

    def _standby(self, timestamp: Timestamp) -> psycopg.Connection[Any] | None:
        if not (standby := self._topology.standby(timestamp)):
            return None
        with suppress(psycopg.OperationalError), ExitStack() as unused:
            connection = unused.enter_context(self._connect(standby, "standby"))
            is_anonymous = not (timestamp.newest or timestamp._is_strong)
            if is_anonymous or self._topology.is_fresh(self._topology.link(connection, standby, "replica"), timestamp):
                unused.pop_all()
                return connection
        return None

    @property
    def _topology(self) -> Topology:
        return _shared_topology(tuple(self.members), self.bearer, self.ca, self.max_wait)

    def _connect(self, server: Server, role: str = "primary") -> psycopg.Connection[Any]:
        return psycopg.connect(**server.options(_KEEPALIVES | self.login, role))


@functools.cache
def _shared_topology(members: tuple[Member, ...], bearer: str, ca: str | None, max_wait: float) -> Topology:
    """An application may create a Cluster for each request, and each topology has its own threads."""
    servers = [Server(member.host, member.port, member.agent) for member in members]
    return Topology(Agents(servers, bearer, ca), max_wait)
