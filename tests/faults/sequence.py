"""What all sequences share. A sequence injects one fault after another into one cluster, while clients write."""

import random
import threading
from collections.abc import Callable
from contextlib import ExitStack, contextmanager, suppress
from time import monotonic as now
from typing import NamedTuple

from cases import MEMBERS
from engines import ERRORS, rows
from sandbox import background, wait_for
from trial import GENEROUS

# An application's mean pause between two operations, unless it runs at full speed.
PAUSE = 0.75
# Applications have no timeout of their own, so that a statement that the router never answers shows.
NO_TIMEOUT = 86_400


class Violation(Exception):
    """Ends a sequence. Its text begins with a column of the summary."""


class Sequence(NamedTuple):
    name: str
    script: Callable  # Takes a `Run` and the figures to fill.
    steps: int
    seed: int
    members: tuple = MEMBERS

    faults = ()
    needs_binlog_disk = False

    def __str__(self):
        return self.name


class Run(ExitStack):
    """The clients' threads, the seeded choices, and a record of the steps."""

    def __init__(self, cluster, limits, sequence):
        super().__init__()
        self.cluster, self.engine, self.limits, self.steps = cluster, cluster.engine, limits, sequence.steps
        self.random = random.Random(f"{sequence.seed} {self.engine.name} {sequence}")
        self.started, self.notes = now(), []
        self.stopping, self.clients, self.errors = threading.Event(), [], []
        self.callback(self.stopping.set)
        # A short run shares the machine with other tests. In a long one, applications never pause.
        self.is_short, self.hurry, self.hurried_by = limits == GENEROUS, threading.Event(), []
        if not self.is_short:
            self.enter_context(self.full_speed())

    def draw(self, kinds):
        """One for each step. No kind repeats before all have had their turn."""
        drawn = []
        while len(drawn) < self.steps:
            drawn += self.random.sample(list(kinds), len(kinds))
        return drawn[: self.steps]

    @contextmanager
    def full_speed(self):
        self.hurried_by.append(threading.current_thread())
        self.hurry.set()
        yield
        self.hurried_by.remove(threading.current_thread())
        if not self.hurried_by:
            self.hurry.clear()

    def note(self, text):
        self.notes.append(f"{now() - self.started:6.1f} {text}\n")
        print(self.notes[-1], end="")

    def timeline(self):
        return "".join(self.notes)

    def start_client(self, step, host, timeout):
        """Calls `step` with a session at `host` until the clients stop."""

        def loop():
            session = Session(self, host, timeout)
            try:
                while not self.stopping.is_set():
                    with suppress(*ERRORS):
                        step(session)
            except Exception as error:
                self.errors.append(error)
            finally:
                session.close()

        self.clients.append(background(loop))

    def start_application(self, step):
        def paced(session):
            self.hurry.wait(random.uniform(0, 2 * PAUSE))
            step(session)

        self.start_client(paced, self.cluster.router, NO_TIMEOUT)

    def stop_clients(self):
        self.stopping.set()
        self.demand("writes", "every client's last answer", lambda: not any(one.is_alive() for one in self.clients))
        if self.errors:
            raise self.errors[0]

    def demand(self, column, what, condition, pause=0.3):
        try:
            return wait_for(what, condition, self.limits.step, pause)
        except TimeoutError as error:
            raise Violation(f"{column}: {error}") from None

    def until_status(self, what, fits):
        def fitting():
            _, status = self.cluster.leader()
            if not (status and fits(status)):
                raise RuntimeError(status or "no coordinator answers")
            return status

        return self.demand("recovery", what, fitting)

    def source(self):
        name = self.until_status("a source", lambda status: status["source"])["source"]
        return next(host for host in self.cluster.servers if host.name == name)

    def replicas(self):
        source = self.source()
        return [host for host in self.cluster.servers if host != source]


class Session:
    """A client's connection. After an error it has a new one, so that no transaction stays open."""

    def __init__(self, run, host, timeout):
        self.run, self.host, self.timeout, self.connection = run, host, timeout, None

    def write(self, statement):
        try:
            self.run.engine.commit(self.open(), statement, self.timeout)
        except ERRORS as error:
            # A replica's writer keeps trying in one session, as it would at a former source.
            if not self.run.engine.is_read_only(error):
                self.abandon()
            raise

    def query(self, *statements):
        try:
            return rows(self.open(), *statements)
        except ERRORS:
            self.abandon()
            raise

    def open(self):
        self.connection = self.connection or self.run.engine.connect([self.host], self.timeout)
        return self.connection

    def abandon(self):
        self.close()
        self.run.stopping.wait(0.1)

    def close(self):
        connection, self.connection = self.connection, None
        if connection:
            with suppress(*ERRORS):
                connection.close()


def require(violations):
    for text in violations:
        raise Violation(text)
