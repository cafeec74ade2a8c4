"""Prints a binlog with python-mysql-replication, as examples/binlog_reader.rs does. Arguments: PORT USER gtid|position FLAVOR."""

import logging
import os
import sys
import time

import pymysql
from pymysqlreplication import BinLogStreamReader, binlogstream
from pymysqlreplication.event import GtidEvent, MariadbGtidEvent, RotateEvent
from pymysqlreplication.gtid import Gtid, GtidSet
from pymysqlreplication.row_event import WriteRowsEvent

port, user, mode, flavor = sys.argv[1:]
login = {"host": "127.0.0.1", "port": int(port), "user": user, "password": os.environ["MYSQL_PWD"]}
is_mariadb = flavor == "mariadb"
logging.disable(logging.WARNING)
# The library would reconnect in the middle of a transaction, and skip the rows whose table map it has dropped.
binlogstream.MYSQL_EXPECTED_ERROR_CODES = []

position = {"log_file": f"plimsoll.{1:020}", "log_pos": 4}
executed = None


def read():
    """Prints each transaction when the next one starts, and moves the position there."""
    global executed
    # With `is_mariadb`, the library ignores a file and position.
    start = {"auto_position": str(executed), "is_mariadb": is_mariadb} if mode == "gtid" and executed else position
    stream = BinLogStreamReader(
        connection_settings=dict(login),
        server_id=5402 + (mode == "gtid"),
        blocking=True,
        resume_stream=True,
        only_events=[GtidEvent, MariadbGtidEvent, RotateEvent, WriteRowsEvent],
        only_schemas=["shop"],
        **start,
    )
    gtid, lines = None, []
    for event in stream:
        if isinstance(event, WriteRowsEvent):
            lines += [f"insert shop.{event.table} {next(iter(row['values'].values()))}" for row in event.rows]
        elif not isinstance(event, RotateEvent):
            if gtid:
                print("\n".join(lines), flush=True)
                executed = gtid if is_mariadb else (executed or GtidSet(None)) + Gtid(gtid)
            position.update(log_file=stream.log_file, log_pos=event.packet.log_pos - event.packet.event_size)
            gtid, lines = event.gtid, [f"gtid {event.gtid}"]


while True:
    try:
        read()
    except (pymysql.err.Error, OSError) as error:
        print(f"reconnecting after {error!r}", file=sys.stderr)
        time.sleep(0.2)
