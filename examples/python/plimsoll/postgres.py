"""psycopg connections to a cluster whose source is PostgreSQL. It has no router, so the agents' HTTP API decides."""

import functools
import http.client
import json
import random
import ssl
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg

from .timestamp import UNKNOWN, current

# Seconds after which an agent or the coordinator counts as unreachable.
_TIMEOUT = 2.0


@functools.cache
def _opener(ca: str | None) -> urllib.request.OpenerDirector:
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
    return urllib.request.build_opener(urllib.request.ProxyHandler({}), https)


@dataclass(frozen=True)
class Member:
    """A PostgreSQL server, with its member name and the URL of its agent."""

    name: str
    host: str
    port: int
    agent: str


@dataclass(frozen=True)
class Cluster:
    """Keeps no token and no connection, so all requests can share it."""

    # The coordinator's URL.
    coordinator: str
    members: Sequence[Member]
    # Arguments of psycopg.connect, without host and port.
    login: dict[str, Any]
    # The HTTP bearer token, unless the API is open.
    bearer: str = ""
    # Seconds that a read waits for a standby before it goes to the primary.
    max_wait: float = 0.5
    # For HTTPS, a file with the output of `plimsoll config ca`. Default: the system's CAs.
    ca: str | None = None

    @contextmanager
    def write(self) -> Iterator[psycopg.Connection[Any]]:
        """A connection to the primary. Commits at the end of the block, and records the token."""
        primary = self._primary()
        try:
            with self._connect(primary) as connection:
                yield connection
        finally:
            # A block that fails may have committed too.
            current().add(self._token(primary))

    def read(self) -> psycopg.Connection[Any]:
        """A connection to a standby that has replayed the request's token, or else to the primary."""
        timestamp = current()
        token = timestamp.newest
        if standby := self._standby(token):
            return self._connect(standby)
        primary = self._primary()
        if token:
            # It may be malformed or forged. The primary's token covers every write that a real one could stand for.
            timestamp.replace(token, self._token(primary))
        return self._connect(primary)

    def _standby(self, token: str) -> Member | None:
        if token and (found := self._get(f"{self.coordinator}/v1/replica?after={token}")):
            return next((member for member in self.members if member.name == found["name"]), None)
        members = random.sample(self.members, len(self.members))
        standby = next((member for member in members if self._get(f"{member.agent}/v1/role?is=replica")), None)
        if standby is None or not token:
            return standby
        wait = f"{standby.agent}/v1/wait?after={token}&timeout={round(self.max_wait * 1000)}ms"
        return standby if self._get(wait, self.max_wait + _TIMEOUT) else None

    def _primary(self) -> Member:
        for member in self.members:
            if self._get(f"{member.agent}/v1/role"):
                return member
        raise psycopg.OperationalError("no agent reports a primary; see `plimsoll status`, and check `bearer` and `ca`")

    def _token(self, primary: Member) -> str:
        """Asks only this server's agent: a former primary's token would not cover the write."""
        answer = self._get(f"{primary.agent}/v1/token")
        return str(answer["token"]) if answer else UNKNOWN

    def _connect(self, member: Member) -> psycopg.Connection[Any]:
        return psycopg.connect(host=member.host, port=member.port, **self.login)

    def _get(self, url: str, timeout: float = _TIMEOUT) -> dict[str, Any] | None:
        """The body of a 200, or None."""
        headers = {"Authorization": f"Bearer {self.bearer}"} if self.bearer else {}
        opener = _opener(self.ca)
        try:
            with opener.open(urllib.request.Request(url, headers=headers), timeout=timeout) as response:
                return dict(json.load(response))
        except (OSError, http.client.HTTPException):
            return None
