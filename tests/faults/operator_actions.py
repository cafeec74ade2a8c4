"""The sequence `actions`: an operator's ordinary day, while clients write. Each action begins in a whole cluster."""

import itertools
import time
from contextlib import closing, suppress
from functools import partial
from signal import SIGKILL, SIGTERM
from time import monotonic as now

from applications import RACE, Applications, until_whole
from cases import PORTS
from engines import ERRORS, execute
from ledger import Ledger, turns
from observer import longest_gap
from sandbox import background
from sequence import Violation, require

# How long a lock, a mode or a setting stays.
A_WHILE = 1
# The name, a value, and the value to restore.
GLOBALS = [
    ("sql_mode", "'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'", "DEFAULT"),
    ("sync_binlog", "0", "1"),
    ("time_zone", "'+05:45'", "DEFAULT"),
    ("sql_safe_updates", "1", "0"),
    ("wait_timeout", "2", "DEFAULT"),
    ("default_storage_engine", "MyISAM", "InnoDB"),
]


class Operator:
    """Runs one action."""

    def __init__(self, run):
        self.run, self.cluster, self.engine = run, run.cluster, run.engine
        self.source, self.replica = run.source(), run.random.choice(run.replicas())
        self.either = run.random.choice([self.source, self.replica])
        self.members = self.shuffled(self.cluster.members)
        self.stall_counts_from = now()  # An earlier stall is the operator's own doing.

    def shuffled(self, items):
        return self.run.random.sample(items, len(items))

    def command(self, arguments):
        self.source.run(f"plimsoll {arguments}")

    def stop(self, hosts, kinds, signal):
        processes = list(itertools.product(hosts, kinds))
        for host, kind in processes:
            host.signal(kind, signal)
        self.run.demand("recovery", f"{kinds} to end", lambda: not any(h.processes(kind) for h, kind in processes))

    def roles(self):
        """The leading coordinator and the agents, in a random order."""
        leader = self.run.demand("status", "a leader", lambda: self.cluster.leader()[0])
        return self.shuffled([(leader, "coordinator"), *((host, "agent") for host in self.members)])

    def until_it_answers(self, host, role):
        port = PORTS[f"{role}-http"]
        self.run.demand("recovery", f"the {role} on {host.name}", lambda: self.cluster.get(host, port, "/v1/status")[0])

    def restart(self, host, role):
        """`plimsoll up` starts it again."""
        old = set(host.processes(role))
        host.signal(role, SIGTERM)
        self.run.demand("recovery", f"a new {role} on {host.name}", lambda: set(host.processes(role)) - old)
        self.until_it_answers(host, role)

    def start_plimsoll(self):
        for host in self.members:
            self.cluster.start_plimsoll(host)
        for host, role in self.roles():
            self.until_it_answers(host, role)

    def protect(self):
        status = self.run.until_status("health", lambda status: status["healthy"] and not status["waiting_for"])
        if status["source"] != self.source.name:
            raise Violation(f"source: {status['source']} has replaced {self.source.name}")
        self.command("protect on")

    def reboot(self, host):
        self.stop([host], self.shuffled(["up", "server"]), SIGTERM)

        def has_other_source(status):
            return status["healthy"] and status["protection"] == "protected" and status["source"] != host.name

        self.run.until_status(f"a protected source other than {host.name}", has_other_source)
        for start in self.shuffled([self.cluster.revive, partial(self.cluster.start_plimsoll, host)]):
            start()

    def reboot_source(self):
        self.reboot(self.source)

    def reboot_replica(self):
        self.reboot(self.replica)

    def restart_each_role(self):
        for host, role in self.roles():
            self.restart(host, role)

    def stop_and_start_all(self):
        self.stop(self.members, ["up"], SIGTERM)
        self.start_plimsoll()
        self.stall_counts_from = now()

    def rotate_and_purge(self):
        self.engine.administer(self.source, "FLUSH LOCAL BINARY LOGS")
        time.sleep(A_WHILE)
        newest = self.engine.administer(self.source, "SHOW BINARY LOGS")[-1]
        self.engine.administer(self.source, f"PURGE BINARY LOGS TO '{newest}'")
        self.restart(self.source, "agent")

    def lock_for_backup(self):
        with closing(self.engine.administrator(self.either)) as connection:
            execute(connection, *self.run.random.choice([self.engine.locks["global-lock"], self.engine.backup_lock]))
            time.sleep(2 * A_WHILE)
        if self.either == self.source:
            self.stall_counts_from = now()

    def cancel_queries(self):
        """As pt-kill does."""
        running, cancelled = "SELECT id FROM information_schema.processlist WHERE user = 'app' AND info IS NOT NULL", 0
        with self.run.full_speed(), closing(self.engine.administrator(self.source)) as connection:
            while cancelled < 20:
                for session in execute(connection, running):
                    # The session may have ended meanwhile.
                    with suppress(*ERRORS):
                        execute(connection, f"KILL QUERY {session}")
                        cancelled += 1
                time.sleep(A_WHILE / 10)

    def change_a_global(self):
        """The agent is restarted, so that its sessions begin with the new value."""
        name, value, default = self.run.random.choice(GLOBALS)
        self.run.note(f"  {name} = {value} on {self.either.name}")
        self.engine.administer(self.either, f"SET GLOBAL {name} = {value}")
        self.restart(self.either, "agent")
        until_whole(self.run)
        self.engine.administer(self.either, f"SET GLOBAL {name} = {default}")

    def release_and_return(self):
        self.stop(self.members, ["up", "agent", "coordinator", "etcd"], SIGKILL)
        self.command("release --yes")
        time.sleep(A_WHILE)
        self.start_plimsoll()
        self.protect()

    def pause_and_switch_over(self):
        self.command("pause")
        deadline = now() + self.run.limits.step
        while True:
            try:
                self.command(f"switchover --to {self.replica.name}")
                break
            except RuntimeError as error:
                # The coordinator's reports lag behind the replica, so it may refuse at first.
                if "cannot be promoted now" not in str(error) or now() > deadline:
                    raise
            time.sleep(0.3)
        self.command("resume")

    def protect_off_and_on(self):
        self.command("protect off")
        self.restart(*self.roles()[0])
        self.protect()


ACTIONS = [
    Operator.reboot_source,
    Operator.reboot_replica,
    Operator.restart_each_role,
    Operator.stop_and_start_all,
    Operator.rotate_and_purge,
    Operator.lock_for_backup,
    Operator.cancel_queries,
    Operator.change_a_global,
    Operator.release_and_return,
    Operator.pause_and_switch_over,
    Operator.protect_off_and_on,
]


def script(run, measured):
    def race():
        with run.full_speed():
            time.sleep(RACE)

    applications, direct, longest = Applications(run), Ledger(run, "direct").write_at_each_server(), 0
    until_whole(run)
    direct.next_commit(now())
    for number, action in enumerate(run.draw(ACTIONS), 1):
        operator, first = Operator(run), len(direct.commits)
        run.note(f"action {number}: {action.__name__}, source {operator.source.name}, replica {operator.replica.name}")
        background(race)
        action(operator)
        until_whole(run)
        applications.commit(20)
        commits, start = direct.commits[first:], operator.stall_counts_from
        require(turns(commits))
        stall = longest_gap(start, [commit.returned for commit in commits if commit.returned > start], now())
        run.note(f"  longest stall {stall:.1f} s")
        longest = max(longest, stall)
    measured["longest stall"] = f"{longest:.1f} s"
    applications.check(measured, direct)
    if longest > run.limits.stall:
        raise Violation(f"writes: stalled for more than {run.limits.stall} s")
