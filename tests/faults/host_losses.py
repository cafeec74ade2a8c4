"""The sequence `hosts`. A fault begins only when status names no risk, so the cluster must survive each."""

import statistics
import time
from time import monotonic as now

from ledger import DIRECT_PAUSE, Ledger

# The default of `promote_pause`, which would delay a failover that follows another.
PROMOTE_PAUSE = 5
FAULTS = [("source", "host"), ("witness", "host"), ("replica", "host"), ("source", "server")]


def may_lose_any_host(status):
    standbys = [one["member"] for one in status["coordinators"] if one["state"] == "standby"]
    return (
        len(standbys) == 2
        and status["source"] in standbys
        and all(one["live"] and one["standing"] == "counts" for one in status["members"])
        and any(one["promotable"] for one in status["members"])
        and status["timestamps"]["needed"] == 2
        # A PostgreSQL primary that is lost under load has unacknowledged commits, and says so when it returns.
        and all(alarm["code"] == "PLM579" for alarm in status["alarms"])
        and not status["risks"]
    )


def check(run, ledger):
    run.until_status("a cluster that may lose any host", may_lose_any_host)
    ledger.next_commit(now())
    ledger.check(run.source())


def script(run, measured):
    ledger, outages, next_promotion = Ledger(run, "direct").write_at_each_server(), [], 0
    for number in range(run.steps):
        role, part = FAULTS[number % len(FAULTS)]
        if role == "source":
            time.sleep(max(0, next_promotion - now()))
        check(run, ledger)
        host = {"source": run.source(), "witness": run.cluster.hosts["witness"], "replica": run.replicas()[0]}[role]
        run.note(f"fault {number + 1}: the {part} of the {role} {host.name}")
        began = now()
        if part == "host":
            host.power_off()
        else:
            host.signal("server", run.engine.crash_signal)
        outage = ledger.next_commit(now() + DIRECT_PAUSE) - began
        run.note(f"  the next commit returned after {outage:.1f} s")
        if role == "source":
            next_promotion = began + outage + PROMOTE_PAUSE
        if (role, part) == ("source", "host"):
            outages.append(outage)
        time.sleep(run.random.uniform(0, 3))
        run.cluster.revive()
    check(run, ledger)
    run.stop_clients()
    measured["outage without the source's host"] = f"median {statistics.median(outages):.1f} s"
    measured["longest"] = f"{max(outages):.1f} s"
