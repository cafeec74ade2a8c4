"""Compares the product's reports with what the clients saw. Each check yields its violations."""

from engines import ERRORS


def status_agrees(seen, start, end, must_answer):
    """Judges each answer by the clients' preceding seconds. If those were mixed, either verdict is true."""
    window = seen.limits.status
    for status in seen.statuses:
        if start <= status.at <= end and status.at - window >= seen.started:
            # A changed verdict, a new source, or the end of a silence may be ahead of the clients' next attempt.
            lead = 1 + seen.limits.commit
            earlier = [s for s in seen.statuses if lead <= status.at - s.at < window][-1:] or [None]
            earlier += [s for s in seen.statuses if 0 < status.at - s.at < lead]
            is_new = any(not s or (s.healthy, s.source) != (status.healthy, status.source) for s in earlier)
            period = status.at - window, status.at + lead * is_new
            commits = seen.acknowledged("login", *period)
            # A table lock does not stop the writers that some faults bring along.
            names_lock = any("only some clients commit" in alarm["text"] for alarm in status.alarms)
            others = [at for at in list(seen.cluster.other_commits) if period[0] <= at <= period[1]]
            if status.healthy and not commits and not (names_lock and others):
                yield f"status: healthy after {window} s in which no client could log in and commit"
            elif status.healthy and not status.alarms and not any(map(seen.is_prompt, commits)):
                yield f"status: healthy without an alarm after {window} s of only slow commits"
            elif not status.healthy and seen.flows(*period) and seen.flows_directly(*period):
                yield f"status: not healthy after {window} s of prompt commits"
    times = [start, *(status.at for status in seen.statuses if start <= status.at <= end), end]
    # Status is read once a second.
    silence = max(b - a for a, b in zip(times, times[1:])) - 1
    if must_answer and silence > window:
        yield f"status: no coordinator answered for {silence:.0f} s"


def stays_protected(seen, start, end):
    """For the time of a failover that has ended promptly. An alarm would name a reason."""
    for status in seen.statuses:
        is_explained = any(alarm["code"].startswith(("PLM22", "PLM742")) for alarm in status.alarms)
        if start <= status.at <= end and status.protection != "protected" and not is_explained:
            yield "status: unprotected during a failover"


def concerns_balancers(case):
    return any(f.resource == "load" or (f.role, f.peer) == ("router", "source") for f in case.faults)


def balancers_agree(seen, case, expected):
    window = seen.limits.status
    if any((f.role, f.peer) == ("router", "source") for f in case.faults):
        for at, code in seen.balancer["/readyz"]:
            direct, routed = (seen.acknowledged(client, at - window, at) for client in ("direct", "login"))
            if code == 200 and len(direct) >= window - 1 and not routed:
                yield f"status: /readyz is 200 after {window} s in which only direct clients could commit"
    if expected.busy:
        for path, answers in seen.balancer.items():
            if any(code != 200 for at, code in answers if at > seen.notes[0][0]):
                yield f"status: {path} failed for a source that is only busy"


def nothing_is_lost(seen):
    keys = {write.key for write in list(seen.writes) if not write.error}
    (host,) = (host for host in seen.cluster.servers if host.name == seen.sources()[-1])
    if lost := keys - set(seen.engine.administer(host, f"SELECT id FROM {seen.engine.ledger}")):
        yield f"lost: {host.name} lacks {len(lost)} of {len(keys)} acknowledged writes, such as {min(lost)}"


def weakness(seen, last_key):
    """What keeps the cluster from full strength. Clients still write, so the servers are compared up to a key."""
    _, status = seen.cluster.leader()
    if not status:
        return "no coordinator answers"
    if status["risks"]:
        return f"risks remain: {status['risks']}"
    query = f"SELECT id FROM {seen.engine.ledger} WHERE id <= {last_key}"
    try:
        first, second = (set(seen.engine.administer(host, query)) for host in seen.cluster.servers)
        ours, theirs = map(seen.engine.contents, seen.cluster.servers)
    except ERRORS as error:
        return f"a server cannot be read: {error!r}"
    for query in ours:
        if ours[query] != theirs[query]:
            only = [sorted(set(a[query]) - set(b[query]))[:3] for a, b in [(ours, theirs), (theirs, ours)]]
            return f"the servers differ in {query}: {only}"
    return f"the servers differ in {len(first ^ second)} rows" if first != second else None
