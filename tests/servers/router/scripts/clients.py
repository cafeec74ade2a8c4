"""What an application does with its library, as lines of text: the same lines at a server and through the
router. Arguments: library, host, port, user; the password comes by the environment."""

import datetime
import decimal
import os
import sys
import tempfile

LIBRARY, HOST, PORT, USER = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
LOGIN = {"host": HOST, "port": PORT, "user": USER, "password": os.environ["CLIENT_PASSWORD"]}


def pymysql():
    import pymysql
    from pymysql.constants import CLIENT

    options = {"local_infile": True, "client_flag": CLIENT.MULTI_STATEMENTS}
    return pymysql, lambda **more: pymysql.connect(**LOGIN, **options, **more)


def mysqlclient():
    import MySQLdb

    return MySQLdb, lambda **more: MySQLdb.connect(**LOGIN, local_infile=True, **more)


def connector(pure):
    import mysql.connector

    options = {"use_pure": pure, "allow_local_infile": True}
    return mysql.connector, lambda **more: mysql.connector.connect(**LOGIN, **options, **more)


LIBRARIES = {
    "pymysql": pymysql,
    "mysqlclient": mysqlclient,
    "connector": lambda: connector(True),
    "connector-c": lambda: connector(False),
}


def told(cursor, statement, *arguments):
    """Runs it; says what came, also if that is an error."""
    print(">", statement[:100], arguments)
    try:
        cursor.execute(statement, *arguments)
        rows = cursor.fetchall() if cursor.description else None
        print([column[:2] for column in cursor.description or []], cursor.rowcount, rows)
    except Exception as error:  # Each library has its own.
        print(type(error).__name__, error.args[0] if error.args else "")


def values(connection):
    cursor = connection.cursor()
    told(cursor, "CREATE TABLE v (id INT AUTO_INCREMENT PRIMARY KEY, t TEXT, n DECIMAL(9, 2), w DATETIME, b BLOB)")
    insert = "INSERT INTO v (t, n, w, b) VALUES (%s, %s, %s, %s)"
    when = datetime.datetime(2024, 2, 29, 23, 59, 58)
    told(cursor, insert, ("Grüße 🚢", decimal.Decimal("-1.50"), when, b"\x00\xff'\\"))
    print(cursor.lastrowid)
    cursor.executemany(insert, [(None, None, None, None), ("%", 0, when, b"")])
    print(cursor.rowcount, cursor.lastrowid)
    connection.commit()
    told(cursor, "SELECT * FROM v ORDER BY id")
    told(cursor, "SELECT COUNT(*) FROM v WHERE t LIKE %s", ("Gr%",))
    told(cursor, "INSERT INTO v (id) VALUES (1)")
    told(cursor, "SELECT nonsense")
    told(cursor, "SELECT * FROM nowhere")
    cursor.close()


def transactions(connection, other):
    cursor, reader = connection.cursor(), other.cursor()
    told(cursor, "INSERT INTO v (t) VALUES ('open')")
    told(reader, "SELECT COUNT(*) FROM v")
    connection.rollback()
    told(cursor, "SELECT COUNT(*) FROM v")
    told(cursor, "INSERT INTO v (t) VALUES ('kept')")
    connection.commit()
    other.rollback()
    told(reader, "SELECT COUNT(*) FROM v FOR UPDATE")
    other.rollback()


def files(connection):
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        file.writelines(f"{number}\tline {number}\n" for number in range(30000))
        file.flush()
        cursor = connection.cursor()
        told(cursor, "CREATE TABLE f (id INT PRIMARY KEY, t TEXT)")
        cursor.execute(f"LOAD DATA LOCAL INFILE '{file.name}' INTO TABLE f")
        print(cursor.rowcount)
        connection.commit()
        told(cursor, "SELECT COUNT(*), SUM(id), MAX(t) FROM f")


def missing_file(connection):
    """The last thing done: some libraries leave the server waiting for the file."""
    try:
        connection.cursor().execute("LOAD DATA LOCAL INFILE '/nowhere/to/be/found' INTO TABLE py.f")
    except Exception as error:
        print(type(error).__name__)
    try:
        # Its transaction holds the table.
        connection.close()
    except Exception as error:
        print(type(error).__name__)


def procedures(connection):
    cursor = connection.cursor()
    told(cursor, "CREATE PROCEDURE p (IN a INT, OUT b INT) BEGIN SELECT a; SELECT a + 1, 'two'; SET b = a * 2; END")
    try:
        print(cursor.callproc("p", (21, 0)))
    except Exception as error:
        print(type(error).__name__, error.args)
    if hasattr(cursor, "stored_results"):
        print([result.fetchall() for result in cursor.stored_results()])
    else:
        print(cursor.fetchall())
        while cursor.nextset():
            print(cursor.fetchall())
    cursor.close()


def prepared(connection):
    """The binary protocol, with a cursor at the server."""
    cursor = connection.cursor(prepared=True)
    for number in range(5):
        cursor.execute("SELECT id, t, n, w, b FROM v WHERE id > %s ORDER BY id", (number,))
        print(cursor.fetchall())
    cursor.execute("INSERT INTO v (t, n) VALUES (%s, %s)", ("prepared", 2.5))
    connection.commit()
    print(cursor.rowcount, cursor.lastrowid)
    cursor.close()


def main():
    module, connect = LIBRARIES[LIBRARY]()
    connection = connect()
    print(connection.get_server_info())
    cursor = connection.cursor()
    for statement in ["CREATE DATABASE py CHARACTER SET utf8mb4", "USE py"]:
        told(cursor, statement)
    cursor.close()
    values(connection)
    transactions(connection, connect(database="py"))
    files(connection)
    procedures(connection)
    if LIBRARY.startswith("connector"):
        prepared(connection)
        connection.cmd_reset_connection()
        connection.cmd_change_user(USER, LOGIN["password"], "py")
        told(connection.cursor(buffered=True), "SELECT COUNT(*) FROM v")
    connection.ping()
    try:
        connect(database="nowhere")
    except Exception as error:
        print(type(error).__name__, error.args[0])
    # The connector's C part waits for ever then, at a server too.
    if LIBRARY != "connector-c":
        missing_file(connect())
    cursor = connection.cursor()
    told(cursor, "DROP DATABASE py")
    connection.close()


main()
