"""Clients that append to lists and read them, as Elle does. A list shows the order of the transactions that wrote it:
each read is a prefix of the final list, and an append that returned before another began stands before it."""

import itertools
import math
import random
from contextlib import suppress
from functools import partial
from time import monotonic as now
from typing import NamedTuple

import ledger
from engines import ERRORS

# So many lists are written at a time. Others follow after `LENGTH` appends, since each append logs the whole row.
OPEN = 6
LENGTH = 100 * OPEN


class Append(NamedTuple):
    began: float
    returned: float = math.inf  # One that has failed may still arrive. It is not repeated.


class Lists:
    def __init__(self):
        self.items = itertools.count()
        self.appends = {}  # By the list's key and the item.
        self.reads = []  # Each has a list's key and its items.

    def start(self, run, clients):
        run.engine.query(run.source(), "CREATE TABLE lists (id INT PRIMARY KEY, items MEDIUMTEXT NOT NULL)")
        for _ in range(clients):
            run.start_application(partial(self.step, random.Random(run.random.random())))

    def step(self, choices, session):
        item = next(self.items)
        key = item // LENGTH * OPEN + choices.randrange(OPEN)
        append = f"INSERT INTO lists VALUES ({key}, '{item}') ON DUPLICATE KEY UPDATE items = CONCAT(items, ' {item}')"
        began = now()
        self.appends[key, item] = Append(began)
        with suppress(*ERRORS):
            session.query(append)
            self.appends[key, item] = Append(began, now())
        self.reads += [(key, parse(text)) for (text,) in session.query(f"SELECT items FROM lists WHERE id = {key}")]

    def check(self, engine, host):
        rows = engine.query(host, "SELECT id, items FROM lists")
        return self.violations(host.name, {key: parse(text) for key, text in rows})

    def violations(self, server, lists):
        found = [(key, item) for key, items in lists.items() for item in items]
        acknowledged = {name for name, append in self.appends.items() if append.returned < math.inf}
        yield from ledger.violations(f"lists on {server}", found, acknowledged, set(self.appends))
        for key, items in lists.items():
            latest_start = -math.inf
            for item in items:
                append = self.appends[key, item]
                if append.returned < latest_start:
                    yield f"data: wrong order in list {key} on {server}: {item} follows an append that began after it"
                latest_start = max(latest_start, append.began)
        for key, items in self.reads:
            if lists.get(key, [])[: len(items)] != items:
                yield f"data: wrong order in list {key} on {server}: {items} was read, but it is {lists.get(key)}"


def parse(text):
    return [int(item) for item in text.split(" ")]
