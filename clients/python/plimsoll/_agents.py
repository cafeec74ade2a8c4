"""Talks to the agents of a PostgreSQL cluster. Roles are polled in the background, so a dead one delays no request."""

import http.client
import json
import logging
import os
import ssl
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from ._sockets import Socket
from .timestamp import UNKNOWN

LOG = logging.getLogger("plimsoll")
# All in seconds.
_TIMEOUT = 1.0
_POLL_EVERY = 0.2
_POLL_WHILE_USED_WITHIN = 60.0
_CONNECT_TIMEOUT = 2


@dataclass(frozen=True)
class Server:
    host: str
    port: int
    # The URL of its agent.
    agent: str

    def options(self, own: Mapping[str, Any], role: str, timeout: str = "connect_timeout") -> dict[str, Any]:
        """The application's connection options, for this server."""
        kept = {name: value for name, value in own.items() if name != "hostaddr"}
        return {timeout: _CONNECT_TIMEOUT, **kept, "host": self.host, "port": self.port, "target_session_attrs": role}


class Agents:
    def __init__(self, servers: Sequence[Server], bearer: str, ca: str | None) -> None:
        self.servers = servers
        self._headers = {"Authorization": f"Bearer {bearer}"} if bearer else {}
        try:
            self._tls = ssl.create_default_context(cafile=ca)
        except OSError as error:
            raise ValueError(f"cannot use the CA file {ca}: {error}; write it with `plimsoll config ca`") from None
        self._used = 0.0
        self._reset()

    def _reset(self) -> None:
        """A forked process has none of the threads, and must not share the connections."""
        self._lock = threading.Lock()
        self._idle: dict[Server, list[http.client.HTTPConnection]] = {server: [] for server in self.servers}
        self._polled: set[Server] = set()
        self._roles: dict[Server, tuple[float, str]] = {}
        self._watched: WeakKeyDictionary[Socket, tuple[Server, str]] = WeakKeyDictionary()
        self._problems: dict[Server, str] = {}
        # When an agent last reported a primary, or else when the polling began.
        self.primary_seen = 0.0
        self.polled_since = 0.0
        self._pid = os.getpid()

    def serving(self, role: str) -> list[Server]:
        """The servers that are `source` or `replica`, the most recently confirmed first. Never waits."""
        if self._pid != os.getpid():
            self._reset()
        with self._lock:
            now = self._used = time.monotonic()
            for server in self.servers:
                if server not in self._polled:
                    self._polled.add(server)
                    self.primary_seen = self.polled_since = now
                    threading.Thread(target=self._poll, args=[server], name="plimsoll", daemon=True).start()
            reports = sorted(self._roles.items(), key=lambda report: report[1], reverse=True)
        return [server for server, (at, reported) in reports if reported == role and now - at < _TIMEOUT]

    def watch(self, socket: Socket, server: Server, role: str) -> None:
        """Aborts the connection when its server has lost the role, because a lost host would never answer."""
        with self._lock:
            self._watched[socket] = server, role

    def token(self, primary: Server) -> str:
        """Covers every commit at this server so far."""
        answer = self._get(primary, "/v1/token")[1] if primary in self.serving("source") else {}
        return str(answer.get("token", UNKNOWN))

    def has_replayed(self, standby: Server, token: str, wait: float) -> bool:
        return self._get(standby, f"/v1/wait?after={token}&timeout={round(wait * 1000)}ms", wait)[0] == 200

    def _poll(self, server: Server) -> None:
        role = "source"
        while True:
            status, answer = self._get(server, f"/v1/role?is={role}")
            if (reported := answer.get("role")) != role and reported in ("source", "replica"):
                role = reported
                continue
            with self._lock:
                now = time.monotonic()
                self._roles[server] = (now, role if status == 200 else "")
                if status == 200 and role == "source":
                    self.primary_seen = now
                self._abort_outdated(server, now)
                if now - self._used > _POLL_WHILE_USED_WITHIN and not self._watched:
                    self._polled.remove(server)
                    return
            time.sleep(_POLL_EVERY)

    def _abort_outdated(self, server: Server, now: float) -> None:
        """A primary is given up only for another one: it may be released, or its agent may be restarting."""
        has_primary = any(role == "source" and now - at < _TIMEOUT for at, role in self._roles.values())
        for socket, (at, role) in list(self._watched.items()):
            if at == server and role != self._roles[server][1] and (has_primary or role == "replica"):
                socket.abort()
                del self._watched[socket]

    def _get(self, server: Server, path: str, wait: float = 0) -> tuple[int, dict[str, Any]]:
        """The status, which is 0 without an answer, and the body."""
        with self._lock:
            reused = self._idle[server].pop() if self._idle[server] else None
        url = urlsplit(server.agent)
        connection = reused or (
            http.client.HTTPSConnection(url.netloc, timeout=_TIMEOUT, context=self._tls)
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc, timeout=_TIMEOUT)
        )
        try:
            connection.request("GET", url.path.rstrip("/") + path, headers=self._headers)
            connection.sock.settimeout(_TIMEOUT + wait)
            response = connection.getresponse()
            answer = dict(json.load(response))
        except (OSError, ValueError, TypeError, http.client.HTTPException) as error:
            connection.close()
            if reused and not isinstance(error, TimeoutError):
                return self._get(server, path, wait)
            self._report(server, f"{error!r}; check `plimsoll status`, the URL and the CA file")
            return 0, {}
        self._idle[server].append(connection)
        self._report(server, "it refuses the read-only token" if response.status in (401, 403) else "")
        return response.status, answer

    def _report(self, server: Server, problem: str) -> None:
        if problem and not self._problems.get(server):
            LOG.warning("cannot use the Plimsoll agent at %s: %s", server.agent, problem)
        self._problems[server] = problem
