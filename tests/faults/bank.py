"""Clients that move amounts between accounts. Each transfer is made exactly once: a client that does not know whether
its COMMIT has happened looks, and repeats it if not. So a lost, doubled or torn transaction shows in the sums."""

import itertools
import random
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import ledger
from engines import ERRORS

ACCOUNTS, OPENING = 24, 1000
AUDIT_EVERY = 5
# The server or the router says that the transaction certainly did not happen.
ROLLED_BACK = "40001"


class Transfer(NamedTuple):
    key: int
    debit: int
    credit: int
    amount: int


class Bank:
    def __init__(self):
        self.keys = itertools.count(1)
        self.attempted, self.made = set(), set()
        self.audits = []  # Each has the sum and the number of all accounts.

    def start(self, run, clients):
        run.engine.query(
            run.source(),
            "CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL)",
            # Without a unique key, so that a transaction that was applied twice shows.
            "CREATE TABLE transfers (id INT NOT NULL, debit INT, credit INT, amount BIGINT, KEY (id))",
            "INSERT INTO accounts VALUES " + ",".join(f"({key}, {OPENING})" for key in range(ACCOUNTS)),
        )
        for _ in range(clients):
            run.start_application(partial(self.step, random.Random(run.random.random())))

    def step(self, choices, session):
        transfer = Transfer(next(self.keys), *choices.sample(range(ACCOUNTS), 2), choices.randrange(1, 100))
        self.attempted.add(transfer.key)
        while not make(session, transfer):
            if session.run.stopping.is_set():
                return
        self.made.add(transfer.key)
        if transfer.key % AUDIT_EVERY == 0:
            self.audits += session.query("SELECT CAST(SUM(balance) AS SIGNED), COUNT(*) FROM accounts")

    def check(self, engine, host):
        transfers = [Transfer(*row) for row in engine.query(host, "SELECT * FROM transfers")]
        return self.violations(host.name, dict(engine.query(host, "SELECT id, balance FROM accounts")), transfers)

    def violations(self, server, balances, transfers):
        if torn := [audit for audit in self.audits if audit != (ACCOUNTS * OPENING, ACCOUNTS)]:
            yield f"data: {len(torn)} reads saw a part of a transaction, such as {torn[0]}"
        keys = [transfer.key for transfer in transfers]
        yield from ledger.violations(f"transfers on {server}", keys, self.made, self.attempted)
        expected = dict.fromkeys(range(ACCOUNTS), OPENING)
        for transfer in transfers:
            expected[transfer.debit] -= transfer.amount
            expected[transfer.credit] += transfer.amount
        for account, balance in expected.items():
            if balances.get(account) != balance:
                yield f"data: torn account {account} on {server}: {balances.get(account)} instead of {balance}"


def make(session, transfer):
    """Whether the transfer has certainly happened."""
    try:
        session.query(
            "BEGIN",
            f"UPDATE accounts SET balance = balance - {transfer.amount} WHERE id = {transfer.debit}",
            f"INSERT INTO transfers VALUES {tuple(transfer)}",
            f"UPDATE accounts SET balance = balance + {transfer.amount} WHERE id = {transfer.credit}",
        )
    except ERRORS:
        return False
    try:
        session.query("COMMIT")
    except ERRORS as error:
        return getattr(error, "sqlstate", None) != ROLLED_BACK and has_happened(session, transfer)
    return True


def has_happened(session, transfer):
    """Asks until a server answers, or the clients stop. The lock on the account waits for an open transaction."""
    lock = f"SELECT balance FROM accounts WHERE id = {transfer.debit} FOR UPDATE"
    count = f"SELECT COUNT(*) FROM transfers WHERE id = {transfer.key} FOR UPDATE"
    while not session.run.stopping.is_set():
        with suppress(*ERRORS):
            found = session.query("BEGIN", lock, count)
            with suppress(*ERRORS):
                session.query("ROLLBACK")
            return found != [(0,)]
    return False
