#!/usr/bin/env python3
"""Archives what a released binary stores for a PostgreSQL source, and an invitation. See ../README.md.

usage: postgres_source.py BINARY OUTPUT_DIR
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path

from cluster import AGENTS, Cluster, describe_log, http, pack, run, stored_state, until

YEAR_2100_MICROS = 4_102_444_800_000_000
OF_THIS_HOST = shutil.ignore_patterns(".s.PGSQL*", "postgres-environment", "postgres-stderr", "*.log")


def write(cluster: Cluster, source: str) -> None:
    server = cluster.server(source)
    url = "postgres://{user}:{password}@{host}:{port}/app".format(**server)
    rows = "CREATE TABLE IF NOT EXISTS notes (note text); INSERT INTO notes SELECT md5(n::text) FROM generate_series(1, 1200) n"
    until(f"{source} takes writes", lambda: run("psql", "-X", url, "-c", rows))
    cluster.tokens.append(http(cluster.agent(source), "/v1/token")["token"])


def invite(cluster: Cluster) -> str:
    """The playground has neither `coordinator.join` nor an HTTP token, which an invitation needs."""
    text = (cluster.dir / "conf/coordinator-1.toml").read_text()
    config = cluster.dir / "conf/inviting.toml"
    text = text.replace("[coordinator]", '[coordinator]\njoin = "127.0.0.1:7102"')
    config.write_text(text.replace("open = true", 'token_file = "secret"'))
    command = run(cluster.binary, "invite", "--witnesses", "1", "--config", config)
    for file in (cluster.dir / "coordinator-1/invitations").glob("*.json"):
        text = file.read_text()
        file.write_text(text.replace(str(json.loads(text)["expires"]), str(YEAR_2100_MICROS)))
    return command.split()[-1]


def main(released: str, output: str) -> None:
    with tempfile.TemporaryDirectory(prefix="plimsoll-") as name:
        home = Path(name)
        # PostgreSQL does not run as root.
        home.chmod(0o755)
        binary, stored = Path(shutil.copy(released, home / "plimsoll")), home / "stored"
        cluster = Cluster(binary, "postgresql", home, ["--witnesses", "1", "--postgres-option", "wal_segment_size=1MB"])
        try:
            until("the playground starts", cluster.ready)
            write(cluster, "s1")
            for source in ["s2", "s1"]:
                until(f"switchover to {source}", lambda: cluster.order("switchover", "--to", source))
                write(cluster, source)
            write(cluster, "s1")
            run(binary, "log", "archive", "--config", cluster.dir / "conf/s1-agent.toml", cluster.dir / "s1-agent/log")
            expected = {"tokens": cluster.tokens, "events": http(cluster.coordinator(), "/v1/events")}
        finally:
            cluster.process.terminate()
            cluster.process.wait()
        expected["invitation"] = invite(cluster)
        for name in [*AGENTS, "coordinator-1", "conf"]:
            shutil.copytree(cluster.dir / name, stored / name, ignore=OF_THIS_HOST)
        shutil.copytree(home / "archive", stored / "archive")
        run(binary, "log", "fetch", "--archive", f"file://{home}/archive", home / "fetched")
        expected["archive"] = describe_log(binary, home, "fetched")["dump"]
        expected["logs"] = {name: describe_log(binary, cluster.dir, f"{name}/log") for name in AGENTS}
        expected["store"] = stored_state(stored / "coordinator-1/coordinator.redb")
        (stored / "expected.json").write_text(json.dumps(expected, indent=1))
        pack(stored, home, Path(output) / "postgresql.tar.xz")


if __name__ == "__main__":
    main(*sys.argv[1:])
