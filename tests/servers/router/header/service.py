"""The WSGI or ASGI service under test. client.rs describes its requests. Prints its port."""

import asyncio
import json
import os
import queue
import socket
import socketserver
import sys
import threading
import urllib.request
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import plimsoll
import pymysql
import uvicorn

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# Reads use POST too.
OPTIONS = plimsoll.Options(safe_methods=["POST"])
POOLS = {}
POOLS_LOCK = threading.Lock()


def pool_of(request):
    with POOLS_LOCK:
        if request["pool"] not in POOLS:
            POOLS[request["pool"]] = queue.Queue()
            for _ in range(request["size"]):
                POOLS[request["pool"]].put(None)
        return POOLS[request["pool"]]


def connect(port):
    login = {"user": os.environ["DB_USER"], "password": os.environ["DB_PASSWORD"]}
    # The test's proxy reads the commands.
    return plimsoll.Connection(host="127.0.0.1", port=port, autocommit=True, ssl_disabled=True, **login)


def run(connection, kind, text=None, argument=None):
    if kind == "fail":
        raise RuntimeError("the handler fails")
    if kind == "call":
        headers = {"Content-Type": "application/json", **plimsoll.current().headers()}
        with HTTP.open(urllib.request.Request(text, json.dumps(argument).encode(), headers)) as response:
            plimsoll.current().add(response.headers[plimsoll.HEADER])
            return f"{response.read().decode().strip()} {response.headers[plimsoll.HEADER]}"
    if kind in ("begin", "commit", "rollback"):
        getattr(connection, kind)()
        return "ok"
    try:
        with connection.cursor(pymysql.cursors.SSCursor if kind == "stream" else None) as cursor:
            cursor.execute(text.replace("?", "%s"), None if argument is None else [argument])
            row = cursor.fetchone()
            return str(row[0]) if row else f"changed {cursor.rowcount}"
    except pymysql.Error as error:
        return f"error {error.args[0]}"


def chunks(request):
    pool, lines = pool_of(request), ""
    connection = pool.get() or connect(request["port"])
    try:
        for step in request["steps"]:
            if step[0] == "flush":
                yield lines.encode()
                lines = ""
            else:
                lines += run(connection, *step) + "\n"
    finally:
        pool.put(connection)
    yield lines.encode()


def wsgi(environ, start_response):
    start_response("200 OK", [("Set-Cookie", "own=1")])
    return chunks(json.loads(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))))


async def asgi(scope, receive, send):
    body, more = b"", True
    while more:
        message = await receive()
        body, more = body + message["body"], message["more_body"]
    stream = chunks(json.loads(body))
    chunk = await asyncio.to_thread(next, stream)
    await send({"type": "http.response.start", "status": 200, "headers": [(b"set-cookie", b"own=1")]})
    while chunk is not None:
        await send({"type": "http.response.body", "body": chunk, "more_body": True})
        chunk = await asyncio.to_thread(next, stream, None)
    await send({"type": "http.response.body"})


class ThreadingServer(socketserver.ThreadingMixIn, WSGIServer):
    request_queue_size = 64


class QuietHandler(WSGIRequestHandler):
    def log_request(self, *_):
        pass


if sys.argv[1] == "wsgi":
    server = make_server("127.0.0.1", 0, plimsoll.WSGIMiddleware(wsgi, OPTIONS), ThreadingServer, QuietHandler)
    print(server.server_port, flush=True)
    server.serve_forever()
else:
    listener = socket.create_server(("127.0.0.1", 0))
    print(listener.getsockname()[1], flush=True)
    application = plimsoll.ASGIMiddleware(asgi, OPTIONS)
    uvicorn.Server(uvicorn.Config(application, lifespan="off", log_level="error")).run([listener])
