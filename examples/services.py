"""Writes through one service and router, and reads through another pair: without the header, then with it.
A third service reads the same writes in PostgreSQL. With a PostgreSQL source, one service writes to the primary and
others read from a standby. Last, an order in one cluster and its payment in another share one header.

`cargo xtask example` installs what this needs and runs it.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pymysql

HEADER = "Plimsoll-Timestamp"
ORDERS = 10
EXAMPLES = Path(__file__).parent
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@contextmanager
def running(command: list[str | Path], **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    """Stops the process at the end of the block, and shows its errors if the block fails."""
    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(command, env=os.environ | environment, stdout=subprocess.PIPE, stderr=log)
        try:
            yield process
        except Exception:
            log.seek(0)
            sys.stderr.buffer.write(log.read())
            raise
        finally:
            process.terminate()
            process.communicate()


@contextmanager
def playground(plimsoll: str, flavor: str) -> Iterator[Path]:
    """Starts a source, a replica and what else the example needs, and yields the file with their addresses."""
    others = ["--witnesses", "1"] if flavor == "postgresql" else ["--routers", "2"]
    if "postgresql" not in flavor:
        others += ["--postgres-replicas", "1"]
    with tempfile.TemporaryDirectory() as directory:
        ready = Path(directory, "ready.json")
        options = ["--server", flavor, "--replicas", "1", *others]
        with running([plimsoll, "playground", *options, "--ready-file", ready]) as process:
            while not ready.exists():
                if process.poll() is not None:
                    raise RuntimeError("the playground did not start")
                time.sleep(0.1)
            yield ready


@contextmanager
def service(command: list[str | Path], server: dict[str, Any], **environment: str) -> Iterator[str]:
    """Starts a service that uses this router or server, and yields its URL."""
    keys = server.keys() & {"host", "port", "user", "password", "database"}
    settings = {f"DB_{key.upper()}": str(server[key]) for key in keys}
    with running(command, **settings, **environment) as process:
        port = process.stdout.readline().decode().strip() if process.stdout else ""
        if not port:
            raise RuntimeError(f"{command[-1]} did not start")
        yield f"http://127.0.0.1:{port}"


@contextmanager
def lagging_replica(servers: list[dict[str, Any]]) -> Iterator[None]:
    """Creates the table and locks it at the replica, which then serves reads but applies no writes."""
    source, replica = source_and_replica(servers)
    with connect(source) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE DATABASE shop")
        cursor.execute("CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, item VARCHAR(60) NOT NULL)")
    catch_up(source, replica)
    with connect(replica) as connection, connection.cursor() as cursor:
        cursor.execute("LOCK TABLES shop.orders READ")
        yield


def source_and_replica(servers: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [next(one for one in servers if one["role"] == role) for role in ("source", "replica")]


def catch_up(source: dict[str, Any], replica: dict[str, Any]) -> None:
    with HTTP.open(f"http://{source['agent']['http']}/v1/token") as response:
        token = json.load(response)["token"]
    HTTP.open(f"http://{replica['agent']['http']}/v1/wait?after={token}&timeout=60s").close()


def run_in_postgres(server: dict[str, Any], *statements: str) -> None:
    login = {key: server[key] for key in ("host", "port", "user", "password")}
    with psycopg.connect(**login, dbname=server["database"], autocommit=True) as connection:
        for statement in statements:
            connection.execute(statement)


def delay_replay(standby: dict[str, Any], delay: str) -> None:
    run_in_postgres(standby, f"ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'", "SELECT pg_reload_conf()")


def connect(server: dict[str, Any]) -> "pymysql.Connection[pymysql.cursors.Cursor]":
    return pymysql.connect(host=server["host"], port=server["port"], user=server["user"], password=server["password"])


def count_stale_reads(title: str, orders: str, reader: str, path: str, header: Callable[[str], str] | None) -> int:
    """`header` turns the write's token into the read's header."""
    print(f"\n{title}")
    stale = 0
    standby: list[bool] = []
    for number in range(ORDERS):
        with HTTP.open(f"{orders}/orders", data=b"item=anchor") as response:
            order, token = json.load(response)["id"], response.headers[HEADER]
        request = urllib.request.Request(f"{reader}{path}/{order}", headers={HEADER: header(token)} if header else {})
        try:
            with HTTP.open(request) as response:
                status, body = response.status, json.load(response)
                if "standby" in body:
                    standby.append(body["standby"])
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise
            status, stale = error.code, stale + 1
        if number == 0:
            print(f"  POST /orders      -> 201, order {order}, {HEADER}: {token}")
            print(f"  GET  {f'{path}/{order}':<12} -> {status}")
    print(f"  {stale} of {ORDERS} reads were stale")
    if standby:
        print(f"  the standby answered {standby.count(True)}, and the primary {standby.count(False)}")
    return stale


def show_routers(stack: ExitStack, cluster: dict[str, Any]) -> tuple[int, int]:
    """Returns the number of stale reads without the header, and with it."""
    stack.enter_context(lagging_replica(cluster["servers"]))
    orders = stack.enter_context(service([sys.executable, EXAMPLES / "python/orders.py"], cluster["routers"][0]))
    receipts = stack.enter_context(service(["node", EXAMPLES / "node/receipts.js"], cluster["routers"][1]))
    reports = stack.enter_context(service([sys.executable, EXAMPLES / "python/reports.py"], cluster["postgres"][0]))
    print(f"orders (Flask) writes through router 1:    {orders}")
    print(f"receipts (Express) reads through router 2: {receipts}")
    print(f"reports (Flask) reads from PostgreSQL:     {reports}")
    print("A table lock keeps the replica behind the source.")
    without_header = count_stale_reads("Without the header", orders, receipts, "/receipts", None)
    with_header = count_stale_reads("With the header", orders, receipts, "/receipts", str)
    with_header += count_stale_reads("PostgreSQL, with the header", orders, reports, "/reports", str)
    return without_header, with_header


def start_shop(stack: ExitStack, cluster: dict[str, Any], max_wait: str) -> str:
    members = [
        {"name": one["name"], "host": one["host"], "port": one["port"], "agent": f"http://{one['agent']['http']}"}
        for one in cluster["servers"]
    ]
    settings = {"COORDINATOR": f"http://{cluster['coordinators'][0]['http']}", "MEMBERS": json.dumps(members)}
    command: list[str | Path] = [sys.executable, EXAMPLES / "python/shop.py"]
    return stack.enter_context(service(command, cluster["servers"][0], MAX_WAIT=max_wait, **settings))


def show_postgres_source(stack: ExitStack, cluster: dict[str, Any]) -> tuple[int, int]:
    """The same for a PostgreSQL source."""
    primary, standby = source_and_replica(cluster["servers"])
    table = "CREATE TABLE shop.orders (id serial PRIMARY KEY, item text NOT NULL)"
    run_in_postgres(primary, "CREATE SCHEMA shop", table)
    catch_up(primary, standby)
    orders, hasty, patient = (start_shop(stack, cluster, wait) for wait in ("0.5", "0.1", "30"))
    print(f"One shop (Flask) takes orders:                {orders}")
    print(f"Two others wait 0.1 s and 30 s for a standby: {hasty} {patient}")

    run_in_postgres(standby, "SELECT pg_wal_replay_pause()")
    without_header = count_stale_reads("Replay paused, without the header", orders, hasty, "/receipts", None)
    with_header = count_stale_reads("Replay paused, with the header", orders, hasty, "/receipts", str)
    with_header += count_stale_reads("With a damaged header", orders, patient, "/receipts", lambda token: token[:-1])
    delay_replay(standby, "100ms")
    run_in_postgres(standby, "SELECT pg_wal_replay_resume()")
    with_header += count_stale_reads("Replay 100 ms late, with the header", orders, patient, "/receipts", str)
    return without_header, with_header


def status_of(url: str, headers: dict[str, str]) -> int:
    try:
        with HTTP.open(urllib.request.Request(url, headers=headers)) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        if error.code != 404:
            raise
        return error.code


def show_two_clusters(stack: ExitStack, ready: dict[str, Any]) -> tuple[int, int]:
    """The same for an order in MySQL or MariaDB, and its payment in PostgreSQL."""
    mysql, postgres = ready["clusters"]
    stack.enter_context(lagging_replica(mysql["servers"]))
    primary, standby = source_and_replica(postgres["servers"])
    run_in_postgres(primary, "CREATE SCHEMA shop", "CREATE TABLE shop.payments (order_id int PRIMARY KEY)")
    catch_up(primary, standby)
    run_in_postgres(standby, "SELECT pg_wal_replay_pause()")
    orders = stack.enter_context(service([sys.executable, EXAMPLES / "python/orders.py"], mysql["routers"][0]))
    receipts = stack.enter_context(service(["node", EXAMPLES / "node/receipts.js"], mysql["routers"][1]))
    payments, reader = (start_shop(stack, postgres, "0.1") for _ in range(2))
    stale = []
    for title in ("without", "with"):
        print(f"\nTwo clusters whose replicas are behind, {title} the header")
        statuses = []
        for number in range(ORDERS):
            with HTTP.open(f"{orders}/orders", data=b"item=anchor") as response:
                order, first = json.load(response)["id"], response.headers[HEADER]
            with HTTP.open(urllib.request.Request(f"{payments}/payments/{order}", b"", {HEADER: first})) as response:
                both = response.headers[HEADER]
            headers = {HEADER: both} if title == "with" else {}
            statuses += [
                status_of(url, headers) for url in (f"{receipts}/receipts/{order}", f"{reader}/payments/{order}")
            ]
            if number == 0:
                print(f"  POST /orders      -> 201, {HEADER}: {first}")
                print(f"  POST {f'/payments/{order}':<12} -> 201, {HEADER}: {both}")
                print(f"  GET the receipt and the payment -> {statuses[0]} and {statuses[1]}")
        stale.append(statuses.count(404))
        print(f"  {stale[-1]} of {len(statuses)} reads were stale")
    return stale[0], stale[1]


def check(stack: ExitStack, ready_file: Path) -> None:
    ready = json.loads(ready_file.read_text())
    show = show_two_clusters if "clusters" in ready else show_routers if ready["routers"] else show_postgres_source
    without_header, with_header = show(stack, ready)
    if with_header or not without_header:
        sys.exit("expected stale reads without the header, and none with it")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plimsoll", default="plimsoll", help="the plimsoll binary")
    parser.add_argument("--server", choices=["mariadb", "mysql", "postgresql"], default="mariadb", help="the source")
    parser.add_argument("--ready-file", type=Path, help="use this running playground, which has the same members")
    options = parser.parse_args()
    has_second_part = options.server != "postgresql" and not options.ready_file
    for flavor in [options.server, *([f"{options.server},postgresql"] if has_second_part else [])]:
        with ExitStack() as stack:
            check(stack, options.ready_file or stack.enter_context(playground(options.plimsoll, flavor)))


if __name__ == "__main__":
    main()
