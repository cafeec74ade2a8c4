"""A host: its own network, processes, /etc, /run and /var, and an ext4 file system for each disk."""

import json
import os
import re
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from sandbox import ADDRESSES, ENVIRONMENT, GATEWAY, NAMES, WORK, shell, wait_for

DISKS = {"data-disk": "/var/lib/server", "log-disk": "/var/lib/plimsoll", "binlog-disk": "/var/lib/binlog"}
COMMAND_LINES = {
    "server": r"(\S*/)?(mariadbd|postgres)\b|\S*/ld-linux.*/mysqld ",
    "up": r"\S+ up ",
    "agent": r"\S+ agent ",
    "coordinator": r"\S+ coordinator ",
    "router": r"\S+ router ",
    "etcd": r"(\S*/)?etcd ",
    "host": r"(?!sleep infinity).",
}
LOOP_MAJOR = 7


class Host:
    def __init__(self, role, has_binlog_disk):
        self.role, self.name, self.address = role, NAMES[role], ADDRESSES[role]
        self.directory = WORK / "cluster" / self.name
        self.pid = self.unshare = None
        self.needs_reboot = False
        self.is_left_down = False  # Only its agent can get the server to start.
        self.disks = {disk: path for disk, path in DISKS.items() if has_binlog_disk or disk != "binlog-disk"}
        shell(f"mkdir -p {self.directory}; cd {self.directory}; mkdir -p etc overlay log")
        for disk, path in self.disks.items():
            (self.directory / path.removeprefix("/var/")).mkdir(parents=True)
            shell(f"mkfs.ext4 -q -m 0 -N 20000 -J size=16 {self.directory}/{disk} 6G")

    def boot(self):
        init = "echo; exec env --ignore-signal=CHLD sleep infinity"
        command = ["unshare", "--mount", "--net", "--uts", "--pid", "--fork", "--mount-proc", "sh", "-c", init]
        self.unshare = subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        if error := self.unshare.stdout.readline().strip():
            raise RuntimeError(error)
        self.pid, self.needs_reboot = int(shell(f"ps -o pid= --ppid {self.unshare.pid}")), False
        self.namespace = os.readlink(f"/proc/{self.pid}/ns/pid")
        shell(f"""ip link add name {self.name} type veth peer name eth0 netns {self.pid}
            ip link set dev {self.name} master lan up""")
        disks = "; ".join(f"mount -o loop,noinit_itable {disk} {path}" for disk, path in self.disks.items())
        self.run(f"""cd {self.directory}; hostname {self.name}
            ip link set lo up; ip link set eth0 address 02:00:00:00:00:{self.address[-2:]} up
            ip address add {self.address}/24 dev eth0
            mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=overlay overlay /etc
            mount --bind lib /var/lib; mount --bind log /var/log; chmod 1777 /var/log; {disks}
            mount --rbind {WORK}/bin /usr/local/bin
            for path in /run /tmp /dev/shm; do mount -t tmpfs tmpfs $path; done
            mkdir -m 777 /run/mysqld /run/postgresql
            rm -f /etc/resolv.conf; echo nameserver {GATEWAY} >/etc/resolv.conf; echo 127.0.0.1 localhost >/etc/hosts
            sed -i 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf""")

    def power_off(self):
        if self.pid:
            pid, self.pid, self.needs_reboot = self.pid, None, True
            try:
                shell(f"ip link delete dev {self.name}")
            finally:
                os.kill(pid, signal.SIGKILL)

    def release_disks(self):
        self.power_off()
        if self.unshare:
            self.unshare.communicate(timeout=120)
            self.unshare = None
        attached = "; ".join(f"losetup -j {self.directory}/{disk}" for disk in self.disks)
        wait_for("the loop devices to detach", lambda: not shell(attached))

    def run(self, script, user="root"):
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--uts", "--pid"]
        return shell(script, [*enter, "setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"])

    def start(self, command, user, log):
        self.run(f"ulimit -n $(ulimit -Hn); setsid {command} >>/var/log/{log}.log 2>&1 &", user)

    def received_bytes(self):
        """Since its boot."""
        return json.loads(self.run("ip -json -statistics link show eth0"))[0]["stats64"]["rx"]["bytes"]

    def path(self, path):
        return Path(f"/proc/{self.pid}/root{path}")

    @contextmanager
    def disk(self, name):
        descriptor = os.open(self.path(DISKS[name]), os.O_RDONLY)
        try:
            if os.major(os.fstat(descriptor).st_dev) != LOOP_MAJOR:
                raise RuntimeError(f"the {name} of {self.name} is not mounted")
            yield descriptor
        finally:
            os.close(descriptor)

    def processes(self, kind):
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if os.readlink(entry / "ns/pid") == self.namespace:
                    if re.match(COMMAND_LINES[kind], (entry / "cmdline").read_text().replace("\0", " ")):
                        found.append(int(entry.name))
        return found

    def signal(self, kind, number):
        for pid in self.processes(kind):
            with suppress(ProcessLookupError):
                os.kill(pid, number)
