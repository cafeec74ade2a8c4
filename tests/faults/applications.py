"""The clients that sequences run through the router, and the checks of every server against their records."""

import json

from bank import Bank
from ledger import Ledger
from lists import Lists
from sequence import Violation, require

CLIENTS = 3  # Of each kind.
# In a short run, clients work at full speed for this long after a fault or an action begins.
RACE = 0.5


class Applications:
    def __init__(self, run):
        self.run, self.bank, self.lists = run, Bank(), Lists()
        self.ledger = Ledger(run, "routed").write_through_router(CLIENTS)
        self.bank.start(run, CLIENTS)
        self.lists.start(run, CLIENTS)

    def commit(self, count):
        """Returns when so many more writes are acknowledged."""
        wanted = len(self.ledger.commits) + count
        with self.run.full_speed():
            self.run.demand("writes", f"{count} more commits", lambda: len(self.ledger.commits) >= wanted, 0.01)

    def check(self, measured, *other_ledgers):
        """Stops the clients first."""
        run, ledgers = self.run, (self.ledger, *other_ledgers)
        run.stop_clients()
        until_caught_up(run)
        for host in run.cluster.servers:
            for ledger in ledgers:
                ledger.check(host)
            require(self.bank.check(run.engine, host))
            require(self.lists.check(run.engine, host))
        verify(run)
        measured |= {"entries": len(self.ledger.commits), "transfers": len(self.bank.made)}
        measured |= {"audits": len(self.bank.audits), "appends": len(self.lists.appends)}
        measured |= {"reads": len(self.lists.reads)}


def until_caught_up(run):
    ((marker,),) = run.engine.query(run.source(), "INSERT INTO bulk (pad) VALUES ('')", "SELECT LAST_INSERT_ID()")
    query, servers = f"SELECT 1 FROM bulk WHERE id = {marker}", run.cluster.servers
    run.demand("recovery", "the replicas to catch up", lambda: all(run.engine.query(host, query) for host in servers))


def verify(run):
    try:
        report = json.loads(run.source().run("plimsoll verify --json"))
    except RuntimeError as error:
        raise Violation(f"data: {error}") from None
    if report["outcome"] != "equal":
        raise Violation(f"data: plimsoll verify reports {report}")


def until_whole(run):
    """Until every member is back in its role. The operator only drops the tails that a former source holds."""

    def is_serving(host):
        return run.cluster.agent_status(host)["serving"]

    def is_whole(status):
        for member in status["members"]:
            # The final checks show that no client had an OK for what is dropped here.
            if any(alarm["code"] == "PLM744" for alarm in member["alarms"]):
                run.note(f"  dropping a held tail: {member['alarms']}")
                run.source().run(f"plimsoll rejoin --replica {member['name']} --drop --yes")
        is_sound = status["healthy"] and status["protection"] == "protected" and not status["risks"]
        return is_sound and all(one["live"] for one in status["members"]) and all(map(is_serving, run.cluster.servers))

    run.until_status("a whole cluster", is_whole)
