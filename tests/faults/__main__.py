"""The fault matrix and the sequences: black-box tests of a binary. Needs root. See docs/internals/verification.md."""

import argparse
import multiprocessing
import os
import random
import re
import shutil
import sys
import traceback
from contextlib import suppress
from pathlib import Path

import cases
import checks
import dns
import host_losses
import operator_actions
import random_faults
import sandbox
import trial
from cluster import Cluster
from engines import ENGINES
from observer import Observer
from sequence import Run, Sequence, Violation

ALL_SERVERS = (*cases.SERVERS, "replica2", "replica3", "replica4")
COLUMNS = ("cases", "passed", "lost", "data", "status", "writes", "prediction", "source", "recovery", "error")


def arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--servers", type=Path, required=True, help="the cache of `cargo xtask servers`")
    parser.add_argument("--logs", type=Path, required=True, help="where failed cases keep their logs")
    parser.add_argument("--engine", choices=ENGINES, help="default: all")
    parser.add_argument("--filter", default="", help="a regular expression for the names of cases")
    parser.add_argument("--pairs", type=int, default=100)
    parser.add_argument("--steps", type=int, help="run the sequences instead, with this many faults in each")
    parser.add_argument("--seed", type=int, help="default: 0 for the pairs, and a new one for the sequences")
    parser.add_argument("--jobs", type=int, default=1, help="how many clusters run at once")
    parser.add_argument("--resume", type=Path, help="an earlier run's output; its passed cases are only counted")
    parser.add_argument("--bystander", type=int, default=0, metavar="MB", help="a table that no client writes")
    parser.add_argument("--generous", action="store_true", help="time limits for an overloaded machine")
    parser.add_argument("--list", action="store_true", help="only print the cases")
    options = parser.parse_args()
    if options.seed is None:
        options.seed = random.getrandbits(32) if options.steps else 0
    return options


def generate(engine, options):
    if not options.steps:
        return cases.generate(engine, options.pairs, options.seed, options.bystander > 0)
    sequences = [("hosts", host_losses.script, cases.MEMBERS)]
    if engine.has_router:
        sequences += [(f"faults/{size}-servers", random_faults.script, ALL_SERVERS[:size]) for size in (3, 5)]
        sequences += [("actions", operator_actions.script, ALL_SERVERS[:3])]
    return [Sequence(name, script, options.steps, options.seed, members) for name, script, members in sequences]


def can_reuse(cluster, case):
    fits = cluster.reusable and cluster.has_binlog_disk == case.needs_binlog_disk
    with suppress(TimeoutError):
        return fits and sandbox.wait_for("a whole cluster", cluster.is_whole, 20)
    return False


def run_case(cluster, case, options):
    """Prints the outcome, and returns the columns that it counts in."""
    limits = trial.GENEROUS if options.generous else trial.Limits()
    seen = Run(cluster, limits, case) if options.steps else Observer(cluster, limits, checks.concerns_balancers(case))
    violations, measured = [], {}
    try:
        if not cluster.is_built:
            cluster.build(options.bystander)
        with seen:
            if options.steps:
                cluster.reusable = False
                case.script(seen, measured)
            else:
                violations.extend(trial.run(seen, case, measured))
    except Violation as violation:
        violations.append(str(violation))
    except Exception as error:
        violations.append(f"error: {error!r}")
        seen.note(traceback.format_exc())
        cluster.reusable = False
    measured |= cluster.figures
    measured["load"] = f"{os.getloadavg()[0]:.0f}"
    figures = ", ".join(f"{name} {value}" for name, value in measured.items())
    lines = [f"{'FAIL' if violations else 'ok  '} {cluster.engine.name} {case}: {figures}"]
    if violations:
        directory = options.logs / cluster.engine.name / str(case).replace("/", "_")
        cluster.save_logs(directory)
        (directory / "timeline.log").write_text(seen.timeline())
        lines += [*dict.fromkeys(violations), f"logs: {directory}"]
    print("\n     ".join(lines))
    return {"cases", *(text.split(":")[0] for text in violations or ["passed"])}


def work(plan, taken, counts, options):
    """Runs cases in its own namespaces until all are taken."""
    sandbox.enter()
    shutil.copy(options.binary, sandbox.WORK / "bin/plimsoll")
    sandbox.background(dns.serve)
    for name in counts:
        ENGINES[name].prepare(options.servers)
    cluster = None
    while True:
        with taken.get_lock():
            index, taken.value = taken.value, taken.value + 1
        name, case = plan[index] if index < len(plan) else (None, None)
        if cluster and not (cluster.engine.name == name and can_reuse(cluster, case)):
            cluster.destroy()
            cluster = None
        if not case:
            return
        cluster = cluster or Cluster(ENGINES[name], case)
        columns = run_case(cluster, case, options)
        with taken.get_lock():
            count(counts[name], columns)


def count(row, columns):
    for column in columns:
        row[COLUMNS.index(column)] += 1


def runs_alone(case):
    """Its load would starve the other clusters, also after their repair."""
    return any(fault.resource == "load" for fault in case.faults)


def main():
    options = arguments()
    sys.stdout.reconfigure(line_buffering=True)
    plan = [
        (name, case)
        for name in ([options.engine] if options.engine else ENGINES)
        for case in generate(ENGINES[name], options)
        if re.search(options.filter, str(case))
    ]
    if not plan:
        sys.exit("no case matches the filter")
    if options.list:
        print("\n".join(f"{name} {case}" for name, case in plan))
        return
    print(f"{len(plan)} cases, seed {options.seed}")
    context = multiprocessing.get_context("fork")
    counts = {name: context.RawArray("i", len(COLUMNS)) for name in dict(plan)}
    earlier = options.resume.read_text() if options.resume else ""
    remaining = []
    for name, case in plan:
        if f"ok   {name} {case}: " in earlier:
            count(counts[name], ["cases", "passed"])
        else:
            remaining.append((name, case))
    for alone, jobs in [(False, options.jobs), (True, 1)]:
        part = [(name, case) for name, case in remaining if runs_alone(case) == alone]
        shared = part, context.Value("i"), counts, options
        workers = [context.Process(target=work, args=shared) for _ in range(min(jobs, len(part)))]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
    print(f"\n{'engine':12}" + "".join(f"{column:>12}" for column in COLUMNS))
    for name, row in counts.items():
        print(f"{name:12}" + "".join(f"{number:12}" for number in row))
    sys.exit(sum(row[COLUMNS.index("passed")] for row in counts.values()) < len(plan))


main()
