"""The service for a PostgreSQL source: takes orders and payments at the primary, and reads them from a standby.
Prints its port, then serves until it is stopped.
"""

import json
import os

import plimsoll
from flask import Flask, abort, request
from plimsoll.postgres import Cluster, Member
from psycopg.rows import DictRow, dict_row
from werkzeug.serving import make_server

app = Flask(__name__)
app.wsgi_app = plimsoll.WSGIMiddleware(app.wsgi_app)  # type: ignore[method-assign]

cluster = Cluster(
    coordinator=os.environ["COORDINATOR"],
    members=[Member(**member) for member in json.loads(os.environ["MEMBERS"])],
    login={
        "user": os.environ["DB_USER"],
        "password": os.environ["DB_PASSWORD"],
        "dbname": os.environ["DB_DATABASE"],
        "row_factory": dict_row,
    },
    max_wait=float(os.environ["MAX_WAIT"]),
)


@app.post("/orders")
def create_order() -> tuple[DictRow, int]:
    with cluster.write() as connection:
        insert = "INSERT INTO shop.orders (item) VALUES (%s) RETURNING id"
        return connection.execute(insert, [request.form["item"]]).fetchall()[0], 201


@app.get("/receipts/<int:order>")
def receipt(order: int) -> DictRow:
    with cluster.read() as connection:
        select = "SELECT id, item, pg_is_in_recovery() AS standby FROM shop.orders WHERE id = %s"
        row: DictRow | None = connection.execute(select, [order]).fetchone()
    return row or abort(404)


@app.post("/payments/<int:order>")
def pay(order: int) -> tuple[DictRow, int]:
    with cluster.write() as connection:
        return connection.execute("INSERT INTO shop.payments VALUES (%s) RETURNING order_id", [order]).fetchall()[
            0
        ], 201


@app.get("/payments/<int:order>")
def payment(order: int) -> DictRow:
    with cluster.read() as connection:
        row: DictRow | None = connection.execute("SELECT * FROM shop.payments WHERE order_id = %s", [order]).fetchone()
    return row or abort(404)


if __name__ == "__main__":
    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.port, flush=True)
    server.serve_forever()
