"""The fault matrix: a black-box test of a plimsoll binary. Needs root. See docs/internals/verification.md."""

import argparse
import os
import re
import shutil
import sys
import traceback
from collections import Counter
from contextlib import suppress
from pathlib import Path

import cases
import dns
import sandbox
import trial
from cluster import Cluster
from engines import ENGINES
from observer import Observer

COLUMNS = ("cases", "passed", "lost", "status", "writes", "prediction", "source", "error")


def arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--servers", type=Path, required=True, help="the cache of `cargo xtask servers`")
    parser.add_argument("--logs", type=Path, required=True, help="where failed cases keep their logs")
    parser.add_argument("--engine", choices=ENGINES, help="default: all")
    parser.add_argument("--filter", default="", help="a regular expression for the names of cases")
    parser.add_argument("--pairs", type=int, default=100)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--generous", action="store_true", help="time limits for an overloaded machine")
    parser.add_argument("--list", action="store_true", help="only print the cases")
    return parser.parse_args()


def can_reuse(cluster):
    with suppress(TimeoutError):
        return cluster.reusable and sandbox.wait_for("a whole cluster", cluster.is_whole, 20)
    return False


def run_engine(engine, selected, options):
    counts, cluster = Counter(), None
    engine.prepare(options.servers)
    for case in selected:
        if cluster and not can_reuse(cluster):
            cluster.destroy()
            cluster = None
        is_new, cluster = cluster is None, cluster or Cluster(engine)
        seen = Observer(cluster, trial.GENEROUS if options.generous else trial.Limits())
        violations, measured = [], {}
        try:
            if is_new:
                cluster.build()
            with seen:
                violations.extend(trial.run(seen, case, measured))
        except Exception as error:
            violations.append(f"error: {error!r}")
            seen.note(traceback.format_exc())
            cluster.reusable = False
        measured["load"] = f"{os.getloadavg()[0]:.0f}"
        figures = ", ".join(f"{name} {value}" for name, value in measured.items())
        print("FAIL" if violations else "ok  ", engine.name, f"{case}: {figures}")
        counts.update({"cases", *(text.split(":")[0] for text in violations or ["passed"])})
        if violations:
            directory = options.logs / engine.name / str(case).replace("/", "_")
            cluster.save_logs(directory)
            (directory / "timeline.log").write_text(seen.timeline())
            for line in [*dict.fromkeys(violations), f"logs: {directory}"]:
                print("    ", line)
    cluster.destroy()
    return counts


def main():
    options, plan = arguments(), {}
    sys.stdout.reconfigure(line_buffering=True)
    for name in [options.engine] if options.engine else ENGINES:
        generated = cases.generate(ENGINES[name], options.pairs, options.seed)
        if selected := [case for case in generated if re.search(options.filter, str(case))]:
            plan[name] = selected
    if not plan:
        sys.exit("no case matches the filter")
    if options.list:
        print("\n".join(f"{name} {case}" for name, selected in plan.items() for case in selected))
        return
    print(f"{sum(map(len, plan.values()))} cases, seed {options.seed}")
    sandbox.enter()
    shutil.copy(options.binary, sandbox.WORK / "bin/plimsoll")
    sandbox.background(dns.serve)
    results = {name: run_engine(ENGINES[name], selected, options) for name, selected in plan.items()}
    print(f"\n{'engine':12}" + "".join(f"{column:>12}" for column in COLUMNS))
    for name, counts in results.items():
        print(f"{name:12}" + "".join(f"{counts[column]:12}" for column in COLUMNS))
    sys.exit(any(counts["passed"] < counts["cases"] for counts in results.values()))


main()
