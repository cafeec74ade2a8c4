#!/usr/bin/env python3
"""Runs a cluster of a released binary and archives what it stored. See ../README.md.

usage: cluster.py BINARY mariadb|mysql OUTPUT_DIR [PLAYGROUND_FLAG ...]
"""

import json
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pymysql

AGENTS = ["s1-agent", "s2-agent", "s3-agent", "witness-1"]
PATHS = {
    "coordinator": """/healthz /metrics /v1/status /v1/replica /v1/throttle /v1/quorum /v1/quorum/degrade
        /v1/members/x/add /v1/members/x/remove /v1/members/x/replace /v1/timestamps
        /v1/timestamps/x/replace /v1/upgrade/finalize /v1/successors /v1/switchover /v1/promote""",
    "agent": """/healthz /metrics /v1/status /v1/token /v1/wait /v1/throttle /v1/role /v1/rewind /v1/adopt
        /v1/native /v1/verify /v1/changes /v1/consumers /v1/consumers/x""",
    "router": """/healthz /metrics /v1/status /v1/query /v1/transactions /v1/transactions/x/commit
        /v1/transactions/x/rollback /v1/openapi.json""",
}
# The second table has no key, so a transaction that is applied twice shows.
SCHEMA = """CREATE DATABASE shop;
CREATE TABLE shop.orders (id INT PRIMARY KEY, total DECIMAL(12,2), placed DATETIME(6),
  note TEXT, raw VARBINARY(8)) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
CREATE TABLE shop.events (number INT, kind VARCHAR(16)) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;"""
ROWS = [
    "SELECT CONCAT_WS('|', id, total, placed, CRC32(note), HEX(raw)) FROM shop.orders ORDER BY id",
    "SELECT CONCAT_WS('|', number, kind) FROM shop.events ORDER BY number, kind",
]
KEYED_WRITE = {"sql": "INSERT INTO shop.events VALUES (0, 'idempotent')"}
KEY = "written-by-the-release"


def run(*command, stdin=None, cwd=None):
    done = subprocess.run([str(part) for part in command], input=stdin, cwd=cwd, text=True, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def until(what, check):
    deadline, reason = time.monotonic() + 180, None
    while time.monotonic() < deadline:
        try:
            if found := check():
                return found
        except (OSError, RuntimeError) as error:
            reason = error
        time.sleep(0.2)
    raise TimeoutError(f"{what}: {reason}")


def request(address, path, body=None, headers=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json", **(headers or {})}
    asked = urllib.request.Request(f"http://{address}{path}", data, headers, method=method)
    return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(asked, timeout=40)


def http(*arguments, **options):
    return json.load(request(*arguments, **options))


def methods(address, path):
    try:
        request(address, path, method="PATCH")
    except urllib.error.HTTPError as refusal:
        assert refusal.code == 405, (path, refusal)
        return sorted(refusal.headers["allow"].split(","))
    raise AssertionError(f"PATCH {path} was accepted")


def paths(role: str, address: str) -> list[str]:
    """The first release's paths, and those in the OpenAPI document that later releases serve."""
    try:
        described = http(address, "/v1/openapi.json")["paths"]
    except urllib.error.HTTPError:
        described = {}
    return sorted({*PATHS[role].split(), *(re.sub(r"\{\w+\}", "x", path) for path in described)})


class Cluster:
    def __init__(self, binary, flavor, home, flags):
        self.binary, self.flavor, self.home, self.dir = binary, flavor, home, home / "cluster"
        self.orders, self.tokens = 0, []
        options = ['segment = "64KiB"', 'recompress_after = "1s"', f'archive = "file://{home}/archive"']
        (home / "archive").mkdir()
        self.process = subprocess.Popen(
            [binary, "playground", "--server", flavor, "--keep", *flags]
            + ["--promote", "manual", "--dir", self.dir, "--ready-file", home / "ready.json"]
            + [f"--agent-option={option}" for option in options]
        )

    def ready(self):
        return json.loads((self.home / "ready.json").read_text())

    def server(self, name):
        return next(server for server in self.ready()["servers"] if server["name"] == name)

    def agent(self, name):
        return self.server(name)["agent"]["http"]

    def coordinator(self):
        return self.ready()["coordinators"][0]["http"]

    def order(self, *arguments):
        return run(self.binary, *arguments, "--coordinator", self.coordinator())

    def sql(self, name, statements):
        server = self.server(name)
        login = [f"-h{server['host']}", f"-P{server['port']}", f"-u{server['user']}", f"-p{server['password']}"]
        options = ["--no-defaults", "--default-character-set=utf8mb4", "--batch", "--raw", "-N"]
        return run("mariadb", *options, *login, stdin=statements)

    def write(self, source):
        """Commits more than a segment of row changes, and records a token once all replicas have them."""
        statements = []
        for n in range(self.orders + 1, self.orders + 21):
            note = f"CONCAT('żółć ', {', '.join(f'SHA2({n * 100 + part}, 512)' for part in range(6))})"
            statements.append(
                f"BEGIN; INSERT INTO shop.orders VALUES ({n}, -{n}.25, '2024-02-29 12:00:00.{n:06}', {note}, X'00FF');"
                f"INSERT INTO shop.events VALUES ({n}, 'placed'); COMMIT;"
                f"UPDATE shop.orders SET total = total + 100, raw = NULL WHERE id = {n};"
                f"DELETE FROM shop.orders WHERE id = {n} AND id % 4 <> 0;"
            )
        self.orders += 20
        self.sql(source, "\n".join(statements))
        token = http(self.agent(source), "/v1/token")["token"]
        for name in {"s1", "s2", "s3"} - {source}:
            until(f"{name} applies", lambda: http(self.agent(name), f"/v1/wait?after={token}&timeout=5s"))
        self.tokens.append(token)

    def dump(self, name):
        """One statement a line. Values are hexadecimal, so they need no quoting."""
        lines = ["SET sql_log_bin = 0"]
        if self.flavor == "mysql" and (gtids := "".join(self.sql(name, "SELECT @@gtid_executed").split())):
            lines.append(f"SET GLOBAL gtid_purged = '{gtids}'")
        for schema in ["plimsoll", "shop"]:
            lines += [f"DROP DATABASE IF EXISTS {schema}", f"CREATE DATABASE {schema} CHARACTER SET utf8mb4", f"USE {schema}"]
            for table in self.sql(name, f"SHOW TABLES FROM {schema}").split():
                create = self.sql(name, f"SHOW CREATE TABLE {schema}.{table}").split("\t", 1)[1]
                lines.append(" ".join(create.split()))
                columns = [line.split("\t")[0] for line in self.sql(name, f"SHOW COLUMNS FROM {schema}.{table}").splitlines()]
                values = ", ".join(f"IFNULL(CONCAT('UNHEX(''', HEX(CAST(`{c}` AS BINARY)), ''')'), 'NULL')" for c in columns)
                for row in self.sql(name, f"SELECT CONCAT_WS(', ', {values}) FROM {schema}.{table}").splitlines():
                    lines.append(f"INSERT INTO {table} VALUES ({row})")
        return "".join(f"{line};\n" for line in lines)

    def dump_postgres(self, server: dict) -> str:
        """The database of a PostgreSQL replica that has applied the last write, as plain statements."""
        wait = f"/v1/wait?after={self.tokens[-1]}&timeout=5s"
        until("PostgreSQL applies", lambda: http(server["agent"]["http"], wait))
        password = (self.dir / "conf/postgres-password").read_text()
        text = run("pg_dump", "--inserts", f"postgres://postgres:{password}@{server['host']}:{server['port']}/app")
        return re.sub(r"(?m)^\\.*\n", "", text)

    def stop(self, pid, how):
        os.kill(pid, how)
        until(f"process {pid} ends", lambda: not Path(f"/proc/{pid}").exists())


def make_history(cluster, stored):
    """Three epochs, a removed member, a consumer, and backups of the replicas that lie behind the log."""
    cluster.sql("s1", SCHEMA)
    cluster.write("s1")
    hosts = {server["member"] for server in http(cluster.coordinator(), "/v1/status")["timestamps"]["servers"]}
    if "witness-2" in hosts:
        cluster.order("timestamp", "replace", "witness-2", "--with", min({"s1", "s2", "s3", "witness-1"} - hosts))
    cluster.order("member", "remove", "witness-2")
    cluster.stop(cluster.ready()["witnesses"][1]["agent"]["pid"], signal.SIGTERM)
    request(cluster.agent("s2"), "/v1/changes?consumer=billing&from=earliest").close()
    http(cluster.agent("s2"), "/v1/consumers/billing", {"token": cluster.tokens[0]})

    cluster.stop(cluster.server("s1")["pid"], signal.SIGKILL)
    until("failover to s2", lambda: cluster.order("switchover", "--to", "s2"))
    run(cluster.binary, "playground", "restart", "--dir", cluster.dir, "s1")
    cluster.write("s2")
    until("switchover to s1", lambda: cluster.order("switchover", "--to", "s1"))

    router = cluster.ready()["routers"][0]["http"]
    answer = until("a write over HTTP", lambda: http(router, "/v1/query", KEYED_WRITE, {"Idempotency-Key": KEY}))
    cluster.sql("s1", "XA START 'x'; INSERT INTO shop.events VALUES (0, 'xa'); XA END 'x'; XA PREPARE 'x';")
    cluster.write("s1")
    for name in ["s2", "s3"]:
        (stored / f"{name}.sql").write_text(cluster.dump(name))
    for server in cluster.ready().get("postgres", []):
        (stored / f"{server['name']}.sql").write_text(cluster.dump_postgres(server))
    cluster.sql("s1", "XA COMMIT 'x'; CREATE INDEX by_kind ON shop.events (kind);")
    cluster.write("s1")
    return {"key": KEY, "request": KEYED_WRITE, "answer": answer}


def binlog_commits(server: dict[str, Any]) -> list[tuple[str, str]]:
    """The position after each XID event at the member's binlog port, and that event."""
    binlog_dump, non_blocking, rotate, xid = 0x12, 1, 4, 16
    host, port = server["agent"]["binlog"].split(":")
    reader: Any = pymysql.connect(host=host, port=int(port), user=server["user"], password=server["password"])
    reader.query("SET @master_binlog_checksum = 'CRC32', @mariadb_slave_capability = 4")
    file, commits = f"plimsoll.{1:020}", []
    reader._execute_command(binlog_dump, struct.pack("<IHI", 4, non_blocking, 0) + file.encode())
    while not (packet := reader._read_packet()).is_eof_packet():
        event = packet.get_all_data()[1:]
        if event[4] == rotate:
            file = event[27:-4].decode()
        elif event[4] == xid:
            commits.append((f"{file}:{int.from_bytes(event[13:17], 'little')}", event.hex()))
    return commits


def pack(stored: Path, home: Path, archive: Path) -> None:
    """Archives `stored`, with a neutral name in place of the temporary directory `home`."""
    for file in filter(Path.is_file, stored.rglob("*")):
        if file.suffix in (".toml", ".json", ".conf"):
            file.write_bytes(file.read_bytes().replace(bytes(home), b"/srv/plimsoll"))
        assert bytes(home) not in file.read_bytes(), f"{file} names the temporary directory"
    run("tar", "--sort=name", "--owner=0", "--group=0", "-cJf", archive, "-C", stored, ".")


def observe(cluster):
    """What the running release answers."""
    record = cluster.home / "timestamps"
    config = cluster.dir / "conf/coordinator-1.toml"
    # Takes the timestamp servers far beyond the last transaction.
    cluster.order("timestamp", "measure", "--config", config, "--run", "65536", "--seconds", "1", "--record", record)
    addresses = {"coordinator": cluster.coordinator(), "agent": cluster.agent("s2"), "router": cluster.ready()["routers"][0]["http"]}
    return {
        "highest_timestamp": max(int(line.split()[3]) for line in record.read_text().splitlines()),
        "tokens": cluster.tokens,
        "rows": {query: cluster.sql("s1", query).splitlines() for query in ROWS},
        "binlog": binlog_commits(cluster.server("s2")),
        "consumers": http(cluster.agent("s2"), "/v1/consumers"),
        "status": {role: http(address, "/v1/status") for role, address in addresses.items()},
        "routes": {role: {path: methods(at, path) for path in paths(role, at)} for role, at in addresses.items()},
    }


def stored_state(store):
    """The JSON in the store's file. Freed pages hold older ones; each follows its revision, a u64."""
    data, states = store.read_bytes(), {}
    for found in re.finditer(rb'\{"cluster":"', data):
        revision = int.from_bytes(data[found.start() - 8 : found.start()], "little")
        states[revision] = json.JSONDecoder().raw_decode(data[found.start() :].decode("latin-1"))[0]
    return {"revision": max(states), "state": states[max(states)]}


def describe_log(binary, parent, log):
    """`log` is relative to `parent`, because the output has the paths of the segments."""
    outputs = {name: run(binary, "log", name, "--json", log, cwd=parent) for name in ["verify", "stat", "ls", "dump"]}
    return {name: [json.loads(line) for line in output.splitlines()] for name, output in outputs.items()}


def main(released, flavor, output, *flags):
    with tempfile.TemporaryDirectory(prefix="plimsoll-") as home:
        home = Path(home)
        # PostgreSQL does not run as root.
        home.chmod(0o755)
        binary, stored = Path(shutil.copy(released, home / "plimsoll")), home / "stored"
        stored.mkdir()
        cluster = Cluster(binary, flavor, home, ["--witnesses", "2", "--routers", "1", *flags])
        try:
            ready = until("the playground starts", cluster.ready)
            expected = {"keyed_write": make_history(cluster, stored), **observe(cluster)}
            until("the archive is written", lambda: http(cluster.agent("s1"), "/v1/status")["log"]["archived"])
            cluster.stop(ready["coordinators"][0]["pid"], signal.SIGTERM)
            # One log is left as by a crash.
            cluster.stop(cluster.server("s3")["agent"]["pid"], signal.SIGKILL)
        except BaseException:
            for log in sorted((cluster.dir / "output").glob("*.log")):
                print(f"---- {log.name}", *log.read_text().splitlines()[-6:], sep="\n")
            raise
        finally:
            cluster.process.terminate()
            cluster.process.wait()
        for name in [*AGENTS, "coordinator-1", *(f"{server['name']}-agent" for server in ready.get("postgres", []))]:
            shutil.copytree(cluster.dir / name, stored / name)
        shutil.copytree(cluster.dir / "conf", stored / "conf", ignore=shutil.ignore_patterns("*.cnf", "*.sql"))
        shutil.copytree(home / "archive", stored / "archive")
        run(binary, "log", "fetch", "--archive", f"file://{home}/archive", home / "fetched")
        expected["archive"] = describe_log(binary, home, "fetched")["dump"]
        expected["logs"] = {name: describe_log(binary, cluster.dir, f"{name}/log") for name in AGENTS}
        for log in expected["logs"].values():
            counter, server = map(int, log["dump"][-1]["timestamp"].split("."))
            expected["highest_timestamp"] = max(expected["highest_timestamp"], counter << 8 | server)
        expected["store"] = stored_state(stored / "coordinator-1/coordinator.redb")
        (stored / "expected.json").write_text(json.dumps(expected, indent=1))
        pack(stored, home, Path(output) / f"{flavor}.tar.xz")


if __name__ == "__main__":
    main(*sys.argv[1:])
