"""One context manager for each kind of fault. It may yield a thread, which the case then waits for."""

import errno
import fcntl
import itertools
import os
import re
import resource
import select
import socket
import struct
import threading
import time
from collections import deque
from contextlib import ExitStack, closing, contextmanager, suppress
from signal import SIGCONT, SIGKILL, SIGSTOP

import dns
from cases import PORTS
from engines import ERRORS, execute
from sandbox import background, repeating, shell, wait_for

FIFREEZE, FITHAW, EXT4_SHUTDOWN, NO_FLUSH = 0xC0045877, 0xC0045878, 0x8004587D, struct.pack("I", 2)
# How long a slow disk holds each write, and a slow process pauses between short runs.
DELAY = 2
LATENCY = 0.1
SOL_PACKET, PACKET_VNET_HDR, ALL_PROTOCOLS = 263, 15, 3
SERIAL = itertools.count(1)


def inject(cluster, fault):
    return globals()[fault.kind](cluster, cluster.hosts.get(fault.role), fault)


def insert_bulk(rows):
    """Each row has 50,000 bytes that compress to no less than half."""
    return "INSERT INTO bulk (pad) VALUES " + ",".join(f"('{os.urandom(25_000).hex()}')" for _ in range(rows))


def write(cluster, statements):
    with suppress(*ERRORS), closing(cluster.engine.connect(cluster.entry, 10)) as connection:
        for statement in statements:
            cluster.engine.commit(connection, statement, 10)
            cluster.other_commits.append(time.monotonic())


def running(host, kind):
    if pids := host.processes(kind):
        return pids
    raise RuntimeError(f"{host.name} runs no {kind}")


@contextmanager
def setting(cluster, host, fault):
    old = cluster.engine.set(host, fault.resource, cluster.engine.settings[fault.resource])
    yield
    # After a change of source, the old value would be that of the other role.
    if not (fault.resource in ("read_only", "super_read_only") and cluster.source_changed):
        cluster.engine.set(host, fault.resource, old)


@contextmanager
def lock(cluster, host, fault):
    with closing(cluster.engine.administrator(host)) as connection:
        execute(connection, *cluster.engine.locks[fault.resource])
        yield


@contextmanager
def slots(cluster, host, fault):
    """An application leaks connections, and takes each slot that becomes free."""
    with ExitStack() as held:

        def take():
            try:
                while True:
                    held.enter_context(closing(cluster.engine.connect([host], 10)))
            except ERRORS as error:
                return str(error).lower()

        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        refusal = take()
        if not any(words in refusal for words in ("1040", "too many", "connection slots", "offline mode")):
            raise RuntimeError(f"the connection limit was not reached: {refusal}")
        with repeating(take, 0.1):
            yield


@contextmanager
def overload(cluster, host, fault):
    statement = "INSERT INTO bulk (pad) VALUES (LENGTH(REPLACE(REPEAT('ab', 2000000), 'a', 'c')))"
    stop = threading.Event()

    def writer():
        while not stop.wait(0.1):
            write(cluster, (statement for _ in iter(stop.is_set, True)))

    # The writers ignore errors, so first make sure that the server accepts the statement.
    with closing(cluster.engine.connect(cluster.entry, 60)) as connection:
        execute(connection, statement)
    # Real hosts would not share their processors with the overloaded one.
    cluster.reusable = False
    for pid in (pid for server in cluster.servers for pid in server.processes("server")):
        shell(f"taskset --all-tasks --pid --cpu-list {min(os.sched_getaffinity(0))} {pid} || [ ! -e /proc/{pid} ]")
    for _ in range(64):
        background(writer)
    try:
        yield
    finally:
        stop.set()


@contextmanager
def large_transaction(cluster, host, fault):
    def run():
        with closing(cluster.engine.connect(cluster.entry, 600)) as connection:
            execute(connection, "BEGIN", *[insert_bulk(20)] * 500)
            committed.append(cluster.engine.commit(connection, "COMMIT", 600))

    committed, cluster.reusable = [], False
    yield background(run)
    if not committed:
        raise RuntimeError("the large transaction did not commit")


@contextmanager
def descriptors(cluster, host, fault):
    """Lowers the limit to the first free descriptor."""
    pid = min(running(host, fault.resource))
    owner = os.stat(f"/proc/{pid}")
    prlimit = f"setpriv --reuid={owner.st_uid} --regid={owner.st_gid} --clear-groups prlimit --pid {pid}"
    old = shell(f"{prlimit} --nofile --noheadings --output SOFT").strip()
    used = set(map(int, os.listdir(f"/proc/{pid}/fd")))
    shell(f"{prlimit} --nofile={min(set(range(len(used) + 1)) - used)}:")
    yield
    if pid in host.processes(fault.resource):
        shell(f"{prlimit} --nofile={old}:")


@contextmanager
def name_server(cluster, host, fault):
    dns.failures.update({one.address: fault.way for one in ([host] if host else cluster.hosts.values())})
    try:
        yield
    finally:
        dns.failures.clear()


@contextmanager
def link(cluster, host, fault):
    """Affects the packets to one port of the peer, or to all. A slow link carries 1 kB/s, and a full one loses 30 %."""
    peer, number = cluster.hosts[fault.peer], next(SERIAL)
    port = (PORTS | {"server": cluster.engine.port, "all": "1-65535"})[fault.resource]
    if fault.way == "slow":
        host.run(f"""tc qdisc show dev eth0 | grep -q htb || tc qdisc add dev eth0 root handle 1: htb
            tc class add dev eth0 parent 1: classid 1:{number} htb rate 8kbit""")
        at, hook, action = host, "output", f'meta priority set "1:{number}"'
    else:
        actions = {"gone": "reject with tcp reset", "hung": "drop", "full": "numgen random mod 10 < 3 drop"}
        actions |= {"small-mtu": "meta length > 1400 drop", "lossy": "numgen random mod 10 < 2 drop"}
        at, hook, action = peer, "input", actions[fault.way]
    rule = f"ip saddr {host.address} ip daddr {peer.address} tcp dport {port} counter {action}"
    at.run(f"nft 'table ip fault{number} {{ chain rules {{ type filter hook {hook} priority 0; {rule}; }}; }}'")
    yield
    if at.pid:
        rules = at.run(f"nft list table ip fault{number}; nft delete table ip fault{number}")
        cluster.packets.append(re.search(r"packets (\d+)", rules)[1])
        if fault.way == "slow":
            at.run(f"tc class delete dev eth0 classid 1:{number}")


@contextmanager
def network(cluster, host, fault):
    shell(f"ip link set dev {host.name} nomaster")
    yield
    if host.pid:
        shell(f"ip link set dev {host.name} master lan")


@contextmanager
def latency(host):
    """Delays the host's frames in both directions. A thread relays them, because not every kernel has netem."""

    def attach(device):
        end = stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW))
        # The header carries the state of checksum and segmentation offload.
        end.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
        end.bind((device, ALL_PROTOCOLS))
        return end

    def relay():
        for end in select.select([inner, outer], [], [], 0.005)[0]:
            frames.append((time.monotonic() + LATENCY, outer if end is inner else inner, end.recv(1 << 17)))
        while frames and frames[0][0] <= time.monotonic():
            _, end, frame = frames.popleft()
            with suppress(OSError):
                end.send(frame)

    shell("ip link add name relay arp off up type veth peer name lan-relay; ip link set dev lan-relay master lan up")
    with ExitStack() as stack:
        inner, outer, frames = attach(host.name), attach("relay"), deque()
        stack.callback(shell, "ip link delete dev relay")
        shell(f"ip link set dev {host.name} nomaster")
        with repeating(relay, 0):
            yield
    shell(f"ip link set dev {host.name} master lan")


@contextmanager
def process(cluster, host, fault):
    """Repeats the signal, so that it also reaches a restarted process."""

    def step():
        if fault.way == "slow":
            host.signal(fault.resource, SIGCONT)
        host.signal(fault.resource, SIGKILL if fault.way == "gone" else SIGSTOP)

    running(host, fault.resource)
    with repeating(step, DELAY if fault.way == "slow" else 0.1):
        yield
    host.signal(fault.resource, SIGCONT)


@contextmanager
def filled(root):
    """Takes all space of a file system, and any that becomes free."""

    def fill():
        for size in (1 << 30, 1 << 24, 1 << 18, 1 << 12):
            try:
                while True:
                    os.posix_fallocate(filler, os.fstat(filler).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    filler = os.open(".", os.O_TMPFILE | os.O_WRONLY, dir_fd=root)
    try:
        fill()
        with repeating(fill, 0.2):
            yield
    finally:
        os.close(filler)


@contextmanager
def disk(cluster, host, fault):
    def delay_writes():
        fcntl.ioctl(root, FIFREEZE)
        time.sleep(DELAY)
        fcntl.ioctl(root, FITHAW)

    with host.disk(fault.resource) as root, ExitStack() as undo:
        if fault.way == "gone":
            fcntl.ioctl(root, EXT4_SHUTDOWN, NO_FLUSH)
            host.needs_reboot = True
        elif fault.way == "hung":
            undo.callback(fcntl.ioctl, root, FITHAW)
            fcntl.ioctl(root, FIFREEZE)
        elif fault.way == "slow":
            undo.enter_context(repeating(delay_writes, 0))
        else:
            undo.enter_context(filled(root))
            if fault.resource == "log-disk":
                # Uses up the preallocated segments.
                background(write, cluster, (insert_bulk(4) for _ in range(100)))
        yield


@contextmanager
def damage(cluster, host, fault):
    """Overwrites or deletes files. Nothing undoes that."""
    cluster.reusable = False
    if fault.resource == "server":
        cluster.engine.damage(host, fault.way)
        yield
        return
    owners, files = {
        "etcd": (["etcd"], "*/etcd/data/*"),
        "log": (["agent"], "*/log/*"),
        "log-disk": (["agent", "coordinator", "etcd"], "*/*"),
    }[fault.resource]
    overwrite = f"find {files} -type f -exec shred -n 1 -s 64K {{}} +"
    for one in [host] if host else cluster.members:
        for owner in owners:
            one.signal(owner, SIGSTOP)
        one.run(f"cd /var/lib/plimsoll; {overwrite if fault.way == 'damaged' else f'rm -r {files}'}")
        for owner in owners:
            one.signal(owner, SIGKILL)
    # Without any etcd node, no status can be demanded until the store is rebuilt.
    yield None if host else background(wait_for, "a leader", lambda: time.sleep(10) or cluster.leader()[0], 90)


@contextmanager
def rollback(cluster, host, fault):
    """The host is restored from a snapshot of its disks that is a few seconds old."""
    cluster.reusable = False
    with ExitStack() as frozen:
        for name in host.disks:
            root = frozen.enter_context(host.disk(name))
            fcntl.ioctl(root, FIFREEZE)
            frozen.callback(fcntl.ioctl, root, FITHAW)
        shell(f"cd {host.directory}; for disk in {' '.join(host.disks)}; do cp --sparse=always $disk $disk.old; done")
    time.sleep(8)
    host.release_disks()
    shell(f"cd {host.directory}; for disk in {' '.join(host.disks)}; do mv $disk.old $disk; done")
    yield


@contextmanager
def interrupted_rebuild(cluster, host, fault):
    """The host goes down halfway through a rebuild. In all, it may receive a tenth more than for its first copy."""

    def is_promotable():
        return any(one["name"] == host.name and one["promotable"] for one in cluster.leader()[1]["members"])

    cluster.reusable, whole = False, host.received_bytes()
    cluster.source.run(f"plimsoll member rebuild {host.name} --yes --no-wait")
    wait_for("half of the copy", lambda: host.received_bytes() > 1.5 * whole, 1800)
    received = host.received_bytes() - whole
    host.power_off()
    host.is_left_down = cluster.engine.name == "postgresql"  # Its agent stops it for the copy.
    cluster.revive()
    start = time.monotonic()
    wait_for("the copy to continue", lambda: not is_promotable())
    wait_for("the end of the copy", is_promotable, 1800)
    repeated = (received + host.received_bytes()) / whole - 1
    cluster.figures["first copy"] = f"{whole / 1e6:.0f} MB"
    cluster.figures |= {"repeated": f"{repeated:.1%}", "second half": f"{time.monotonic() - start:.0f} s"}
    if repeated > 0.1:
        raise RuntimeError("more than a tenth of the copy was repeated")
    yield


@contextmanager
def power(cluster, host, fault):
    host.power_off()
    yield
