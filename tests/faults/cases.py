"""Generates the cases: each resource, with each way to fail, at each role."""

import random
from itertools import permutations, product
from typing import NamedTuple

SERVERS = ("source", "replica")
MEMBERS = (*SERVERS, "witness")
PROCESSES = {"server": SERVERS, "agent": MEMBERS, "coordinator": MEMBERS, "etcd": MEMBERS, "router": ("router",)}
PORTS = {"agent": 7001, "agent-http": 7002, "coordinator": 7100, "coordinator-http": 7101}
PORTS |= {"etcd": 7103, "router-http": 6447}
WAYS = ("gone", "hung", "slow")


class Fault(NamedTuple):
    kind: str  # A function in inject.py.
    role: str
    resource: str
    way: str
    peer: str = ""  # The role that a link leads to.

    def __str__(self):
        return f"{self.role}{'-to-' if self.peer else ''}{self.peer}/{self.resource}/{self.way}"


class Case(NamedTuple):
    faults: tuple
    source_dies: bool = False  # While the faults last, to test the prediction.

    members = MEMBERS

    @property
    def needs_binlog_disk(self):
        """Otherwise the binlog or the WAL shares the data's disk."""
        return any(fault.resource == "binlog-disk" for fault in self.faults)

    def __str__(self):
        return "+".join(map(str, self.faults)) + (",source-dies" if self.source_dies else "")


def faults(engine):
    """In an order in which any two can be injected: those that need a working server or host come first."""
    roles = (*MEMBERS, "router") if engine.has_router else MEMBERS
    processes = [(role, process) for process, places in PROCESSES.items() for role in places if role in roles]
    yield Fault("overload", "source", "load", "overload")
    for role, name in product(SERVERS, engine.settings):
        if (role, name) != ("replica", "read_only"):  # That is no fault.
            yield Fault("setting", role, name, "set")
    # A PostgreSQL standby refuses locks that block writes.
    lockable = SERVERS if engine.has_router else ["source"]
    yield from (Fault("lock", role, name, "held") for role, name in product(lockable, engine.locks))
    yield from (Fault("slots", role, "connections", "full") for role in roles if role != "witness")
    yield Fault("large_transaction", "source", "load", "500mb")
    yield from (Fault("descriptors", role, process, "no-descriptors") for role, process in processes)
    yield from (Fault("name_server", role, "dns", way) for role, way in product((*roles, "all"), WAYS))
    for role, peer in permutations(roles, 2):
        ports = [port for port in PORTS if (port == "router-http") == (peer == "router")]
        ports = [port for port in ports if (role, port) != ("router", "etcd")]
        ports += ["server", "all"] if peer in SERVERS else ["all"]
        yield from (Fault("link", role, port, way, peer) for port, way in product(ports, (*WAYS, "full")))
    if engine.has_router:
        yield Fault("link", "router", "server", "small-mtu", "source")
    yield from (Fault("network", role, "network", "gone") for role in roles)
    yield from (Fault("process", role, process, way) for (role, process), way in product(processes, WAYS))
    for disk, places in [("data-disk", SERVERS), ("binlog-disk", SERVERS), ("log-disk", roles)]:
        yield from (Fault("disk", role, disk, way) for role, way in product(places, (*WAYS, "full")))
    yield from (Fault("process", role, "host", way) for role, way in product(roles, ("hung", "slow")))
    for part, places in [("etcd", (*MEMBERS, "all")), ("log", MEMBERS), ("server", ["replica"])]:
        yield from (Fault("damage", role, part, way) for role, way in product(places, ("damaged", "emptied")))
    yield from (Fault("damage", role, "log-disk", "emptied") for role in MEMBERS)
    yield from (Fault("rollback", role, "host", "rolled-back") for role in MEMBERS)
    yield from (Fault("power", role, "host", "gone") for role in roles)


def conflict(a, b):
    """Whether both faults need the same mechanism, or one would undo the other."""
    if "all" not in (a.role, b.role) and a.role != b.role:
        return False
    return a.kind == b.kind and a.peer == b.peer and (a.resource == b.resource or b.resource == "host")


def pairs(singles, count, seed):
    """Draws each kind equally often, since most single faults are links. The source dies in every third pair."""
    generator, drawn = random.Random(seed), {}
    singles = [fault for fault in singles if fault.way in (*WAYS, "full") or fault.kind != "link"]
    # The large transaction must commit, which a second fault may prevent. Damage and a snapshot need a working disk.
    kinds = sorted({fault.kind for fault in singles} - {"large_transaction", "damage", "rollback"})
    while len(drawn) < count:
        pair = [generator.choice([f for f in singles if f.kind == kind]) for kind in generator.choices(kinds, k=2)]
        pair = tuple(sorted(pair, key=singles.index))
        if not conflict(*pair):
            drawn.setdefault(pair, Case(pair, source_dies=len(drawn) % 3 == 2))
    return list(drawn.values())


def generate(engine, pair_count, seed, has_bystander):
    singles = list(faults(engine))
    ordered = sorted(singles, key=lambda fault: (fault.kind == "link", fault.role != "source"))
    cases = [Case((fault,), dies) for dies in (False, True) for fault in ordered] + pairs(singles, pair_count, seed)
    # A copy without that table ends too soon.
    return cases + [Case((Fault("interrupted_rebuild", "replica", "rebuild", "interrupted"),))] * has_bystander
