"""Ordinary clients, and a record of what they and the product's status reported."""

import itertools
import os
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from time import monotonic as now
from typing import NamedTuple

from engines import ERRORS
from sandbox import background, repeating

KEYS = itertools.count(1)


class Write(NamedTuple):
    at: float  # When the answer came.
    client: str
    key: int
    address: str = ""  # Who acknowledged the write.
    seconds: float = 0
    error: str = ""


class Status(NamedTuple):
    at: float
    leader: str
    healthy: bool
    source: str
    protection: str
    alarms: list


class Observer(ExitStack):
    """`session` keeps its connection, `login` connects for each write, and `direct` bypasses the router."""

    def __init__(self, cluster, limits, as_balancer):
        super().__init__()
        self.cluster, self.engine, self.limits = cluster, cluster.engine, limits
        self.writes, self.statuses, self.notes = [], [], []
        self.balancer = {"/readyz": [], "/v1/role": []}
        self.mixing = ExitStack()
        self.session, self.started, self.as_balancer = None, now(), as_balancer

    def __enter__(self):
        cluster, self.started = self.cluster, now()
        self.callback(lambda: self.session and self.session.close())
        self.enter_context(repeating(self.write_in_session, 0.2))
        self.enter_context(self.mixing).enter_context(repeating(self.write_mixed, 0.2))
        steps = [partial(self.log_in_and_write, "login", cluster.entry)]
        steps += [partial(self.read_status, host) for host in cluster.members]
        if self.as_balancer:
            steps += [partial(self.check_as_balancer, cluster.source, 7002, "/v1/role")]
        if cluster.router:
            steps += [partial(self.log_in_and_write, "direct", [host]) for host in cluster.servers]
        if cluster.router and self.as_balancer:
            steps += [partial(self.check_as_balancer, cluster.router, 6447, "/readyz")]
        # Attempts overlap, so that one that hangs does not hide a recovery.
        self.enter_context(repeating(lambda: [background(step) for step in steps], 1))
        return self

    def write(self, client, connection):
        key, began = next(KEYS), now()
        statement = f"INSERT INTO ledger VALUES ({key}, '{os.urandom(800).hex()}')"
        address = self.engine.commit(connection, statement, self.limits.client)
        self.writes.append(Write(now(), client, key, address, now() - began))

    def write_in_session(self):
        try:
            self.session = self.session or self.engine.connect(self.cluster.entry, self.limits.client)
            self.write("session", self.session)
        except ERRORS as error:
            self.writes.append(Write(now(), "session", 0, error=repr(error)))
            self.session = self.session and self.session.close()

    def write_mixed(self):
        """Statements that are hard to undo: triggers, cascades, DDL and two-phase commits."""
        key = next(KEYS)
        payment = self.engine.two_phase("payment", f"INSERT INTO payments VALUES ({key})")
        statements = [f"INSERT INTO carts VALUES ({key}), (-{key})", f"DELETE FROM carts WHERE id = {key}", *payment]
        statements += [f"CREATE TABLE scratch{key} (id INT PRIMARY KEY)", f"DROP TABLE scratch{key}"]
        with suppress(*ERRORS), closing(self.engine.connect(self.cluster.entry, self.limits.client)) as connection:
            if self.cluster.has_open_payment:
                with suppress(*ERRORS):
                    self.engine.commit(connection, payment[-1], self.limits.client)
            self.cluster.has_open_payment = True
            for statement in statements:
                self.engine.commit(connection, statement, self.limits.client)
                self.cluster.other_commits.append(now())
                time.sleep(0.1)
            self.cluster.has_open_payment = False

    def log_in_and_write(self, client, hosts):
        try:
            with closing(self.engine.connect(hosts, self.limits.client)) as connection:
                self.write(client, connection)
        except ERRORS as error:
            self.writes.append(Write(now(), client, 0, error=repr(error)))

    def read_status(self, host):
        if status := self.cluster.status(host):
            fields = (status[name] for name in ("healthy", "source", "protection", "alarms"))
            self.statuses.append(Status(now(), host.name, *fields))

    def check_as_balancer(self, host, port, path):
        code, _ = self.cluster.get(host, port, path, self.limits.client)
        self.balancer[path].append((now(), code))

    def note(self, text):
        self.notes.append((now(), text))
        return now()

    def answers(self, client, start, end):
        return [write for write in self.writes if write.client == client and start <= write.at <= end]

    def acknowledged(self, client, start, end):
        return [write for write in self.answers(client, start, end) if not write.error]

    def is_prompt(self, write):
        return not write.error and write.seconds < self.limits.commit

    def flows(self, start, end):
        """Whether the application's writes all succeeded promptly, without a pause."""
        for client in ("login", "session"):
            writes = self.answers(client, start, end)
            if not writes or not all(map(self.is_prompt, writes)):
                return False
            if longest_gap(start, [write.at for write in writes], end) > 1 + self.limits.commit:
                return False
        return True

    def flows_directly(self, start, end):
        """The same without the router, which can hide a fault of the source."""
        times = [write.at for write in self.acknowledged("direct", start, end)]
        return not self.cluster.router or longest_gap(start, times, end) <= 1 + self.limits.commit

    def outage(self, start, end):
        """The longest time for which a client had no three prompt commits in close succession."""
        gaps = []
        for client in ("login", "session"):
            times = [write.at for write in self.answers(client, start, end) if self.is_prompt(write)]
            runs = [run for run in zip(times, times[1:], times[2:]) if run[2] - run[0] < 2 + self.limits.commit]
            gaps.append(longest_gap(start, itertools.chain(*runs), end))
        return max(gaps)

    def sources(self):
        """Each source in turn, by the clients' commits, or by status if that saw more."""
        names = {host.address: host.name for host in self.cluster.servers}
        writes = sorted(self.writes, key=lambda write: write.key)
        accounts = [names.get(write.address) for write in writes], [status.source for status in self.statuses]
        return max(([name for name, _ in itertools.groupby(filter(None, one))] for one in accounts), key=len)

    def timeline(self):
        events = self.notes + [(s.at, f"status {s[1:]}") for s in self.statuses]
        events += [(w.at, f"{w.client} " + (w.error or f"{w.key} {w.address} {w.seconds:.2f} s")) for w in self.writes]
        events += [(at, "another client commits") for at in self.cluster.other_commits if at > self.started]
        events += [(at, f"{path} {code}") for path, answers in self.balancer.items() for at, code in answers]
        return "".join(f"{at - self.started:6.1f} {text}\n" for at, text in sorted(events))


def longest_gap(start, times, end):
    return max(b - a for a, b in itertools.pairwise([start, *sorted(times), end]))
