"""The cluster of Getting started, built with `init` and `join`, and what an operator can ask it."""

import http.client
import json
import re
import shutil
import ssl
import subprocess
from contextlib import closing

from engines import DATA
from host import Host
from sandbox import ENVIRONMENT, WORK, shell, wait_for

CA = WORK / "ca.pem"


class Cluster:
    def __init__(self, engine, case):
        self.engine, self.has_binlog_disk = engine, case.needs_binlog_disk
        roles = (*case.members, "router") if engine.has_router else case.members
        self.hosts = {role: Host(role, self.has_binlog_disk) for role in roles}
        self.source, self.router = self.hosts["source"], self.hosts.get("router")
        self.members = [self.hosts[role] for role in case.members]
        self.servers = [host for host in self.members if host.role != "witness"]
        self.entry = [self.router] if self.router else self.servers
        self.is_built, self.reusable, self.source_changed = False, True, False
        self.other_commits = []  # When writers other than the ledger's got an OK.
        self.has_open_payment = False  # A failure may have left the clients' two-phase transaction prepared.
        self.figures = {}  # What a fault has measured. Such a cluster is not reused.
        self.packets = []  # How many each link fault of this case has met.

    def build(self, bystander_mb):
        engine, source = self.engine, self.source
        for host in self.hosts.values():
            host.boot()
            host.run(f"""id plimsoll || useradd --system --no-log-init --user-group plimsoll
                rm -rf /etc/plimsoll /var/lib/*/lost+found; install -d -m 750 -g plimsoll /etc/plimsoll
                chown plimsoll: /var/lib/plimsoll; chown {engine.user}: /var/lib/server""")
        for host in self.servers:
            template = WORK / f"empty-{engine.name}-{host.name}"
            engine.configure(host)
            if template.exists():
                shell(f"cp -a {template} {host.path(DATA)}")
            else:
                host.run(engine.initialize, engine.user)
                shell(f"cp -a {host.path(DATA)} {template}")
            if self.has_binlog_disk:
                host.run(f"{engine.move_binlog}; chown {engine.user}: /var/lib/binlog; sync -f /var/lib/binlog")
            host.run(f"sync --file-system {DATA}")
        self.revive()
        engine.create_application(source)
        engine.create_bystander(source, bystander_mb)
        # The model has one router, on a host of its own.
        self.set_up(source, f"init --source {engine.url}" + " --router-port 0" * engine.has_router)
        for role, kind, option in [
            *((host.role, "replicas", f"--server {engine.url} --overwrite") for host in self.servers[1:]),
            ("witness", "witnesses", "--witness"),
            ("router", "routers", "--router"),
        ]:
            if role in self.hosts:
                printed = wait_for("an invitation", lambda: source.run(f"plimsoll invite --{kind} 1"))
                invitation = re.search(r"(plm1p?_\S+)", printed)[1]
                self.set_up(self.hosts[role], f"join {option} --invitation {invitation}")
        self.token = source.path("/etc/plimsoll/http-token").read_text().strip()
        CA.write_text(source.run("plimsoll config ca"))
        self.tls = ssl.create_default_context(cafile=CA)
        seconds = 180 + bystander_mb
        wait_for("a replica", lambda: any(member["promotable"] for member in self.leader()[1]["members"]), seconds)
        wait_for("protection", lambda: source.run("plimsoll protect on"))
        self.is_built = wait_for("a whole cluster", self.is_whole)

    def set_up(self, host, command):
        # The coordinator may still be starting, and both commands are safe to repeat.
        wait_for(host.name, lambda: host.run(f"plimsoll {command} --yes --address {host.name}.test"), 60)
        # Segments are preallocated, so the log notices a full disk only at the end of one.
        host.run(r"""sed -i '/^\[agent\]/a segment = "4MiB"' /etc/plimsoll/plimsoll.toml""")
        self.start_plimsoll(host)

    def start_plimsoll(self, host):
        host.start("plimsoll up", self.engine.agent_user if host in self.servers else "plimsoll", "plimsoll")

    def revive(self):
        """Boots the hosts that are off or have lost a disk, and starts the servers that do not run."""
        for host in self.hosts.values():
            if host.needs_reboot:
                host.release_disks()
                host.boot()
                self.start_plimsoll(host)
        stopped = [host for host in self.servers if not host.processes("server") and not host.is_left_down]
        for host in stopped:
            host.start(self.engine.server, self.engine.user, "server")
        for host in stopped:
            wait_for(f"the server on {host.name}", lambda: self.engine.administer(host, "SELECT 1"))

    def get(self, host, port, path, timeout=3):
        """The HTTP status and the body, or two `None`. No link fault affects this request."""
        connection = http.client.HTTPSConnection(f"{host.name}.test", port, timeout=timeout, context=self.tls)
        try:
            with closing(connection):
                connection.request("GET", path, headers={"Authorization": f"Bearer {self.token}"})
                response = connection.getresponse()
                return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return None, None

    def status(self, host):
        code, body = self.get(host, 7101, "/v1/status")
        return json.loads(body) if code == 200 else None

    def agent_status(self, host):
        return json.loads(self.get(host, 7002, "/v1/status")[1])

    def leader(self):
        return next(((host, status) for host in self.members if (status := self.status(host))), (None, None))

    def is_whole(self):
        leader, status = self.leader()
        states = [one["state"] for one in status["coordinators"] if one["state"] != "spare"] if status else []
        return (
            leader not in (None, self.source)
            and (status["healthy"], status["protection"], status["source"]) == (True, "protected", self.source.name)
            and not (status["risks"] or status["alarms"])
            and sorted(states) == ["leader", "standby", "standby"]
        )

    def predict(self):
        """Whether `--if-source-died` promises a failover, and its output. `None` if no coordinator answers."""
        leader, _ = self.leader()
        if not leader:
            return None, "no coordinator answers"
        command = [WORK / "bin/plimsoll", "status", "--if-source-died", f"--coordinator={leader.name}.test:7101"]
        environment = ENVIRONMENT | {"PLIMSOLL_HTTP_TOKEN": self.token}
        done = subprocess.run([*command, f"--ca={CA}"], env=environment, capture_output=True, text=True, timeout=120)
        output = done.stderr + done.stdout
        if done.stderr.startswith("error"):
            return None, output
        return done.returncode == 0 and "no automatic failover" not in output, output

    def save_logs(self, directory):
        for host in self.hosts.values():
            shutil.copytree(host.directory / "log", directory / host.name, dirs_exist_ok=True)

    def destroy(self):
        for host in self.hosts.values():
            host.power_off()
        for host in self.hosts.values():
            host.release_disks()
        shutil.rmtree(WORK / "cluster")
