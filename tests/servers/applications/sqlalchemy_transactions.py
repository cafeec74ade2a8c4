"""SQLAlchemy transactions that begin on a replica. Arguments: the plimsoll binary, and a ready file."""

import os
import sys
import threading

import plimsoll.sqlalchemy
from cluster import Cluster
from plimsoll.timestamp import CURRENT
from sqlalchemy import create_engine, event, text

cluster = Cluster(*sys.argv[1:3])
os.environ.update(cluster.environment)
url = cluster.url((cluster.routers or cluster.servers)[0])
url = url.replace("://", "+pymysql://" if cluster.routers else "+psycopg://")
COUNT, INSERT = text("SELECT count(*) FROM gate"), "INSERT INTO gate VALUES (DEFAULT)"


def engine_with(**options):
    return plimsoll.sqlalchemy.install(create_engine(url, **options))


def begin_get():
    CURRENT.set(plimsoll.Timestamp(cluster.catch_up(), method="GET"))


def count(engine):
    with engine.begin() as connection:
        return connection.scalar(COUNT)


def sees_every_earlier_commit():
    engine = engine_with()
    before = count(engine)
    with cluster.lagging():
        assert count(engine) == before + 1


def sees_a_write_of_its_thread():
    engine = engine_with(isolation_level="AUTOCOMMIT")
    before = count(engine)

    def write():
        with engine.begin() as connection:
            connection.execute(text(INSERT))

    with cluster.lagging():
        thread = threading.Thread(target=write)
        thread.start()
        thread.join()
        assert count(engine) == before + 2


def keeps_its_snapshot():
    engine = engine_with()

    @event.listens_for(engine, "connect")
    def set_isolation(connection, entry):
        words = "" if cluster.routers else "CHARACTERISTICS AS"
        connection.cursor().execute(f"SET SESSION {words} TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        connection.commit()

    with engine.begin() as connection:
        before = connection.scalar(COUNT)
        cluster.run(cluster.source, INSERT)
        connection.execute(text("SHOW TABLES" if cluster.routers else "SHOW port"))
        assert connection.scalar(COUNT) == before


def sees_state_of_the_drivers_connection():
    with engine_with(isolation_level="AUTOCOMMIT").connect() as connection:
        connection.connection.cursor().execute("CREATE TEMPORARY TABLE gate (n INT)")
        assert connection.scalar(COUNT) == 0


for check in (
    sees_every_earlier_commit,
    sees_a_write_of_its_thread,
    keeps_its_snapshot,
    sees_state_of_the_drivers_connection,
):
    begin_get()
    check()
