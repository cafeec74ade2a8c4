"""The service that reads orders from a PostgreSQL replica. Prints its port, then serves until it is stopped."""

import os

import plimsoll
import psycopg
from flask import Flask, abort
from psycopg.rows import DictRow, dict_row
from werkzeug.serving import make_server

app = Flask(__name__)
app.wsgi_app = plimsoll.WSGIMiddleware(app.wsgi_app)  # type: ignore[method-assign]


def connect() -> psycopg.Connection[DictRow]:
    return psycopg.connect(
        host=os.environ["DB_HOST"],
        port=int(os.environ["DB_PORT"]),
        user=os.environ["DB_USER"],
        password=os.environ["DB_PASSWORD"],
        dbname=os.environ["DB_DATABASE"],
        autocommit=True,
        row_factory=dict_row,
    )


@app.get("/reports/<int:order>")
def report(order: int) -> DictRow:
    with connect() as connection:
        if token := plimsoll.current().newest:
            try:
                connection.execute("CALL plimsoll.wait_for(%s)", [token])
            except psycopg.Error as error:
                # The token is malformed, or the replica has not reached it in time. A read could be stale.
                app.logger.warning("%s", error)
                abort(503)
        row = connection.execute("SELECT id, item FROM shop.orders WHERE id = %s", [order]).fetchone()
    return row or abort(404)


if __name__ == "__main__":
    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.port, flush=True)
    server.serve_forever()
