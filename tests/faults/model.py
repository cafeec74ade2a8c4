"""What the rules of failover demand in a case. Nothing here comes from the product's code or its status.

A part that a fault touches counts as unsound, although it may still work. So the model demands only what the
untouched parts can deliver.
"""

from itertools import product
from typing import NamedTuple

from cases import MEMBERS, PROCESSES

# An application or an operator causes these, so they would follow the source's role to another server.
FOLLOWS_ROLE = {"setting", "lock", "slots", "overload", "large_transaction"}
PARTS = {
    "data-disk": ["server"],
    "binlog-disk": ["server"],
    "log-disk": ["log", "coordinator", "etcd"],
    "host": PROCESSES,
    "network": PROCESSES,
    "rebuild": ["server"],
    "dns": [],  # The last good addresses remain valid.
}


class Expected(NamedTuple):
    writes: bool  # Clients commit again while the faults last.
    changes: int  # The most changes of source.
    status: bool  # A coordinator can lead, so status must answer.
    gradual: bool  # The source is only slow, which must last before it is replaced.
    busy: bool  # The source is merely busy, so load balancers must keep it.


def expect(faults, has_router):
    unsound, cut, excused = set(), set(), False
    for fault in faults:
        if fault.kind == "link":
            cut.add((fault.role, fault.peer, fault.resource))
        elif fault.kind not in FOLLOWS_ROLE:
            roles = MEMBERS if fault.role == "all" else [fault.role]
            unsound |= set(product(roles, PARTS.get(fault.resource, [fault.resource])))
        elif fault.role == "source":
            excused = True
        else:
            unsound.add((fault.role, "router" if fault.role == "router" else "server"))

    def sound(role, *parts):
        return not any((role, part) in unsound for part in parts)

    def reaches(a, b, *ports):
        return not cut & {(b, a, "all"), (a, b, "all"), *((a, b, port) for port in ports)}

    def commits(role):
        voters = [one for one in MEMBERS if sound(one, "agent", "log") and reaches(role, one, "agent")]
        return sound(role, "server", "agent") and len(voters) >= 2

    def serves(role):
        # A router passes an OK on only when the source's agent has confirmed the commit.
        routes = sound("router", "router") and reaches("router", role, "server", "agent")
        return commits(role) and (routes or not has_router)

    nodes = [role for role in MEMBERS if sound(role, "coordinator", "etcd")]
    leaders = [a for a in nodes if sum(reaches(a, b, "etcd") and reaches(b, a, "etcd") for b in nodes) >= 2]
    can_promote = any(all(reaches(role, one, "coordinator") for role in ("replica", "router")) for one in leaders)
    # One router's trouble is no reason to replace a source that commits.
    writes = serves("source") if commits("source") else can_promote and serves("replica") and sound("replica", "log")
    suspect = not sound("source", "server", "agent", "log") or any(
        "source" in link and "router" not in link for link in cut
    )
    return Expected(
        writes=writes and not excused,
        changes=int(suspect),
        status=bool(leaders),
        gradual=not commits("source") and any(f.way == "slow" and "source" in (f.role, f.peer) for f in faults),
        busy=all(fault.resource == "load" for fault in faults),
    )
