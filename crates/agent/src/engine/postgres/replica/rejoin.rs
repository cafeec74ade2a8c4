//! Makes a former primary a standby: stops it, rewinds it if it has diverged and that is allowed, and starts it (I20).

use std::time::Duration;

use plimsoll_node::config::ServerConfig;
use plimsoll_postgres::directory::control::Control;
use plimsoll_postgres::directory::copy::Rewound;
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::timeline::{System, Timeline};
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep, timeout};

use super::copied::{becomes_committed, logged};
use super::{backlog, missing_wal, slots};
use crate::engine::postgres::discarded;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::{Step, Tail, Wrote};
use crate::engine::postgres::verdict::{Verdict, needs_rebuild, same_number};
use crate::replica::ReplicaParts;

const POLL: Duration = Duration::from_millis(20);
/// Each look runs three programs, and the server logs a refused login.
const CLOSED_POLL: Duration = Duration::from_millis(500);
/// A stopped server waits this long for its successor's timeline. Then it starts, and is stopped again if need be.
const SUCCESSOR: Duration = Duration::from_secs(10);
/// After so many refusals by `pg_rewind`, the server is not stopped again without an operator.
const ATTEMPTS: u32 = 3;

pub(super) struct Rejoin {
    pub parts: ReplicaParts,
    pub server: Server,
    /// How often `pg_rewind` has refused, and why it last did.
    pub refusals: (u32, String),
    /// The log's timeline when the server's last WAL as a primary was archived, as far as possible.
    pub archived: Option<u32>,
    /// The standby had the mark of `plimsoll release`, which the agent may remove before that has promoted it.
    pub was_released: bool,
}

impl Rejoin {
    fn phase(&self, phase: &str) {
        self.parts.shared.phase(MemberRole::Replica, phase);
    }

    /// The server is a primary, and another one is the source. Stops it, unless an operator has taken it over.
    pub async fn fence(
        &self,
        session: &Session,
        system: &System,
        state: &State,
    ) -> Result<(), Error> {
        let server = &self.server;
        match server.tail() {
            None => {
                let first_timeline = server.timeline(system).await?.number;
                // It was promoted by hand. Unless that is meant to last, its COMMITs wait for an agent that never answers.
                let waits =
                    state.names_agent() && !state.is_bypassed() && state.release_mark.is_none();
                let link = &self.parts.link;
                let is_mistake =
                    waits && !self.was_released && link.is_registered() && !link.controls().paused;
                let tail = if is_mistake { Tail::Unacknowledged } else { Tail::TakenOver };
                server.store(|stored| stored.wrote = Some(Wrote { first_timeline, tail }))?;
            }
            Some(Tail::GivenUp | Tail::TakenOver) => {}
            Some(_) if state.release_mark.is_some() => server.set_tail(Tail::TakenOver)?,
            Some(_) if !state.names_agent() || state.is_bypassed() => {
                server.set_tail(Tail::Unprotected)?
            }
            Some(_) => {}
        }
        if server.tail() == Some(Tail::TakenOver) {
            // They would keep its WAL for ever.
            session.drop_slots().await?;
            let why = "this server was promoted or released by hand and takes writes, but another one is the source. Copy \
                       out what only it has, then run `plimsoll rewind` on its host";
            return Err(Error::new(Kind::Diverged, why));
        }
        self.phase("stopping the former primary");
        server.stop().await
    }

    /// Before a former primary follows a successor or is rewound.
    pub async fn preserve_wal(&mut self, log: &Timeline) -> Result<(), Error> {
        let is_latest = log
            .writers
            .get(&log.number)
            .is_some_and(|writer| writer == self.server.member.as_str());
        if self.server.tail().is_some() && !is_latest && self.archived != Some(log.number) {
            // A timeline that the log lacks can still become the source's.
            if self
                .server
                .stored
                .borrow()
                .wrote
                .is_some_and(|wrote| wrote.first_timeline <= log.number)
            {
                discarded::record(&self.parts.shared, &self.server, log).await?;
            }
            self.archived = Some(log.number);
            Box::pin(backlog::archive(&self.parts.shared, &self.server, log)).await?;
        }
        Ok(())
    }

    /// Whether a running former primary that cannot follow as it is should be stopped now.
    pub async fn is_due(&mut self, verdict: Verdict, log: &Timeline) -> Result<bool, Error> {
        // An error can start a rebuild, and the standby's own connection may only just have shown that it was a primary.
        self.preserve_wal(log).await?;
        Ok(match verdict {
            Verdict::SameNumber => return Err(same_number()),
            Verdict::Latest => false,
            Verdict::Follows => true,
            Verdict::Unlogged | Verdict::Diverged => {
                self.rewind_source(&self.server.directory.control().await?, log).await?.is_some()
            }
        })
    }

    /// The server accepts no logins. A standby is then promoted only if there is no other. Of a former primary, its files
    /// must tell: it is stopped once that lets it follow.
    pub async fn closed(&mut self) -> Result<(), Error> {
        let server = self.server.clone();
        let log = logged(&self.parts).await?;
        if server.tail().is_none() {
            let streams = server.standby.borrow().timeline == Some(log.number);
            self.parts.shared.change(|now| now.in_role.is_former_source = streams);
            self.phase("replaying WAL; the standby accepts no logins yet");
            sleep(CLOSED_POLL).await;
            return Ok(());
        }
        let waits = server.directory.commits_would_wait().await;
        if server.tail() == Some(Tail::Unacknowledged) && !waits {
            server.set_tail(Tail::Unprotected)?;
        }
        self.preserve_wal(&log).await?;
        // Its replay can be further, so it is judged again when it has stopped.
        let control = server.directory.control().await?;
        let verdict = server.judge((control.timeline, control.reached), &log);
        self.parts.shared.change(|now| {
            now.in_role.is_former_source = matches!(verdict, Verdict::Latest | Verdict::Unlogged)
        });
        if self.is_due(verdict, &log).await? {
            return server.stop().await;
        }
        self.phase("waiting for the new source's timeline");
        sleep(CLOSED_POLL).await;
        Ok(())
    }

    /// The source's server, if the server may be rewound now. `None` until `log` has the source's timeline.
    pub async fn rewind_source(
        &self,
        control: &Control,
        log: &Timeline,
    ) -> Result<Option<(ServerConfig, Session)>, Error> {
        if matches!(self.server.tail(), Some(Tail::Unprotected | Tail::TakenOver)) {
            let why = "this former primary has WAL that the log lacks, and its COMMITs did not wait for the quorum. Copy \
                       out what only it has, then run `plimsoll rewind` on its host";
            return Err(Error::new(Kind::Diverged, why));
        }
        if !control.rewindable {
            return Err(needs_rebuild(
                "this server has WAL that the log lacks, and pg_rewind needs data checksums or wal_log_hints",
            ));
        }
        if self.refusals.0 >= ATTEMPTS {
            return Err(needs_rebuild(&format!(
                "{}. Retry with `plimsoll rewind`, or else",
                self.refusals.1
            )));
        }
        let source = self.server.of_member(&self.parts.link.controls(), None)?;
        let session = Session::connect_to(&source, &self.server.config().database).await?;
        let is_logged = !session.in_recovery().await?
            && wal::postgres::timeline_of(&session.wal_end(false).await?.file) == Some(log.number);
        if is_logged {
            session.check_readable(true).await.map_err(|error| error.during("run pg_rewind"))?;
        }
        Ok(is_logged.then_some((source, session)))
    }

    /// Finishes what the agent has begun with the server. It is running on return.
    pub async fn finish(&mut self) -> Result<(), Error> {
        loop {
            match self.server.step() {
                None => return Ok(()),
                Some(Step::Stopped) => Box::pin(self.stopped()).await?,
                Some(Step::Rewinding) => Box::pin(self.rewound()).await?,
                Some(Step::Starting) => {
                    self.phase("starting the server");
                    slots::import::before_start(&self.parts, &self.server).await;
                    self.server.start_as_standby().await?;
                }
                Some(Step::Copying { .. }) => {
                    return Err(needs_rebuild("a copy of the source has not finished"));
                }
                Some(Step::Broken(why)) => return Err(needs_rebuild(&why)),
            }
        }
    }

    async fn stopped(&mut self) -> Result<(), Error> {
        let server = self.server.clone();
        server.stop().await?;
        let (control, began) = (server.directory.control().await?, Instant::now());
        self.phase("waiting for the new source's timeline");
        while control.shut_down && began.elapsed() < SUCCESSOR {
            let Ok(log) = timeout(SUCCESSOR, logged(&self.parts)).await else { break };
            let log = log?;
            self.preserve_wal(&log).await?;
            let verdict = server.judge((control.timeline, control.reached), &log);
            self.parts.shared.change(|state| {
                state.in_role.is_former_source =
                    matches!(verdict, Verdict::Latest | Verdict::Unlogged)
            });
            match verdict {
                Verdict::Follows => {
                    // Its data has nothing beyond the fork, and with the history it replays nothing beyond it.
                    server.directory.write_history(&log)?;
                    server.set_following(None)?;
                    break;
                }
                Verdict::SameNumber => break,
                Verdict::Latest => {}
                Verdict::Unlogged | Verdict::Diverged => {
                    match self.rewind_source(&control, &log).await {
                        Ok(Some(source)) => return self.rewind(source, &control, &log).await,
                        Err(error)
                            if matches!(
                                error.kind,
                                Kind::Diverged | Kind::NeedsRebuild | Kind::Unfit
                            ) =>
                        {
                            break;
                        }
                        Ok(None) | Err(_) => {}
                    }
                }
            }
            sleep(POLL).await;
        }
        server.set_step(Some(Step::Starting))
    }

    async fn rewind(
        &self,
        (source, session): (ServerConfig, Session),
        control: &Control,
        log: &Timeline,
    ) -> Result<(), Error> {
        let (server, directory) = (&self.server, &self.server.directory);
        self.parts.shared.change(|state| state.in_role.is_former_source = false);
        self.phase("rewinding");
        discarded::record(&self.parts.shared, server, log).await?;
        // Before version 16, pg_rewind takes the source's timeline from its last checkpoint.
        if !session
            .holds(&format!("SELECT timeline_id >= {} FROM pg_control_checkpoint()", log.number))
            .await?
        {
            session.checkpoint().await?;
        }
        let fork = log.fork(control.timeline).map_or(control.reached, |(fork, _)| fork);
        let segments = (log.system.segment_start(fork)..=control.reached)
            .step_by(log.system.segment_bytes as usize);
        directory.save_wal(segments.map(|lsn| log.system.segment_name(control.timeline, lsn)))?;
        directory.save_server_log()?;
        if log.system.major < 16 && control.checkpoint_timeline < control.timeline {
            // And this server's too, which has had none since its promotion.
            directory.checkpoint_alone().await?;
        }
        let database = session.value("SELECT current_database()").await?;
        directory.save_config(true)?;
        directory.clear_output().await?;
        tracing::info!(saved_wal = %directory.diverged_wal().display(), "running pg_rewind");
        server.set_step(Some(Step::Rewinding))?;
        directory.set_startable(false)?;
        if directory.is_running() {
            directory.set_startable(true)?;
            return server.set_step(Some(Step::Stopped));
        }
        directory.remove_unwritable_config()?;
        directory.rewind(&source, &database).await
    }

    async fn rewound(&mut self) -> Result<(), Error> {
        let server = &self.server;
        match server.directory.rewound().await? {
            Rewound::Done => {
                server.directory.restore_config()?;
                let control = server.directory.control().await?;
                self.phase("waiting for the quorum to commit what pg_rewind has copied");
                if !becomes_committed(&self.parts, server, (control.timeline, control.reached))
                    .await?
                {
                    let why =
                        "pg_rewind has copied from a source that failed before that was committed";
                    return server.set_step(Some(Step::Broken(why.to_owned())));
                }
                server.directory.write_history(&logged(&self.parts).await?)?;
                tracing::info!("the server is rewound");
                server.set_following(Some(Step::Starting))
            }
            Rewound::Refused(why) => {
                tracing::info!(why, "pg_rewind has changed nothing");
                server.directory.restore_config()?;
                if missing_wal::for_rewind(&self.parts, server, &why).await? {
                    tracing::info!("restored the WAL that pg_rewind needs from the log");
                    return server.set_step(Some(Step::Stopped));
                }
                self.refusals = (self.refusals.0 + 1, why);
                server.set_step(Some(Step::Starting))
            }
            Rewound::Broken(why) => server.set_step(Some(Step::Broken(format!(
                "pg_rewind has not finished, and the data directory is unusable ({why})"
            )))),
        }
    }
}
