"""The service that takes orders. Prints its port, then serves until it is stopped."""

import os

import plimsoll
from flask import Flask, request
from werkzeug.serving import make_server

app = Flask(__name__)
app.wsgi_app = plimsoll.WSGIMiddleware(app.wsgi_app)  # type: ignore[method-assign]


def connect() -> plimsoll.Connection:
    return plimsoll.Connection(
        host=os.environ["DB_HOST"],
        port=int(os.environ["DB_PORT"]),
        user=os.environ["DB_USER"],
        password=os.environ["DB_PASSWORD"],
        database="shop",
    )


@app.post("/orders")
def create_order() -> tuple[dict[str, int], int]:
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders (item) VALUES (%s)", [request.form["item"]])
        connection.commit()
        return {"id": cursor.lastrowid}, 201


if __name__ == "__main__":
    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.port, flush=True)
    server.serve_forever()
