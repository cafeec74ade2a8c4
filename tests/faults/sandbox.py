"""Private namespaces for one run. Its processes, mounts, files and addresses are invisible outside, and end with it."""

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

WORK = Path("/run/faults")
GATEWAY = "10.164.0.1"
ADDRESSES = {"source": "10.164.0.11", "replica": "10.164.0.12", "witness": "10.164.0.13", "router": "10.164.0.14"}
NAMES = {"source": "db1", "replica": "db2", "witness": "db3", "router": "app"}
# A cluster without a witness has further replicas.
ADDRESSES |= {"replica2": "10.164.0.13", "replica3": "10.164.0.15", "replica4": "10.164.0.16"}
NAMES |= {"replica2": "db3", "replica3": "db4", "replica4": "db5"}
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
INTERRUPTS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
NEW_MOUNTS, NEW_PIDS, NEW_NETWORK, PR_SET_PDEATHSIG = 0x20000, 0x20000000, 0x40000000, 1


def shell(script, prefix=()):
    done = subprocess.run(
        [*prefix, "sh", "-ec", script], env=ENVIRONMENT, input="", capture_output=True, text=True, timeout=300
    )
    if done.returncode:
        raise RuntimeError(f"{script[:200]}: {done.stdout[-1000:]}{done.stderr[-1000:]}")
    return done.stdout


def wait_for(what, condition, seconds=180, pause=0.3):
    deadline, error = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except Exception as raised:
            error = raised
        time.sleep(pause)
    raise TimeoutError(f"waited {seconds} s for {what}; last error: {error}")


def background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


@contextmanager
def repeating(step, pause):
    """Calls `step` in a thread until the block ends, and then raises its error, if any."""
    stop, errors = threading.Event(), []

    def loop():
        try:
            step()
            while not stop.wait(pause):
                step()
        except Exception as error:
            errors.append(error)

    thread = background(loop)
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if errors:
        raise errors[0]


def interrupt(*_):
    for number in INTERRUPTS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(130)


def enter():
    """Returns in a child, which is process 1 of the new namespaces. The parent exits with the child's status."""
    libc = ctypes.CDLL(None)
    if libc.unshare(NEW_MOUNTS | NEW_PIDS | NEW_NETWORK):
        sys.exit("cannot create namespaces; run this as root")
    if child := os.fork():
        for number in INTERRUPTS:
            signal.signal(number, lambda *_: os.kill(child, signal.SIGTERM))
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    # A process that waits for a frozen disk cannot be killed. So the child must outlive a SIGKILL to the parent's
    # process group, and thaw the disks.
    os.setsid()
    for number in INTERRUPTS:
        signal.signal(number, interrupt)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    hosts = "\n".join(f"{ADDRESSES[role]} {name}.test" for role, name in NAMES.items())
    shell(f"""mount --make-rprivate /; mount -t proc proc /proc; mount -t tmpfs -o size=80% tmpfs /run
        mkdir -p {WORK}/bin
        echo '{hosts}' >{WORK}/hosts; mount --bind {WORK}/hosts /etc/hosts
        ip link set lo up; ip link add name lan address 02:00:00:00:00:01 up type bridge
        ip address add {GATEWAY}/24 dev lan""")
