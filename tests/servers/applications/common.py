"""What the Python applications and their checks share."""

import os
import pathlib
import socket
from urllib.parse import urlsplit

import psycopg
import pymysql

PAGE = pathlib.Path(__file__).parents[3] / "docs/applications/frameworks.md"


def snippet(heading, scheme):
    code = PAGE.read_text().split(f"\n### {heading}\n")[1].split("```")[1].split("\n", 1)[1]
    return code.replace("django.mysql", "django.postgresql").replace("mysql2", "pg") if scheme == "postgresql" else code


def follow_manual(names):
    """A control's snippet is empty."""
    exec(os.environ["SNIPPET"], names)


def listener():
    """Prints the port."""
    server = socket.create_server(("127.0.0.1", 0))
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    print(server.getsockname()[1], flush=True)
    return server


def connect(url):
    if url.startswith("postgresql"):
        return psycopg.connect(url, autocommit=True)
    url = urlsplit(url)
    login = {"user": url.username, "password": url.password, "database": url.path[1:] or None}
    return pymysql.connect(host=url.hostname, port=url.port, autocommit=True, ssl_disabled=True, **login)


def unseen_insert(name):
    with connect(os.environ["URL"]) as connection:
        connection.cursor().execute("INSERT INTO item VALUES (%s)", [name])
