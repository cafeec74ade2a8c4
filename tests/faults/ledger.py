"""Writers that record each acknowledged INSERT. The table has no unique key, so a row that was applied twice shows."""

import itertools
import time
from collections import Counter
from time import monotonic as now
from typing import NamedTuple

from sequence import require

DIRECT_PAUSE = 0.02


class Commit(NamedTuple):
    key: int
    host: str
    sent: float
    returned: float


class Ledger:
    def __init__(self, run, table):
        self.run, self.table = run, table
        self.keys, self.attempted, self.commits = itertools.count(1), set(), []
        definition = f"CREATE TABLE {table} (id BIGINT NOT NULL, note TEXT)"
        run.engine.query(run.source(), definition, f"CREATE INDEX ids_of_{table} ON {table} (id)")

    def write_at_each_server(self):
        """Whether it is the source or not."""

        def step(session):
            time.sleep(DIRECT_PAUSE)
            self.insert(session, session.write)

        for host in self.run.cluster.servers:
            self.run.start_client(step, host, self.run.limits.client)
        return self

    def write_through_router(self, clients):
        """Every third write is a transaction with a second INSERT, which is rolled back."""

        def step(session):
            def transaction(insert):
                undone = f"INSERT INTO {self.table} VALUES (-1, 'undone')"
                session.query("BEGIN", insert, "SAVEPOINT s", undone, "ROLLBACK TO s", "COMMIT")

            self.insert(session, session.query if len(self.attempted) % 3 else transaction)

        for _ in range(clients):
            self.run.start_application(step)
        return self

    def insert(self, session, send):
        key, sent = next(self.keys), now()
        self.attempted.add(key)
        send(f"INSERT INTO {self.table} VALUES ({key}, '{'x' * (key % 60)}')")
        self.commits.append(Commit(key, session.host.name, sent, now()))

    def next_commit(self, since):
        """When the first INSERT that was sent after `since` returned."""

        def returned():
            recent = itertools.takewhile(lambda commit: commit.returned > since, reversed(self.commits))
            return min((commit.returned for commit in recent if commit.sent > since), default=None)

        return self.run.demand("writes", "a commit", returned)

    def check(self, host):
        acknowledged = {commit.key for commit in list(self.commits)}
        found = self.run.engine.query(host, f"SELECT id FROM {self.table}")
        require(violations(f"{self.table} on {host.name}", [key for (key,) in found], acknowledged, self.attempted))


def violations(where, found, acknowledged, attempted):
    """Each acknowledged write is there, none is there twice, and none that no client has sent."""
    if lost := acknowledged - set(found):
        yield f"lost: {where} lacks {len(lost)} of {len(acknowledged)} acknowledged writes, such as {min(lost)}"
    if twice := [key for key, count in Counter(found).items() if count > 1]:
        yield f"data: {where} has {twice[0]} twice"
    if unknown := set(found) - attempted:
        yield f"data: {where} has {min(unknown)}, which no client has committed"


def turns(commits):
    """No server commits again after another one has. Commits that overlap in time have no order."""
    ordered = []
    for commit in sorted(commits, key=lambda commit: commit.returned):
        if not ordered or commit.sent > ordered[-1].returned:
            ordered.append(commit)
    servers = [name for name, _ in itertools.groupby(commit.host for commit in ordered)]
    if len(set(servers)) < len(servers):
        yield f"source: servers committed in turns: {servers[:10]}"
