"""An application in a process of its own: does what a line of JSON says, and answers with one."""

import json
import sys

import pymysql

RESET_CONNECTION = 31

connection = None


def done(asked):
    global connection
    if "port" in asked:
        connection = None
        # Otherwise it loads all CA certificates for each connection.
        connection = pymysql.connect(autocommit=None, ssl_disabled=True, **asked)
    elif "sql" in asked:
        with connection.cursor() as cursor:
            cursor.execute(asked["sql"])
            return [str(value) for value, *_ in cursor.fetchall()]
    else:
        # The library has no call for it.
        connection._execute_command(RESET_CONNECTION, b"")
        connection._read_ok_packet()
    return []


for line in sys.stdin:
    try:
        answer = {"values": done(json.loads(line))}
    except pymysql.MySQLError as error:
        code = error.args[0] if error.args and isinstance(error.args[0], int) else 0
        answer = {"code": code, "error": str(error)}
    print(json.dumps(answer), flush=True)
