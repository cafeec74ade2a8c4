"""The sequences `faults`: short faults in a seeded order, at the source or a replica. Each is a context manager."""

import time
from contextlib import ExitStack, contextmanager
from signal import SIGCONT, SIGKILL, SIGSTOP
from time import monotonic as now

import inject
from applications import RACE, Applications, until_whole
from cases import Fault
from sandbox import repeating, wait_for

PROMOTION = "promoting another source"


@contextmanager
def kill(hosts, *kinds):
    """Repeats the signal, because `plimsoll up` restarts its roles."""

    def step():
        for host in hosts:
            for kind in kinds:
                host.signal(kind, SIGKILL)

    step()
    with repeating(step, 0.1):
        yield
    if "server" in kinds:
        # Otherwise the repair would not start them.
        wait_for("the killed servers to end", lambda: not any(host.processes("server") for host in hosts))


@contextmanager
def stop(host, kind):
    host.signal(kind, SIGSTOP)
    yield
    host.signal(kind, SIGCONT)


def kill_timestamp_servers(run, _):
    """All but one."""
    status = run.until_status("timestamp servers", lambda status: status["timestamps"]["servers"])
    names = [server["member"] for server in status["timestamps"]["servers"][1:]]
    return kill([host for host in run.cluster.members if host.name in names], "agent")


@contextmanager
def interrupt_promotion(run, _):
    """Kills the source's server, and the leading coordinator with its etcd node once the promotion has begun."""
    source, leader = run.source(), run.demand("status", "a leader", lambda: run.cluster.leader()[0])
    with (leader.directory / "log/plimsoll.log").open() as log:
        log.read()
        with kill([source], "server"):
            # While others recover, there may be no replica to promote yet.
            logged, deadline = "", now() + 10
            while PROMOTION not in logged and now() < deadline:
                time.sleep(0.01)
                logged += log.read()
            with kill([leader], "coordinator", "etcd"):
                run.note(f"  the promotion had {'begun' if PROMOTION in logged else 'not begun'}")
                yield


@contextmanager
def links(run, host, way, directions):
    """Affects the links between the host and all others, but not the test's own connections."""
    with ExitStack() as faults:
        for other in run.cluster.hosts.values():
            for direction in directions if other != host else ():
                sender, receiver = (host, other) if direction == "out" else (other, host)
                faults.enter_context(inject.inject(run.cluster, Fault("link", sender.role, "all", way, receiver.role)))
        yield


@contextmanager
def reset_connections(_, host):
    """As a firewall does that forgets them."""
    host.run("ss --kill --tcp state established")
    yield


@contextmanager
def fill_log_disk(run, host):
    def has_no_room():
        # Uses up the preallocated segments.
        inject.write(run.cluster, [inject.insert_bulk(20)])
        return run.cluster.agent_status(host)["no_room"]

    with host.disk("log-disk") as root, inject.filled(root):
        run.demand("status", f"{host.name} to report its full disk", has_no_room)
        yield


def kill_two_members(run, host):
    other = next(one for one in run.replicas() if one != host)
    return kill([host, other], "agent", "server")


KINDS = {
    "server killed": lambda _, host: kill([host], "server"),
    "agent killed": lambda _, host: kill([host], "agent"),
    "member killed": lambda _, host: kill([host], "agent", "server"),
    "server stopped": lambda _, host: stop(host, "server"),
    "agent stopped": lambda _, host: stop(host, "agent"),
    "two members killed": kill_two_members,
    "timestamp servers killed": kill_timestamp_servers,
    "promotion interrupted": interrupt_promotion,
    "cut off": lambda run, host: links(run, host, "hung", ["in", "out"]),
    "incoming packets dropped": lambda run, host: links(run, host, "hung", ["in"]),
    "outgoing packets dropped": lambda run, host: links(run, host, "hung", ["out"]),
    "packet loss": lambda run, host: links(run, host, "lossy", ["in", "out"]),
    "latency": lambda _, host: inject.latency(host),
    "connections reset": reset_connections,
    "log disk full": fill_log_disk,
}
# A whole cluster must survive all others, which affect one member.
MAY_STOP_WRITES = {"two members killed", "timestamp servers killed"}


def script(run, measured):
    applications = Applications(run)
    applications.commit(50)
    for number, kind in enumerate(run.draw(KINDS), 1):
        at_source, replica, seconds = run.random.random() < 0.5, run.random.randrange(12), run.random.uniform(0.1, 2.5)
        # On an overloaded machine, overlapping recoveries may outlast any time limit.
        is_rested = run.random.randrange(3) > 0 or run.is_short
        if is_rested:
            until_whole(run)
        replicas = run.replicas()
        host = run.source() if at_source else replicas[replica % len(replicas)]
        where = f"the {'source' if at_source else 'replica'} {host.name}"
        run.note(f"fault {number}: {kind} at {where} for {seconds:.1f} s{'' if is_rested else ', during recovery'}")
        with ExitStack() as fault:
            with run.full_speed():
                time.sleep(RACE / 3)
                began = now()
                fault.enter_context(KINDS[kind](run, host))
                time.sleep(min(seconds, RACE))
            time.sleep(max(0, seconds - RACE))
            if is_rested and kind not in MAY_STOP_WRITES:
                applications.commit(1)
                run.note(f"  writes continue after {now() - began:.1f} s")
        run.cluster.revive()
        applications.commit(20)
    until_whole(run)
    applications.commit(50)
    applications.check(measured)
