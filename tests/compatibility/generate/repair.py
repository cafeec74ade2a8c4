#!/usr/bin/env python3
"""Archives what a released agent stores when it repairs a former source that has a transaction of its own.

usage: repair.py BINARY OUTPUT_DIR
"""

import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from cluster import SCHEMA, Cluster, http, pack, run, until

TAIL = "SET GLOBAL rpl_semi_sync_master_enabled = 0; INSERT INTO shop.events VALUES (-2, 'saved'); DROP TABLE IF EXISTS shop.absent"


def main(released: str, output: str) -> None:
    with tempfile.TemporaryDirectory(prefix="plimsoll-") as name:
        home = Path(name)
        binary, stored = Path(shutil.copy(released, home / "plimsoll")), home / "stored"
        stored.mkdir()
        cluster = Cluster(binary, "mariadb", home, ["--agent-option=auto_repair = true"])
        try:
            until("the playground starts", cluster.ready)
            cluster.sql("s1", SCHEMA)
            cluster.write("s1")
            until("s2 is promotable", lambda: http(cluster.coordinator(), "/v1/status")["members"][1]["promotable"])
            # No agent sees that the source answers OK without the quorum.
            others = [cluster.server(other)["agent"]["pid"] for other in ["s2", "s3"]]
            for pid in others:
                os.kill(pid, signal.SIGSTOP)
            cluster.stop(cluster.server("s1")["agent"]["pid"], signal.SIGKILL)
            time.sleep(2)
            cluster.sql("s1", TAIL)
            cluster.stop(cluster.server("s1")["pid"], signal.SIGKILL)
            for pid in others:
                os.kill(pid, signal.SIGCONT)
            until("failover to s2", lambda: cluster.order("switchover", "--to", "s2"))
            for process in ["s1", "s1-agent"]:
                run(binary, "playground", "restart", "--dir", cluster.dir, process)
            data_dir = cluster.dir / "s1-agent"
            saved = until("the tail is saved", lambda: list(data_dir.glob("*.undecided")))[0]
            until("the repair is counted", (data_dir / "repairs.json").exists)
            for file in [*filter(Path.is_file, data_dir.glob(f"{saved.stem}.*")), data_dir / "repairs.json"]:
                (stored / file.name).write_bytes(file.read_bytes().replace(bytes(home), b"/srv/plimsoll"))
        finally:
            cluster.process.terminate()
            cluster.process.wait()
        pack(stored, home, Path(output) / "repair.tar.xz")


if __name__ == "__main__":
    main(*sys.argv[1:])
