#!/usr/bin/env python3
"""Archives the state directories of a released `tail --source` and `mirror`, with their source's binlog. Needs root.

usage: commands.py BINARY OUTPUT_DIR
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import pack, run, until

HOST, PORT = "127.33.0.3", "13306"
SOURCE = f"mysql://reader@{HOST}:{PORT}/shop"
TARGET = f"postgres://plimsoll@{HOST}:15432/app"
# The binlog has no column names or signs, so the commands need their logged table definitions.
SCHEMA = """CREATE USER reader; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader;
CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, n INT UNSIGNED); INSERT INTO shop.t VALUES (1, 1)"""
# Read while the commands run, then written after they have stopped.
BEFORE = "ALTER TABLE shop.t ADD note CHAR(9) FIRST; INSERT INTO shop.t VALUES ('before', 3, 3)"
AFTER = "INSERT INTO shop.t VALUES ('after', 4, 3000000000); ALTER TABLE shop.t CHANGE note remark CHAR(9)"


@contextlib.contextmanager
def running(command: list[Any], **options: Any) -> Iterator[None]:
    process = subprocess.Popen([str(part) for part in command], **options)
    try:
        yield
    finally:
        process.terminate()
        process.wait()


def record(binary: Path, home: Path, stored: Path) -> None:
    def sql(statements: str) -> str:
        return run("mariadb", "--no-defaults", "-NS", home / "socket", stdin=statements)

    def has(ids: str) -> bool:
        return run("psql", "-XAt", TARGET, "-c", "SELECT id FROM shop.t ORDER BY id").split() == ids.split()

    def printed(words: str) -> None:
        until(words, lambda: words in (home / "tail").read_text())

    until("MariaDB starts", lambda: sql("SELECT 1"))
    sql(SCHEMA)
    postgres = TARGET.replace("plimsoll", "postgres").replace("/app", "/postgres")
    until("PostgreSQL starts", lambda: run("psql", "-X", postgres, "-c", "CREATE ROLE plimsoll LOGIN"))
    run("psql", "-X", postgres, "-c", "CREATE DATABASE app OWNER plimsoll")
    env = {"HOME": str(stored), "PLIMSOLL_PASSWORD": "pw", "PGPASSWORD": "pw"}
    sql("SET PASSWORD FOR reader = PASSWORD('pw')")
    mirror = [binary, "mirror", SOURCE, TARGET, "--state-dir", stored / "mirror", "--resync"]
    with running(mirror, env=env):
        until("the copy", lambda: has("1"))
    # A gap in the mirror's log.
    sql("INSERT INTO shop.t VALUES (2, 2); FLUSH BINARY LOGS")
    until("the purge", lambda: len(sql("PURGE BINARY LOGS TO 'binlog.000002'; SHOW BINARY LOGS").splitlines()) == 1)
    with (
        (home / "tail").open("w") as out,
        running([binary, "tail", "--source", SOURCE, "--snapshot"], env=env, stdout=out),
        running(mirror, env=env),
    ):
        until("the second copy", lambda: has("1 2"))
        printed("snapshot_end")
        sql(BEFORE)
        printed("before\",")
        until("the change", lambda: has("1 2 3"))
        config = next(stored.glob(".local/state/plimsoll/*/plimsoll.toml"))
        lsn = int(re.findall(r'"lsn":(\d+)', (home / "tail").read_text())[-1])

        def is_acknowledged() -> bool:
            status = run(binary, "status", "--json", "--config", config)
            return int(re.findall(r'"acknowledged_lsn": ?(\d+)', status)[0]) >= lsn

        until("the acknowledgement", is_acknowledged)
    dump = run("pg_dump", "--inserts", TARGET)
    (stored / "target.sql").write_text(re.sub(r"(?m)^\\.*\n", "", dump))
    sql(AFTER)
    tables = run("mariadb-dump", "--no-defaults", "--compact", "-S", home / "socket", "-B", "shop")
    (stored / "source.sql").write_text(re.sub(r"(?m)^/\*M!.*\n", "", tables))


def main(released: str, output: str) -> None:
    with tempfile.TemporaryDirectory(prefix="plimsoll-") as name:
        home = Path(name)
        home.chmod(0o755)
        binary, stored, data, target = Path(released).resolve(), home / "stored", home / "data", home / "target"
        (stored / "binlog").mkdir(parents=True)
        target.mkdir()
        shutil.chown(target, "nobody")
        programs = Path(run("pg_config", "--bindir").strip())
        subprocess.run([programs / "initdb", "-Upostgres", "-EUTF8", "-Atrust", target], user="nobody", cwd="/", check=True)
        options = ["--no-defaults", f"--datadir={data}", "--user=root"]
        run("mariadb-install-db", *options, "--skip-test-db")
        options += [f"--socket={home}/socket", f"--bind-address={HOST}", f"--port={PORT}", "--skip-name-resolve"]
        with (
            running(["mariadbd", *options, "--log-bin=binlog", "--binlog-format=ROW", "--server-id=1"]),
            running([programs / "postgres", "-D", target, "-h", HOST, "-p15432", "-k", ""], user="nobody", cwd="/"),
        ):
            record(binary, home, stored)
        for file in data.glob("binlog.*"):
            shutil.copy(file, stored / "binlog")
        pack(stored, home, Path(output) / "commands.tar.xz")


if __name__ == "__main__":
    os.umask(0o022)
    main(*sys.argv[1:])
