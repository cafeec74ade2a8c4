//! The replica role: keeps the standby on the agent's WAL, and reports what it shows and whether it could be promoted.

use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::{RELEASE_MARK, Session};
use plimsoll_postgres::standby::origin::Origin;
use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind, checks};
use plimsoll_replication::report::MemberRole;
use plimsoll_replication::report::phase::NOT_REPLICATING;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::backlog;
use super::copied::logged;
use super::missing_wal::FromArchive;
use super::rejoin::Rejoin;
use super::repair::Repair;
use super::takeover::{Stays, drop_native_slot, take_over};
use super::{seed, slots};
use crate::engine::postgres::crashed::Restarter;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::Tail;
use crate::engine::postgres::verdict::Verdict;
use crate::health::disk_space;
use crate::replica::ReplicaParts;
use crate::state::{Phase, Topic};

const POLL: Duration = Duration::from_millis(250);
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Settings change seldom.
const FACTS_EVERY: Duration = Duration::from_secs(5);
/// A server that starts or reconnects raises no alarm for so long.
const ALARM_DELAY: Duration = Duration::from_secs(2);
/// A shorter `recovery_min_apply_delay` is like ordinary lag.
const DELAYED_MILLIS: i64 = 1000;

/// Runs the replica role until `stop`.
pub(crate) async fn run(
    parts: ReplicaParts,
    server: Server,
    stop: CancellationToken,
) -> Result<(), plimsoll_node::Error> {
    parts.shared.phase(MemberRole::Replica, "connecting to the server");
    // They end with this role's thread.
    tokio::spawn(drop_native_slot(parts.clone(), server.clone()));
    tokio::spawn(report_applied(parts.clone(), server.clone()));
    tokio::spawn(slots::sync::run(parts.clone(), server.clone()));
    let requests = &parts.seed_requests;
    let role = async {
        loop {
            let (request, mut stored) = (requests.pending(), server.stored.subscribe());
            let detached = stored.borrow().detached;
            let moved = async { drop(stored.wait_for(|now| now.detached != detached).await) };
            let work = async {
                match &request {
                    Some(request) => Box::pin(seed::run(&parts, &server, request)).await,
                    None if detached => leave_alone(&parts).await,
                    None => Box::pin(follow(&parts, &server)).await,
                }
            };
            tokio::select! {
                () = requests.other_than(request.as_ref().map(|request| request.id)) => {}
                () = moved, if request.is_none() => parts.shared.phase(MemberRole::Replica, "connecting to the server"),
                () = work => {}
            }
            report_pause(&parts, false);
        }
    };
    stop.run_until_cancelled(role).await;
    Ok(())
}

/// Never returns.
async fn leave_alone(parts: &ReplicaParts) {
    parts.shared.change(|state| state.serving = false);
    parts.shared.phase(MemberRole::Replica, Phase::Detached);
    let text = "the standby was handed back to native replication: run `plimsoll attach` to attach it again, or stop its agent";
    parts.shared.alarm(Topic::Applier, Some(Coded::new(Code::NATIVE_REPLICATION, text)));
    std::future::pending::<()>().await;
}

async fn report_applied(parts: ReplicaParts, server: Server) {
    let mut standby = server.standby.subscribe();
    loop {
        parts.applied.set(standby.borrow_and_update().applied);
        if standby.changed().await.is_err() {
            return;
        }
    }
}

/// Reports whether the standby could be promoted, and whether it is delayed.
async fn report_fitness(parts: &ReplicaParts, server: &Server, facts: &Facts) {
    let fit = checks::fit(facts).map_err(|error| error.text);
    let unfit = fit.and(disk_space::check(server.directories()).await).err();
    let unfit = unfit.map(|why| Coded::new(Code::NOT_A_SOURCE, why));
    let delayed = facts.number("recovery_min_apply_delay") >= DELAYED_MILLIS;
    parts.shared.change(|state| (state.in_role.unfit, state.delayed) = (unfit, delayed));
}

fn not_streaming(blocked: bool) -> Error {
    let text = if blocked {
        "the standby cannot reconnect while its replay is paused, delayed or blocked by a query: run SELECT \
         pg_wal_replay_resume() there, end that query, or wait for recovery_min_apply_delay to pass"
    } else {
        "the standby does not stream WAL from its agent yet; if this stays, see the server's log"
    };
    Error::new(Kind::Server, text)
}

/// A paused standby still receives WAL, and a promotion resumes it. But its data only gets older.
fn report_pause(parts: &ReplicaParts, paused: bool) {
    let text = "the standby's replay is paused, so it shows no new commits: run SELECT pg_wal_replay_resume() there";
    parts.shared.change(|state| state.in_role.replay_paused = paused);
    parts.shared.alarm(Topic::Blocked, paused.then(|| Coded::new(Code::POSTGRES_SERVER, text)));
}

/// One session after another. Never returns.
async fn follow(parts: &ReplicaParts, server: &Server) {
    let rejoin = Rejoin {
        parts: parts.clone(),
        server: server.clone(),
        refusals: (0, String::new()),
        archived: None,
        was_released: false,
    };
    let mut watcher = Watcher {
        rejoin,
        restarter: Restarter::default(),
        archive: FromArchive::default(),
        repair: Repair::default(),
        well: Instant::now(),
    };
    let mut pause = Backoff::new(PAUSE_MIN, 4 * POLL);
    loop {
        let ended = Box::pin(watcher.session()).await;
        parts.shared.change(|state| state.serving = false);
        report_pause(parts, false);
        if watcher.well.elapsed() < ALARM_DELAY {
            pause.reset();
        }
        let Err(error) = ended else {
            watcher.well = Instant::now();
            continue;
        };
        parts.shared.change(|state| state.in_role.is_former_source = false);
        let error = watcher.repair.consider(parts, server, error);
        let waits = error.code() == Code::POSTGRES_SERVER;
        watcher.show(if waits { "waiting for its server" } else { NOT_REPLICATING }, Some(&error));
        tokio::select! {
            () = pause.wait() => {}
            () = server.retry.notified() => watcher.rejoin.refusals.0 = 0,
        }
    }
}

struct Watcher {
    rejoin: Rejoin,
    restarter: Restarter,
    archive: FromArchive,
    repair: Repair,
    /// When the standby last followed, or the agent last acted on it.
    well: Instant,
}

impl Watcher {
    fn show(&self, phase: impl Into<Phase>, error: Option<&Error>) {
        let shared = &self.rejoin.parts.shared;
        shared.phase(MemberRole::Replica, phase);
        let error = error.filter(|error| {
            error.code() != Code::POSTGRES_SERVER || self.well.elapsed() > ALARM_DELAY
        });
        if error.is_some_and(|error| error.code() == Code::LOG_DAMAGED) {
            shared.damage_met();
        }
        shared.alarm(Topic::Applier, error.map(Error::coded));
    }

    /// Returns `Ok` if it is to be called again at once, as after stopping the server.
    async fn session(&mut self) -> Result<(), Error> {
        let Rejoin { parts, server, .. } = &self.rejoin;
        let (parts, server) = (parts.clone(), server.clone());
        seed::discard_copy(&server)?;
        if server.step().is_some() {
            self.rejoin.finish().await?;
            self.well = Instant::now();
        }
        if matches!(server.tail(), Some(Tail::Unacknowledged)) && !server.directory.is_running() {
            // It has none if it was shut down while failover was paused.
            server.directory.set_standby_signal(true)?;
        }
        self.restarter.check(&server, &parts.link.controls()).await?;
        let connected = server.connect_unless_closed().await;
        if matches!(connected, Ok(None) | Err(Error { kind: Kind::Down, .. }))
            && let Some(missing) = server.missing_wal()
        {
            return Err(missing);
        }
        let Some((session, mut facts)) = connected? else {
            return Box::pin(self.rejoin.closed()).await;
        };
        let (mut read, mut log, mut paused) = (None::<Instant>, None, false);
        while server.step().is_none() {
            let asked = Instant::now();
            let state = State::read(&session).await?;
            parts.measured.answered(asked.elapsed());
            if state.shuts_down {
                return Err(session.end_for_shutdown().await);
            }
            backlog::report(&parts.shared, &server.directory);
            if server.tail().is_none() || state.in_recovery {
                log = Some(timeout(POLL, logged(&parts)).await.ok().transpose()?).flatten().or(log);
                let Some(log) = &log else {
                    // After a restart, only an epoch tells what is committed. If the source stays down, that takes a promotion.
                    let is_member =
                        server.tail().is_none() && state.primary_conninfo == server.conninfo();
                    parts.shared.change(|now| now.in_role.is_former_source = is_member);
                    self.show("waiting for the log", None);
                    continue;
                };
                log.system.admit(&facts.system)?;
            }
            let Some(log) = log.as_ref().filter(|_| state.in_recovery) else {
                parts.shared.change(|state| state.serving = false);
                return self.rejoin.fence(&session, &facts.system, &state).await;
            };
            let pauses =
                std::mem::replace(&mut paused, session.is_replay_paused().await?) != paused;
            if pauses || read.is_none_or(|at| at.elapsed() > FACTS_EVERY) {
                (facts, read) = (Facts::read(&session).await?, Some(Instant::now()));
                report_fitness(&parts, &server, &facts).await;
                if paused {
                    checks::limits(&facts, &server.directory.control().await?)?;
                }
                report_pause(&parts, paused);
            }
            if Box::pin(self.check(&session, &state, log)).await? {
                return server.stop().await;
            }
            // A standby that connects or leaves is reported at once.
            let (mut standby, streams) = (server.standby.subscribe(), parts.shared.now().serving);
            let changes =
                standby.wait_for(|now| (now.applied.is_some() && now.error.is_none()) != streams);
            if timeout(POLL, changes).await.is_ok() {
                sleep(Duration::from_millis(1)).await;
            }
        }
        Ok(())
    }

    /// Looks at a server in recovery. Returns whether it is to be stopped for a rewind.
    async fn check(
        &mut self,
        session: &Session,
        state: &State,
        log: &Timeline,
    ) -> Result<bool, Error> {
        self.rejoin.preserve_wal(log).await?;
        self.rejoin.was_released |= state.release_mark.is_some();
        let Rejoin { parts, server, .. } = &self.rejoin;
        if server.tail() == Some(Tail::Unacknowledged)
            && (!state.names_agent() || state.is_bypassed() || state.release_mark.is_some())
        {
            // Its settings were changed while the agent was away.
            server.set_tail(Tail::Unprotected)?;
        }
        let streams = server.standby.borrow().timeline == Some(log.number);
        let verdict = if streams { Verdict::Follows } else { server.examine(session, log).await? };
        if verdict != Verdict::Follows {
            let former = matches!(verdict, Verdict::Latest | Verdict::Unlogged);
            parts
                .shared
                .change(|now| (now.serving, now.in_role.is_former_source) = (false, former));
            // Before a rewind, because it may not have asked for WAL yet. Its commits are then saved first.
            if server.tail().is_none()
                && matches!(server.check_origin(&parts.log).await?, Origin::Own(_))
            {
                return Ok(false);
            }
            let rewinds = self.rejoin.is_due(verdict, log).await?;
            self.show("waiting for the new source's timeline", None);
            return Ok(rewinds);
        }
        let native = self.configure(session, state, log).await?;
        let standby = server.standby.borrow().clone();
        let serving = standby.applied.is_some() && standby.error.is_none();
        // A promotion unblocks it, so it is a candidate if there is no other.
        let blocked = !serving
            && native.is_none()
            && standby.error.is_none()
            && session.is_replay_blocked().await?;
        parts.shared.change(|now| (now.serving, now.in_role.is_former_source) = (serving, blocked));
        if let Some(missing) =
            standby.error.as_ref().filter(|error| error.kind == Kind::Missing && native.is_none())
        {
            match self.archive.advance((parts, server), session, state.lsn).await {
                Ok(()) => {
                    self.repair.reset();
                    self.show("restoring WAL from the archive", None);
                }
                Err(error) => {
                    let text =
                        format!("{missing}. It cannot catch up from the WAL archive: {error}");
                    let error =
                        self.repair.consider(parts, server, Error::new(Kind::Missing, text));
                    self.show("waiting for the standby to connect", Some(&error));
                }
            }
            return Ok(false);
        }
        let silent = not_streaming(blocked);
        match native {
            _ if serving => self.show("following", None),
            None => self.show(
                "waiting for the standby to connect",
                standby.error.as_ref().or(Some(&silent)),
            ),
            Some(Stays { phase, alarm }) => self.show(phase, alarm.or(standby.error).as_ref()),
        }
        if serving {
            self.repair.reset();
            (self.well, self.rejoin.refusals.0) = (Instant::now(), 0);
            (self.archive, self.rejoin.archived) = (FromArchive::default(), None);
        }
        Ok(false)
    }

    /// Points the standby at the agent, and prepares it for a promotion. Returns why, if it stays with its native
    /// primary for now.
    async fn configure(
        &self,
        session: &Session,
        state: &State,
        log: &Timeline,
    ) -> Result<Option<Stays>, Error> {
        let Rejoin { parts, server, .. } = &self.rejoin;
        if state.primary_conninfo != server.conninfo()
            && let Some(stays) = Box::pin(take_over((parts, server), session, state, log)).await?
        {
            return Ok(Some(stays));
        }
        // Set beforehand, it holds the first COMMIT after a promotion.
        let controls = parts.link.controls();
        if state.names_agent() == controls.observe
            && controls.source.as_ref() != Some(&server.member)
        {
            server.set_synchronous(session, !controls.observe).await?;
        }
        // From its time as the source, or copied from there.
        if state.slots > 0 {
            session.drop_slots().await?;
        }
        if state.release_mark.is_some() {
            session.alter_system(&[(RELEASE_MARK, None)]).await?;
        }
        Ok(None)
    }
}
