"""Writes through PyMySQL, whose results end with EOF packets that cannot carry a GTID. Prints "ok" or the error
number of each write. Arguments: host, user, port, first id; the password by the environment."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import pymysql

host, user, port, first = sys.argv[1:5]
WRITES = ["SELECT d.put(%s)", "CALL d.put_and_say(%s)", "INSERT INTO d.t VALUES (%s) /*M! RETURNING id */"]


def write(index):
    password = os.environ["CLIENT_PASSWORD"]
    connection = pymysql.connect(host=host, user=user, password=password, port=int(port), database="d", autocommit=True)
    try:
        connection.cursor().execute(WRITES[index], (int(first) + index,))
    except pymysql.Error as error:
        return error.args[0]
    return "ok"


with ThreadPoolExecutor(len(WRITES)) as pool:
    print(*pool.map(write, range(len(WRITES))))
