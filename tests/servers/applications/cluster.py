"""The running playground, and the applications on it."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
import urllib.request

from common import connect, snippet

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
TABLES = ["CREATE TABLE item (name VARCHAR(60) PRIMARY KEY)", "CREATE TABLE gate (n SERIAL PRIMARY KEY)"]
SCHEMAS = {
    "mysql": [
        "CREATE TABLE own_port (port INT PRIMARY KEY)",
        "CREATE FUNCTION add_item(n TEXT) RETURNS INT DETERMINISTIC BEGIN INSERT INTO item VALUES (n); RETURN 1; END",
        "CREATE VIEW located AS SELECT name, port FROM item, own_port",
    ],
    "postgresql": [
        "CREATE FUNCTION add_item(text) RETURNS int LANGUAGE sql AS 'INSERT INTO item VALUES ($1) RETURNING 1'",
        "CREATE VIEW located AS SELECT name, inet_server_port() AS port FROM item",
    ],
}


def until(check):
    """Repeats a check that a starved machine can fail."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return check()
        except (AssertionError, OSError, StopIteration):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def send(number, pids):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Cluster:
    def __init__(self, plimsoll, ready):
        self.plimsoll, self.ready_file = plimsoll, pathlib.Path(ready)
        self.routers, self.dead = self.ready["routers"], None
        self.scheme = "mysql" if self.routers else "postgresql"

    def create_schema(self):
        self.run(self.source, "CREATE DATABASE shop", database="" if self.routers else "postgres")
        self.run(self.source, *TABLES, *SCHEMAS[self.scheme])
        self.catch_up()
        for server in self.servers if self.routers else []:
            self.run(server, "SET sql_log_bin = 0", "INSERT INTO own_port VALUES (@@port)", "COMMIT")

    @property
    def ready(self):
        return json.loads(self.ready_file.read_text())

    @property
    def servers(self):
        return [one for one in self.ready["servers"] if one["name"] != self.dead]

    @property
    def source(self):
        def is_source(server):
            with contextlib.suppress(OSError), HTTP.open(f"http://{server['agent']['http']}/v1/role"):
                return True

        return until(lambda: next(filter(is_source, self.servers)))

    @property
    def replicas(self):
        source = self.source
        return [one for one in self.servers if one["name"] != source["name"]]

    def url(self, server, database="shop"):
        return f"{self.scheme}://{server['user']}:{server['password']}@{server['host']}:{server['port']}/{database}"

    def run(self, server, *statements, database="shop"):
        with connect(self.url(server, database)) as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return cursor.description and cursor.fetchall()

    def catch_up(self):
        token = until(lambda: json.load(HTTP.open(f"http://{self.source['agent']['http']}/v1/token")))["token"]
        for replica in self.replicas:
            for path in (f"wait?after={token}", "role?is=replica"):
                until(lambda: HTTP.open(f"http://{replica['agent']['http']}/v1/{path}").close())
        return token

    @contextlib.contextmanager
    def lagging(self):
        """The replicas catch up, and then apply nothing until the end of the block."""
        self.catch_up()
        with contextlib.ExitStack() as stack:
            for replica in self.replicas:
                if self.routers:
                    stack.enter_context(connect(self.url(replica))).cursor().execute("LOCK TABLES gate READ")
                else:
                    # Replay cancels only queries in the database that it changes.
                    self.run(replica, "SELECT pg_wal_replay_pause()", database="template1")
                    stack.callback(self.run, replica, "SELECT pg_wal_replay_resume()", database="template1")
            self.run(self.source, "INSERT INTO gate VALUES (DEFAULT)")
            yield

    def switch_over(self):
        command = [self.plimsoll, "switchover", "--coordinator", self.ready["coordinators"][0]["http"]]

        def attempt():
            done = subprocess.run(command, capture_output=True)
            assert done.returncode == 0, done

        until(attempt)

    @contextlib.contextmanager
    def source_lost(self, frozen):
        """Its server dies. Its agent and the `frozen` backends answer nothing, as on a lost host."""

        def can_fail_over():
            status = json.load(HTTP.open(f"http://{self.ready['coordinators'][0]['http']}/v1/status"))
            assert status["protection"] == "protected", status

        until(can_fail_over)
        source = self.source
        self.dead, killed, frozen = source["name"], [source["pid"]], [source["agent"]["pid"], *frozen]
        if not self.routers:
            killed = [int(pathlib.Path(source["data_directory"], "postmaster.pid").read_text().split()[0])]
            killed += {pid for (pid,) in self.run(source, "SELECT pid FROM pg_stat_activity")} - {*frozen}

        def has_ended(pid):
            """Its sockets close with its last thread."""
            status = pathlib.Path(f"/proc/{pid}/status")
            assert not status.exists() or all(part in status.read_text() for part in ("zombie", "Threads:\t1\n"))

        try:
            send(signal.SIGSTOP, frozen)
            send(signal.SIGKILL, killed)
            until(lambda: [has_ended(pid) for pid in killed])
            yield
        finally:
            send(signal.SIGKILL, frozen)

    @property
    def environment(self):
        entries = (f"{one['host']}:{one['port']}=http://{one['agent']['http']}" for one in self.servers)
        return {"PLIMSOLL_POSTGRES": ",".join(entries)}

    @contextlib.contextmanager
    def application(self, command, heading, server, environment):
        """Yields its port. Without the manual's heading, it does not use the package."""
        script, *arguments = command.split()
        command = ["node" if script.endswith(".js") else sys.executable, pathlib.Path(__file__).with_name(script)]
        own = {"URL": self.url(server), "SNIPPET": snippet(heading, self.scheme) if heading else "", **environment}
        with subprocess.Popen([*command, *arguments], env=os.environ | own, stdout=subprocess.PIPE) as process:
            try:
                yield int(process.stdout.readline())
            finally:
                process.kill()
