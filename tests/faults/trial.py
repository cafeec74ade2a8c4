"""Runs one case: injects its faults, watches, perhaps kills the source, repairs, and watches again."""

import time
from contextlib import ExitStack
from time import monotonic as now
from typing import NamedTuple

import checks
from inject import inject
from model import expect
from sandbox import wait_for


class Limits(NamedTuple):
    """In seconds."""

    status: int = 10  # Until status agrees with the clients.
    resume: int = 20  # Until writes resume.
    gradual: int = 90  # The same, if the source is only slow.
    hold: int = 25  # A fault lasts at least this long.
    commit: int = 1  # A slower commit is not prompt.
    client: int = 8  # The clients' timeout.
    recovery: int = 120  # Until every member is back, with no operator.
    step: int = 90  # Any wait of a sequence.
    stall: int = 5  # Writes pause for no longer during an operator's action.


GENEROUS = Limits(status=60, resume=120, gradual=240, hold=12, commit=5, client=15, recovery=240, step=240, stall=90)


def watch(seen, start, hold, limit, needs_writes):
    """Waits until clients and status have settled, or until a check must fail."""
    while now() - start < hold + limit + seen.limits.status:
        time.sleep(0.5)
        recent = max(start, now() - 3 - seen.limits.commit)
        verdicts = {status.healthy for status in seen.statuses if status.at > recent}
        if now() - start < hold:
            continue
        if verdicts == {True} and seen.flows(recent, now()):
            break
        if not needs_writes and True not in verdicts and not seen.acknowledged("login", recent, now()):
            break
        if seen.outage(start, now()) > limit + seen.limits.status:
            break
    return now()


def prediction_comes_true(seen, case, expected, measured):
    cluster, limit = seen.cluster, seen.limits.resume
    source, other = sorted(cluster.servers, key=lambda host: host.name != seen.sources()[-1])
    promised, output = cluster.predict()
    if promised and any(fault.way == "slow" for fault in case.faults):
        limit = seen.limits.gradual
    source.power_off()
    start = seen.note(f"{source.name} dies; predicted: {output!r}")
    measured["predicted"] = {True: "failover", False: "no failover", None: "nothing"}[promised]
    while not (commits := [w.at for w in seen.writes if w.address == other.address and w.at > start]):
        if now() - start > limit:
            break
        time.sleep(0.2)
    if commits:
        measured["failover"] = f"{commits[0] - start:.1f} s"
        yield from checks.stays_protected(seen, start, commits[0])
    if promised is None and expected.status:
        yield f"prediction: none was given: {output!r}"
    elif promised is not None and promised != bool(commits):
        yield f"prediction: {measured['predicted']}, but {other.name} took {len(commits)} writes within {limit} s"


def run(seen, case, measured):
    """Yields the violations, and fills `measured`."""
    cluster, limits = seen.cluster, seen.limits
    expected = expect(case.faults, bool(cluster.router))
    wait_for("the first commits", lambda: seen.statuses and seen.flows(now() - 2, now()), 3 * limits.resume)
    seen.note(f"injecting {case} at {time.strftime('%T', time.gmtime())} UTC; {expected}")
    # Settings are restored last, because that needs a running server.
    with ExitStack() as settings:
        with ExitStack() as others:
            work = [
                (settings if f.kind == "setting" else others).enter_context(inject(cluster, f)) for f in case.faults
            ]
            start = seen.note("injected")
            for thread in filter(None, work):
                thread.join()
            limit = limits.gradual if expected.gradual else limits.resume
            # Load is watched for as long as a slow source may take to be replaced.
            end = watch(seen, start, limits.gradual if expected.busy else limits.hold, limit, expected.writes)
            outage = seen.outage(start, end)
            measured["outage"] = f"{outage:.1f} of {end - start:.0f} s"
            if alarmed := [s.at for s in seen.statuses if s.at > start and not s.healthy]:
                measured["not healthy after"] = f"{alarmed[0] - start:.1f} s"
            if expected.writes and outage > limit:
                yield f"writes: did not resume within {limit} s"
            yield from checks.status_agrees(seen, start, end, expected.status)
            yield from checks.balancers_agree(seen, case, expected)
            allowed = expected.changes
            if case.source_dies:
                allowed = min(allowed, len(seen.sources()) - 1) + 1
                yield from prediction_comes_true(seen, case, expected, measured)
            seen.note("repairing")
        cluster.revive()
        cluster.source_changed = len(seen.sources()) > 1
    if cluster.packets:
        measured["packets"], cluster.packets = " and ".join(cluster.packets), []
    repaired = seen.note("repaired")
    finished = watch(seen, repaired, 5, limits.resume, needs_writes=True)
    outage, sources = seen.outage(repaired, finished), seen.sources()
    measured |= {"after repair": f"{outage:.1f} s", "source": " > ".join(sources)}
    # The coordinator remembers a member's failures as source, which would influence later cases.
    cluster.reusable &= len(sources) == 1 and not case.source_dies
    if outage > limits.resume:
        yield f"writes: did not resume within {limits.resume} s of the repair"
    if len(sources) - 1 > allowed:
        yield f"source: {len(sources) - 1} changes, but the rules allow {allowed}"
    yield from checks.status_agrees(seen, end, repaired, must_answer=False)
    yield from checks.status_agrees(seen, repaired, finished, must_answer=True)
    yield from checks.nothing_is_lost(seen)
    seen.mixing.close()
    last_key = max(write.key for write in list(seen.writes))
    while (weakness := checks.weakness(seen, last_key)) and now() - repaired < limits.recovery:
        time.sleep(1)
    measured["full strength"] = f"{now() - repaired:.0f} s"
    if weakness:
        cluster.reusable = False
        yield f"recovery: {limits.recovery} s after the repair, {weakness}"
