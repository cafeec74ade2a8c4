//! Decides from clients' commits and from probes whether a client can commit at the source (I28). Pure.
//!
//! Time is counted in ticks, so a pause of the agent itself never makes the server count as failed.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_replication::report::{ServerFault, SourceHealth};

use super::load::Load;

pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Between the starts of two probes.
pub(crate) const PERIOD: Duration = Duration::from_secs(2);
/// A commit that takes longer is no evidence of health.
const LATE: Duration = Duration::from_secs(3);
/// How long a commit counts as evidence.
const RECENT: Duration = Duration::from_secs(5);
/// Longer than a busy disk holds up every COMMIT.
pub(crate) const FAILED_AFTER: Duration = Duration::from_secs(12);
/// With many active sessions, this run queue shows an overload.
const LONG_RUN_QUEUE: usize = 16;
/// This one can keep the server from even saying how many sessions are active.
const EXTREME_RUN_QUEUE: usize = 48;
/// A server that may only be overloaded gets so many times as long.
const OVERLOAD_PATIENCE: u32 = 5;
/// A hundred times a hard disk's flush.
const SLOW: Duration = Duration::from_secs(1);
/// A server is slow if at least [`SLOW_PROBES`] slow probes have filled half of this time.
const SLOW_WINDOW: Duration = Duration::from_secs(30);
const SLOW_PROBES: usize = 3;
/// A problem that begins sooner after a promotion has probably come with the role.
const WORKED_AFTER: Duration = Duration::from_secs(10);

/// Why a probe has not shown that clients can commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    /// This setting makes the server refuse ordinary accounts' writes.
    ReadOnly(&'static str),
    /// A new client gets no session that can write, such as when the server is too busy or is shutting down.
    NoLogin(String),
    /// A lock or a default stops some writes, and perhaps all.
    Blocked(String),
    /// The server or its host is at fault.
    Broken(String),
    /// No table can grow, although changes that fit into existing pages may still commit.
    DataDiskFull(String),
    /// The probe has timed out.
    NoAnswer(String),
    /// The server is not busy, and yet answers no login, or has no resources for one.
    LoginHangs(String),
    /// Commits are neither logged nor replicated.
    NoBinlog,
    /// The probe itself has failed.
    Unknown(String),
}

impl Finding {
    fn text(&self) -> String {
        match self {
            Finding::ReadOnly(setting) => format!("{setting} is on, so clients cannot write"),
            Finding::NoLogin(text)
            | Finding::Blocked(text)
            | Finding::Broken(text)
            | Finding::DataDiskFull(text)
            | Finding::NoAnswer(text)
            | Finding::LoginHangs(text) => text.clone(),
            Finding::NoBinlog => "the server has switched its binlog off after an error, so its commits are NOT replicated: \
                fix the cause in its error log, restart it, and follow PLM538".to_owned(),
            Finding::Unknown(error) => {
                format!("no client commits, and the agent's check fails: {error}")
            }
        }
    }
}

/// What has happened during one tick.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tick {
    /// The quorum has confirmed a client's transaction.
    pub client_commit: bool,
    /// The server has sent changes, such as a part of a large transaction.
    pub changes: bool,
    /// The server may be waiting for the quorum.
    pub waits_for_quorum: bool,
    /// Clients may have received OK for transactions that the log lacks (I19).
    pub unprotected: bool,
    pub load: Load,
    /// This host's runnable threads for each processor.
    pub run_queue: usize,
}

impl Tick {
    fn is_overloaded(&self) -> bool {
        self.load.starved || self.sessions_queue()
    }

    fn sessions_queue(&self) -> bool {
        self.load.crowded && self.run_queue >= LONG_RUN_QUEUE
    }

    fn is_busy(&self) -> bool {
        self.load.heavy_io || self.is_overloaded()
    }

    /// The part of a wait for the server that overload does not explain.
    fn unexplained(&self, wait: Duration) -> Duration {
        if self.sessions_queue() {
            Duration::ZERO
        } else if self.run_queue >= EXTREME_RUN_QUEUE || self.load.starved {
            // The threads may be another program's, or the server may have hung since its last answer.
            wait / OVERLOAD_PATIENCE
        } else {
            wait
        }
    }
}

/// The duration of a probe.
#[derive(Debug, Clone, Copy, Default)]
struct Elapsed {
    total: Duration,
    /// The part that neither the quorum nor a large transaction explains.
    server: Duration,
    /// The same for a login.
    login: Duration,
}

/// One epoch's evidence. Each time counts from when the server took writes.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    pub login_fails: bool,
    now: Duration,
    tick: Tick,
    client_commit: Duration,
    /// The one before. A single one may be PostgreSQL's own WAL.
    earlier_commit: Duration,
    /// When no client had committed for [`SLOW`].
    client_gap: Duration,
    good_probe: Option<Duration>,
    running: Option<Elapsed>,
    last: Elapsed,
    /// The sum of the slow probes since the last quick one.
    slow_in_a_row: Duration,
    /// How many logins in a row were slow.
    slow_logins: u32,
    finding: Option<Finding>,
    /// For how long the server alone has kept everything from committing.
    stalled: Duration,
    /// For how long each probe has found blocked writes.
    blocked: Duration,
    /// For how long logins have hung, whatever open connections do.
    no_login: Option<Duration>,
    /// The end of the last pause of the agent, and the sum of those in close succession.
    pauses: (Duration, Duration),
    /// The end and the duration of each slow probe in the window.
    slow: VecDeque<(Duration, Duration)>,
    worked: Duration,
}

impl Evidence {
    pub(crate) fn probe_started(&mut self) {
        self.running = Some(Elapsed::default());
    }

    pub(crate) fn probe_ended(&mut self, result: Result<(), Finding>) {
        // A server that keeps pausing answers quickly just after each pause.
        let follows_pauses = self.last.server >= SLOW && self.slow_in_a_row > self.last.total;
        (self.last, self.finding) = (self.running.take().unwrap_or_default(), result.err());
        self.slow_in_a_row = if self.last.total >= SLOW {
            self.slow_in_a_row + self.last.total
        } else if follows_pauses {
            self.slow_in_a_row
        } else {
            Duration::ZERO
        };
        self.no_login = self
            .no_login
            .or(Some(self.last.login))
            .filter(|_| matches!(self.finding, Some(Finding::LoginHangs(_))));
        if !self.is_broken() {
            self.stalled = Duration::ZERO;
        }
        if self.finding.is_none() {
            self.good_probe = Some(self.now);
            if self.last.server >= SLOW {
                self.slow.push_back((self.now, self.last.server));
            }
        }
    }

    pub(crate) fn login_took(&mut self, time: Duration) {
        self.slow_logins = if time >= SLOW { self.slow_logins.saturating_add(1) } else { 0 };
    }

    /// A tick has come so much too late, and protected COMMITs have waited as long. Counts as one slow probe.
    pub fn delayed(&mut self, by: Duration) {
        if by >= SLOW && !self.tick.unprotected {
            let (by, before) = (by.min(PERIOD), self.recent_pauses());
            self.now += by;
            (self.client_gap, self.pauses) = (self.now, (self.now, before + by));
            self.slow.push_back((self.now, by));
        }
    }

    fn recent_pauses(&self) -> Duration {
        if self.now - self.pauses.0 < PERIOD { self.pauses.1 } else { Duration::ZERO }
    }

    pub fn tick(&mut self, tick: Tick) {
        (self.now, self.tick) = (self.now + TICK, tick);
        if tick.client_commit {
            self.earlier_commit = std::mem::replace(&mut self.client_commit, self.now);
        } else if self.now - self.client_commit >= SLOW {
            self.client_gap = self.now;
        }
        let is_large = self.running.is_some_and(|probe| probe.total < tick.load.large_commit);
        let server_time = if tick.waits_for_quorum || is_large { Duration::ZERO } else { TICK };
        // A busy server always has a COMMIT that waits for the quorum. While they return, that delays no login.
        let login_time = tick.unexplained(if tick.client_commit { TICK } else { server_time });
        if let Some(probe) = &mut self.running {
            *probe = Elapsed {
                total: probe.total + TICK,
                server: probe.server + server_time,
                login: probe.login + login_time,
            };
        }
        self.no_login = self.no_login.map(|so_far| so_far + login_time);
        self.blocked = match self.finding {
            Some(Finding::Blocked(_)) => self.blocked + TICK,
            _ => Duration::ZERO,
        };
        if matches!(self.finding, Some(Finding::DataDiskFull(_))) {
            self.stalled += if tick.client_commit { TICK } else { server_time };
        } else if tick.client_commit || tick.changes && !self.is_broken() {
            // Changes alone do not clear a finding: failing transactions write WAL too.
            self.stalled = Duration::ZERO;
        } else if matches!(self.finding, Some(Finding::Broken(_))) {
            self.stalled += server_time;
        } else if self.running.is_some() || self.is_broken() {
            self.stalled += tick.unexplained(server_time);
        }
        let (now, is_excused) = (self.now, tick.is_busy() || self.clients_commit_steadily());
        self.slow.retain(|(ended, _)| !is_excused && now - *ended < SLOW_WINDOW);
        if self.problem().is_none() {
            self.worked += TICK;
        }
    }

    pub fn finding(&self) -> Option<&Finding> {
        self.finding.as_ref()
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.tick.is_overloaded()
    }

    pub fn verdict(&self) -> SourceHealth {
        let (problem, slow_commit) = (self.problem(), self.slow_commit());
        let is_own_fault = self.is_broken() || self.longest().server >= LATE;
        let fault = if self.stalled.max(self.no_login.unwrap_or_default()) >= FAILED_AFTER
            && !self.tick.unprotected
        {
            ServerFault::Failed
        } else if slow_commit.is_some() {
            ServerFault::Slow
        } else if problem.is_some() && is_own_fault && !self.tick.unprotected {
            ServerFault::Stalled
        } else {
            ServerFault::None
        };
        let slow_commit_ms =
            slow_commit.unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX);
        let warning =
            self.finding().filter(|_| self.is_broken() && problem.is_none()).map(Finding::text);
        let blocked =
            self.finding().filter(|_| self.blocked > LATE && problem.is_none()).map(Finding::text);
        let login_fails = self.login_fails && problem.is_some();
        SourceHealth {
            unchecked: problem.is_none() && self.good_probe.is_none() && self.now < LATE,
            problem,
            warning,
            blocked,
            login_fails,
            fault,
            slow_commit_ms,
            has_worked: self.worked >= WORKED_AFTER,
        }
    }

    fn problem(&self) -> Option<String> {
        let no_client_for = self.now - self.earlier_commit;
        let finding = self.finding.as_ref().filter(|finding| match finding {
            // Privileged accounts and open connections may still commit.
            Finding::ReadOnly(_)
            | Finding::NoLogin(_)
            | Finding::NoBinlog
            | Finding::DataDiskFull(_)
            | Finding::LoginHangs(_) => true,
            Finding::Broken(_) | Finding::NoAnswer(_) => !self.clients_commit_steadily(),
            // Locks pile up behind a commit that the server holds up.
            Finding::Blocked(_) => no_client_for >= LATE && self.longest().server < LATE,
            Finding::Unknown(_) => {
                no_client_for.min(self.now - self.good_probe.unwrap_or_default()) >= RECENT
            }
        });
        let Elapsed { total, server, .. } = self.longest();
        let late =
            (total.max(self.slow_in_a_row) >= LATE && !self.clients_commit_steadily()).then(|| {
                let why = if self.tick.is_overloaded() {
                    "the server is overloaded"
                } else if server * 2 >= total {
                    "the server holds them up; check its disks and its error log"
                } else if self.tick.load.large_commit.is_zero() {
                    "they wait for the quorum"
                } else {
                    "a large transaction is committing"
                };
                format!(
                    "COMMITs take more than {} s: {why}",
                    if total >= LATE { LATE } else { SLOW }.as_secs()
                )
            });
        let pauses = (self.recent_pauses() >= LATE).then(|| "COMMITs take more than 1 s: the agent or its host keeps pausing; check for swapping and CPU limits".to_owned());
        let overload = (self.tick.load.crowded && (self.slow_logins > 1 || total >= LATE))
            .then(|| "logins or COMMITs take more than 1 s: the server is overloaded".to_owned());
        finding.map(Finding::text).or(pauses).or(late).or(overload)
    }

    /// The running probe or the last one.
    fn longest(&self) -> Elapsed {
        self.running.filter(|running| running.total > self.last.total).unwrap_or(self.last)
    }

    fn clients_commit_steadily(&self) -> bool {
        self.now - self.client_gap >= LATE
    }

    fn is_broken(&self) -> bool {
        matches!(
            self.finding,
            Some(
                Finding::Broken(_)
                    | Finding::DataDiskFull(_)
                    | Finding::NoAnswer(_)
                    | Finding::LoginHangs(_)
            )
        )
    }

    /// The mean time of the slow probes, if the server is lastingly slow, and still is.
    fn slow_commit(&self) -> Option<Duration> {
        let running = self.running.map(|probe| probe.server).filter(|took| *took >= SLOW);
        let probes = self.slow.iter().map(|(_, took)| *took).chain(running);
        // A probe may see only the end of a wait. It stands for the time until the next.
        let covered: Duration = probes.clone().map(|took| took.max(PERIOD)).sum();
        let (count, total) = (probes.clone().count(), probes.sum::<Duration>());
        let goes_on = match self.slow.back() {
            Some((ended, _)) => self.now - *ended < RECENT || running.is_some(),
            // One probe starves while a few commits get through.
            None => {
                self.now - self.client_commit < FAILED_AFTER
                    && !self.tick.is_busy()
                    && !self.clients_commit_steadily()
            }
        };
        // Two single pauses are shorter than that, or the source has failed.
        let lasts = count >= SLOW_PROBES && covered >= SLOW_WINDOW / 2 || total >= 2 * FAILED_AFTER;
        total.checked_div(count.try_into().ok()?).filter(|_| lasts && goes_on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANGS: u32 = 1000;

    /// For one minute, each probe takes `probe_ticks` and finds `finding`. Returns the second in which a problem is
    /// first reported, and the last fault with the second in which it began.
    fn minute(
        probe_ticks: u32,
        finding: Option<Finding>,
        tick: Tick,
    ) -> (Option<u32>, ServerFault, u32) {
        let (mut evidence, mut problem, mut fault) =
            (Evidence::default(), None, (ServerFault::None, 0));
        let (period, result) = ((probe_ticks + 1).max(8), finding.map_or(Ok(()), Err));
        for count in 0..240 {
            if count % period == 0 {
                evidence.probe_started();
            }
            if count % period == probe_ticks {
                evidence.probe_ended(result.clone());
            }
            evidence.tick(tick);
            let (verdict, second) = (evidence.verdict(), (count + 1) / 4);
            problem = problem.or(verdict.problem.map(|_| second));
            if verdict.fault != fault.0 {
                fault = (verdict.fault, second);
            }
        }
        (problem, fault.0, fault.1)
    }

    #[test]
    fn a_server_that_hangs_or_is_broken_or_slow_is_at_fault() {
        let idle = Tick::default();
        assert_eq!(minute(0, None, idle), (None, ServerFault::None, 0));
        assert_eq!(minute(HANGS, None, idle), (Some(3), ServerFault::Failed, 12));
        let full = Some(Finding::Broken("full".to_owned()));
        assert_eq!(
            minute(0, full, Tick { changes: true, ..idle }),
            (Some(0), ServerFault::Failed, 12)
        );
        assert_eq!(minute(16, None, idle), (Some(3), ServerFault::Slow, 15));
        assert_eq!(
            minute(80, None, Tick { changes: true, ..idle }),
            (Some(3), ServerFault::Slow, 24)
        );
        assert_eq!(minute(6, None, idle), (Some(3), ServerFault::Slow, 15));
        assert_eq!(minute(4, None, idle), (Some(5), ServerFault::Slow, 15));
        assert_eq!(minute(3, None, idle), (None, ServerFault::None, 0));
    }

    #[test]
    fn what_would_follow_the_role_is_reported_but_is_no_fault() {
        let idle = Tick::default();
        let large = |seconds| Tick {
            load: Load {
                heavy_io: true,
                large_commit: Duration::from_secs(seconds),
                ..Load::default()
            },
            ..idle
        };
        for tick in [
            Tick { waits_for_quorum: true, ..idle },
            Tick { unprotected: true, ..idle },
            large(100),
        ] {
            assert_eq!(minute(HANGS, None, tick), (Some(3), ServerFault::None, 0), "{tick:?}");
        }
        assert_eq!(minute(HANGS, None, large(20)), (Some(3), ServerFault::Failed, 32));
        assert_eq!(minute(16, None, large(0)), (Some(3), ServerFault::Stalled, 3), "overload");
        assert_eq!(minute(HANGS, None, Tick { changes: true, ..idle }).1, ServerFault::Stalled);
    }

    #[test]
    fn overload_explains_waits_but_no_errors() {
        let tick = |crowded, starved, run_queue| Tick {
            load: Load { crowded, starved, ..Load::default() },
            run_queue,
            ..Tick::default()
        };
        let (overloaded, text) = (tick(true, false, 20), String::new);
        for (probe_ticks, finding) in [
            (HANGS, None),
            (20, Some(Finding::NoAnswer(text()))),
            (20, Some(Finding::LoginHangs(text()))),
        ] {
            let under = |tick| minute(probe_ticks, finding.clone(), tick);
            // That starts no failover, but lets a switchover fence the server.
            assert_eq!(under(overloaded), (Some(3), ServerFault::Stalled, 3));
            assert_eq!(
                under(Tick { client_commit: true, ..overloaded }),
                (Some(3), ServerFault::Stalled, 3)
            );
            for doubtful in [tick(true, true, 0), tick(false, false, 100)] {
                assert_eq!(under(doubtful), (Some(3), ServerFault::Failed, 60));
            }
            assert_eq!(under(tick(false, false, 20)), (Some(3), ServerFault::Failed, 12));
            // Sessions pile up behind a hung disk too.
            assert_eq!(under(tick(true, false, 0)), (Some(3), ServerFault::Failed, 12));
        }
        assert_eq!(minute(16, None, overloaded).1, ServerFault::Stalled);
        assert_eq!(
            minute(16, None, tick(false, false, 100)).1,
            ServerFault::Slow,
            "a noisy neighbor"
        );
        assert_eq!(
            minute(0, Some(Finding::Broken(text())), overloaded),
            (Some(0), ServerFault::Failed, 12)
        );
    }

    #[test]
    fn commits_of_clients_outweigh_all_but_a_refusal() {
        let (idle, busy) = (Tick::default(), Tick { client_commit: true, ..Tick::default() });
        for (finding, when_idle, when_busy) in [
            (Finding::ReadOnly("read_only"), 0, Some(0)),
            (Finding::NoLogin(String::new()), 0, Some(0)),
            (Finding::Blocked(String::new()), 3, None),
            (Finding::Unknown(String::new()), 5, None),
        ] {
            assert_eq!(
                minute(0, Some(finding.clone()), idle),
                (Some(when_idle), ServerFault::None, 0)
            );
            assert_eq!(minute(0, Some(finding), busy), (when_busy, ServerFault::None, 0));
        }
        for probe_ticks in [16, HANGS] {
            assert_eq!(minute(probe_ticks, None, busy), (None, ServerFault::None, 0));
        }
    }

    #[test]
    fn writes_that_still_fit_do_not_excuse_a_full_data_disk() {
        let busy = Tick { client_commit: true, waits_for_quorum: true, ..Tick::default() };
        assert_eq!(
            minute(0, Some(Finding::DataDiskFull(String::new())), busy),
            (Some(0), ServerFault::Failed, 12)
        );
    }

    #[test]
    fn open_connections_do_not_excuse_a_server_that_answers_no_login() {
        let (hangs, busy) =
            (Finding::LoginHangs(String::new()), Tick { client_commit: true, ..Tick::default() });
        assert_eq!(minute(20, Some(hangs.clone()), busy), (Some(5), ServerFault::Failed, 12));
        let never_idle = Tick { waits_for_quorum: true, ..busy };
        assert_eq!(minute(20, Some(hangs), never_idle), (Some(5), ServerFault::Failed, 12));
    }

    #[test]
    fn open_connections_do_not_hide_an_overload() {
        let (mut evidence, load) = (Evidence::default(), Load { crowded: true, ..Load::default() });
        for (login, is_reported) in [(SLOW, false), (SLOW, true), (TICK, false)] {
            evidence.login_took(login);
            (0..16)
                .for_each(|_| evidence.tick(Tick { client_commit: true, load, ..Tick::default() }));
            let SourceHealth { problem, fault, .. } = evidence.verdict();
            assert_eq!((problem.is_some(), fault), (is_reported, ServerFault::None));
        }
    }

    #[test]
    fn a_host_is_slow_if_it_keeps_pausing() {
        let mut evidence = Evidence::default();
        for count in 1..=8 {
            evidence.delayed(Duration::from_secs(60));
            evidence.tick(Tick { client_commit: true, ..Tick::default() });
            let SourceHealth { problem, fault, .. } = evidence.verdict();
            assert_eq!((problem.is_some(), fault == ServerFault::Slow), (count > 1, count == 8));
        }
    }

    #[test]
    fn a_new_source_is_not_healthy_before_a_probe_has_succeeded() {
        let is_healthy = |evidence: &Evidence| {
            let health = evidence.verdict();
            !health.unchecked && health.problem.is_none()
        };
        let text = String::new;
        for finding in [Finding::ReadOnly("x"), Finding::NoLogin(text()), Finding::Blocked(text())]
        {
            let mut evidence = Evidence::default();
            for _ in 0..40 {
                assert!(!is_healthy(&evidence), "{finding:?} after {:?}", evidence.now);
                evidence.probe_started();
                evidence.probe_ended(Err(finding.clone()));
                evidence.tick(Tick::default());
            }
            evidence.probe_started();
            evidence.probe_ended(Ok(()));
            assert!(is_healthy(&evidence), "{finding:?}");
        }
    }

    #[test]
    fn one_quick_probe_between_slow_ones_is_no_recovery() {
        let mut evidence = Evidence::default();
        let mut probe = |ticks| {
            evidence.probe_started();
            (0..ticks).for_each(|_| evidence.tick(Tick::default()));
            evidence.probe_ended(Ok(()));
            evidence.verdict().problem.is_some()
        };
        assert_eq!([16, 0].map(&mut probe), [true, false], "a single pause");
        assert_eq!([16, 8, 0, 8, 0, 0].map(&mut probe), [true, true, true, true, true, false]);
    }

    #[test]
    fn single_pauses_do_not_make_a_server_slow() {
        let mut evidence = Evidence::default();
        for probe_ticks in [40, 0, 40, 0] {
            evidence.probe_started();
            (0..probe_ticks).for_each(|_| evidence.tick(Tick::default()));
            evidence.probe_ended(Ok(()));
        }
        assert_eq!(evidence.verdict(), SourceHealth::default());
    }
}
