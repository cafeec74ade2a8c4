"""Checks applications that follow the manual. Arguments: the plimsoll binary, a ready file, and stacks (default: all).

Each application has the routes /ROUTE/NAME:

    read                   the port of the server that has the row, in a list
    plain, transaction     insert the row
    late                   inserts it after the response's headers
    unseen                 inserts it on a connection without the package
    mixed                  the same, after another write with the package
    semantics              what it observes in transactions, row counts and errors
"""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import subprocess
import sys
import threading
import uuid
import zlib
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, until
from common import connect

HEADER = "Plimsoll-Timestamp"
# Each has its own connection.
WORKER_THREADS = 4
FLASK, FASTAPI = "SQLAlchemy with Flask", "SQLAlchemy with FastAPI"
# The command, and the heading of its snippet.
BOTH = {
    "django": ("django_app.py", "Django"),
    "knex": ("express_app.js knex", "Knex"),
    "sequelize": ("express_app.js sequelize", "Sequelize"),
}
STACKS = {
    "mysql": {
        **BOTH,
        "django-asgi": ("django_app.py asgi pymysql", "Django"),
        "flask": ("sqlalchemy_app.py flask pymysql", FLASK),
        "flask-mysqlclient": ("sqlalchemy_app.py flask mysqldb", FLASK),
        "fastapi": ("sqlalchemy_app.py fastapi asyncmy", FASTAPI),
        "celery": ("sqlalchemy_app.py celery pymysql", FLASK),
        "mysql2": ("express_app.js driver", "Express with mysql2"),
    },
    "postgresql": {
        **BOTH,
        "django-asgi": ("django_app.py asgi pool", "Django"),
        "flask": ("sqlalchemy_app.py flask psycopg", FLASK),
        "fastapi": ("sqlalchemy_app.py fastapi psycopg", FASTAPI),
        "fastapi-asyncpg": ("sqlalchemy_app.py fastapi asyncpg", FASTAPI),
        "celery": ("sqlalchemy_app.py celery psycopg", FLASK),
        "pg": ("express_app.js driver", "Express with pg"),
    },
}


class Failed(Exception):
    pass


def call(port, method, route, name, headers=()):
    """Returns the body, and the next request's headers for an API client and for a browser."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, f"/{route}/{name}", headers=dict(headers))
        response = connection.getresponse()
        if response.status != 200:
            raise Failed(f"{method} /{route}: {response.status}")
        cookies = "; ".join(cookie.split(";")[0] for cookie in response.headers.get_all("Set-Cookie", []))
        return json.load(response), {HEADER: response.getheader(HEADER, "")}, {"Cookie": cookies}


def forged(token, byte):
    fields = bytearray(base64.urlsafe_b64decode(token[1:] + "=")[:16])
    fields[byte] ^= 0x40
    return "a" + base64.urlsafe_b64encode(fields + zlib.crc32(b"a" + fields).to_bytes(4, "big")).decode()[:27]


class Stack:
    """One instance writes, and another reads through the other router."""

    def __init__(self, name, processes):
        self.name, self.reads = name, 0
        self.command, self.heading = STACKS[cluster.scheme][name]
        self.writer, self.reader = (
            processes.enter_context(cluster.application(self.command, self.heading, at, cluster.environment))
            for at in cluster.routers or cluster.servers[:2]
        )

    def write(self, route="plain", method="POST", headers=()):
        name = uuid.uuid4().hex
        return name, *call(self.writer, method, route, name, headers)[1:]

    def read(self, name, headers, what="read"):
        ports, *following = call(self.reader, "GET", "read", name, headers)
        # Not an assertion, which `until` would repeat.
        if not ports:
            raise RuntimeError(f"{self.name}: {what} is stale with {headers}")
        self.reads += 1
        return ports[0], *following

    def write_and_read(self):
        name, header, cookies = self.write("transaction" if self.reads % 8 else "plain")
        return [self.read(name, headers)[0] for headers in (header, cookies, header, header)]

    def replicas_serve_reads(self):
        name, header, cookies = self.write()
        assert header[HEADER] and "___" not in header[HEADER][1:4], f"{self.name}: no token after a commit"
        cluster.catch_up()
        ports = [self.read(name, headers)[0] for headers in [header, cookies, {}] * 10]
        at_source = ports.count(cluster.source["port"])
        assert at_source <= 3, f"{self.name}: the source served {at_source} of 30 reads"

    def compare_with_stock(self):
        with contextlib.ExitStack() as processes:

            def start(heading, server, command=self.command):
                return processes.enter_context(cluster.application(command, heading, server, {}))

            stock, on_plain_server = start(None, cluster.source), start(self.heading, cluster.source)
            # Under ASGI each request of Django connects and queries the source, which makes its session fresh.
            control = start(None, (cluster.routers or cluster.replicas)[1], self.command.replace("asgi", ""))
            expected = call(stock, "POST", "semantics", uuid.uuid4().hex)[0]
            for port in (self.writer, on_plain_server):
                for method in ("GET", "POST"):
                    found = call(port, method, "semantics", uuid.uuid4().hex)[0]
                    assert found == expected, f"{self.name}, {method}: {found}, without the package {expected}"

            def is_stale():
                cluster.catch_up()
                for _ in range(WORKER_THREADS):
                    call(control, "GET", "read", "first")
                with cluster.lagging():
                    name, header, _ = self.write()
                    assert not call(control, "GET", "read", name, header)[0], f"{self.name}: the control is fresh"

            until(is_stale)

    @contextlib.contextmanager
    def lagging(self):
        """Yields a header that the replicas have applied. A session that has just read at the source cannot be stale."""
        name, header, _ = self.write()
        cluster.catch_up()
        for _ in range(WORKER_THREADS):
            self.read(name, header)
        with cluster.lagging():
            yield header

    def doubtful_writes_are_read(self):
        def committed(name):
            assert cluster.run(cluster.source, f"SELECT 1 FROM item WHERE name = '{name}'")

        for route, method, client in [
            *((route, "POST", client) for route in ("late", "unseen") for client in (0, 1)),
            ("transaction", "GET", 0),
            ("mixed", "POST", 1),
        ]:
            with self.lagging() as old:
                name, *clients = self.write(route, method, old)
                until(lambda: committed(name))
                self.read(name, {**old, **clients[client]}, route)
        with self.lagging():
            slower, (name, *_) = self.write()[2], self.write()
            self.read(name, slower, "a read after overlapping requests")

    def bad_tokens_are_harmless(self):
        with self.lagging() as old:
            future = forged(old[HEADER], 8)
            for token in (future, "x */ DROP TABLE item -- "):
                following = self.read(self.write()[0], {HEADER: token})[1]
            # Lists with a token of another cluster, alone and beside this one's.
            name, fresh, _ = self.write()
            for token in (f"b.{forged(future, 0)}", f"b.{forged(future, 0)}.{fresh[HEADER]}"):
                self.read(name, {HEADER: token})
            # A job returns no token.
            replaced = self.name == "celery" or following[HEADER].removeprefix("c.")[:6] == old[HEADER][:6]
            assert replaced, f"{self.name}: {following} stays"
            assert self.write(headers={HEADER: future})[1][HEADER] != future, f"{self.name}: a forged token stays"

    def keep_writing(self, done):
        """Returns how many requests failed."""
        failed = 0
        while not done.wait(0.02):
            try:
                self.write_and_read()
            except Failed:
                failed += 1
        return failed


def with_lag(stacks, rounds):
    for _ in range(rounds):
        with cluster.lagging():
            list(threads.map(lambda stack: [stack.write_and_read() for _ in range(12)], stacks))


def old_tokens_hide_no_write(stacks):
    with cluster.lagging():
        cluster.run(cluster.source, "INSERT INTO item VALUES ('direct')")
        for stack in stacks:

            def is_found():
                assert call(stack.reader, "GET", "read", "direct", {HEADER: first_token})[0], stack.name

            until(is_found)


def switch_over(stacks):
    done = threading.Event()
    failures = threads.map(lambda stack: stack.keep_writing(done), stacks)
    try:
        cluster.switch_over()
        cluster.catch_up()
    finally:
        done.set()
    for stack, failed in zip(stacks, failures):
        print(f"{stack.name}: {failed} requests failed in the switchover")
        # On a starved machine, the one that has begun can outlast the switchover's wait.
        assert failed <= 1, f"{stack.name}: {failed} requests failed in the switchover"


def block_writes(stacks, processes):
    """Starts a write of each stack that waits for a lock. Returns them, and their PostgreSQL backends."""
    connection = processes.enter_context(contextlib.closing(connect(cluster.url(cluster.source))))
    connection.execute("BEGIN; LOCK item IN SHARE MODE")
    writes = [threads.submit(stack.write) for stack in stacks]

    def backends():
        waiting = "SELECT pid FROM pg_locks WHERE mode = 'RowExclusiveLock' AND NOT granted"
        pids = [pid for (pid,) in connection.execute(waiting)]
        assert len(pids) == len(stacks), pids
        return pids

    return writes, until(backends)


cluster = Cluster(*sys.argv[1:3])
cluster.create_schema()
first_token = cluster.catch_up()
with contextlib.ExitStack() as processes, ThreadPoolExecutor(20) as threads:
    stacks = [Stack(name, processes) for name in sys.argv[3:] or STACKS[cluster.scheme]]
    for stack in stacks:
        until(stack.replicas_serve_reads)
        stack.compare_with_stock()
        stack.doubtful_writes_are_read()
        until(stack.bad_tokens_are_harmless)
    script = pathlib.Path(__file__).with_name("sqlalchemy_transactions.py")
    subprocess.run([sys.executable, script, *sys.argv[1:3]], check=True)
    if not cluster.routers:
        command = ["node", pathlib.Path(__file__).with_name("pg_client.js"), cluster.url(cluster.source)]
        subprocess.run(command, env=os.environ | cluster.environment, check=True)
    old_tokens_hide_no_write(stacks)
    with_lag(stacks, 7)
    switch_over(stacks)
    with_lag(stacks, 7)
    before = [stack.write() for stack in stacks]
    cluster.catch_up()
    blocked, backends = ([], []) if cluster.routers else block_writes(stacks, processes)
    with cluster.source_lost(backends):
        # These begin while there is no source, and must wait for the next one.
        list(threads.map(Stack.write_and_read, stacks))
        for write in blocked:
            assert isinstance(write.exception(), Failed), "a write at the silent server must fail, not hang"
        for stack, (name, header, _) in zip(stacks, before):
            stack.read(name, header)
            until(stack.replicas_serve_reads)
        with_lag(stacks, 7)
    for stack in stacks:
        print(f"{stack.name}: 0 of {stack.reads} reads were stale")
