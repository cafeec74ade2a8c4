//! The source interface for PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{Shipper, causes};
use plimsoll_node::explain::Code;
use plimsoll_postgres::capture::{Acknowledger, Capture, Captured, Contents, LogEnd};
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::protocol::Feedback;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind, checks};
use plimsoll_replication::log::LogState;
use plimsoll_replication::report::MemberRole;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wal::postgres::position;
use wal::{BinlogPosition, Body, EpochStart, Lsn};

use super::commit_probe::CommitProbe;
use super::promote::{admit, feed, promote, report_progress};
use super::protection::Protection;
use super::recover::Postmaster;
use super::{decoding, fence, subscriptions, switchover, upkeep, without_login};
use crate::engine::postgres::crashed::Restarter;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::{Step, Wrote};
use crate::engine::postgres::verdict::{Verdict, judge, needs_rebuild};
use crate::error;
use crate::health::commits;
use crate::health::gone::{self, Port};
use crate::source::acknowledge::{Ack, Sending};
use crate::source::interface::{Connection, Resumed, Source, Stream, Task};
use crate::source::progress::{Progress, begun};
use crate::source::{SourceParts, catch_up, role};
use crate::state::{Attachment, Shared};

/// After the crash of one process, the postmaster ends the others within this.
const CRASH_SPREADS: Duration = Duration::from_secs(1);

/// Runs the source role until `stop`.
pub(crate) async fn run(
    parts: SourceParts,
    server: Server,
    stop: CancellationToken,
) -> Result<(), plimsoll_node::Error> {
    let protection = Protection { parts: parts.clone(), server: server.clone() };
    let (oldest, feedback) = watch::channel(Feedback::default());
    let shared = parts.shared.clone();
    // They end with this role's thread.
    tokio::spawn(protection.clone().watch());
    tokio::spawn(report_progress(protection.clone()));
    tokio::spawn(upkeep::follow_checkpoints(shared.clone(), server.clone()));
    tokio::spawn(upkeep::collect_feedback(parts.clone(), oldest));
    tokio::spawn(async move { gone::watch(&shared, || check_port(&shared, &server)).await });
    tokio::spawn(subscriptions::protect(protection.clone()));
    tokio::spawn(decoding::protect(protection.clone()));
    tokio::spawn(fence::close_when_cut_off(protection.clone()));
    let closer = protection.clone();
    tokio::spawn(upkeep::for_other_servers(parts.clone(), move |member| {
        fence::close_other(closer.clone(), member)
    }));
    let source = Primary {
        protection: protection.clone(),
        restarter: Restarter::default(),
        feedback,
        prepared: None,
        epoch: None,
        closed_standby: None,
        warned: false,
    };
    let ended = Box::pin(role::run(parts, source, stop)).await;
    protection.leave_stopped_server();
    ended
}

async fn check_port(shared: &Shared, server: &Server) -> Port {
    match Session::connect(server.config()).await.map_err(|error| error.kind) {
        // The agent itself has stopped it, or is starting it.
        _ if server.step().is_some() => Port::Answers,
        // The epoch waits for crash recovery, and has this checked again when it gives up.
        Err(Kind::Down)
            if server.directory.has_started() && shared.ack_state().released.is_some() =>
        {
            Port::Answers
        }
        Err(Kind::Down) => Port::Refuses,
        Err(Kind::Timeout) => Port::Silent,
        _ => Port::Answers,
    }
}

impl Stream for Capture {
    type Item = Captured;

    async fn next(&mut self) -> Result<Captured, plimsoll_node::Error> {
        Ok(Capture::next(self).await?)
    }

    fn try_next(&mut self) -> Result<Option<Captured>, plimsoll_node::Error> {
        Ok(Capture::try_next(self)?)
    }

    fn position(&self) -> &BinlogPosition {
        Capture::position(self)
    }

    fn size(captured: &Captured) -> usize {
        match captured {
            Captured::Wal(piece, _) => piece.bytes.len(),
            Captured::Timeline(..) => 0,
        }
    }
}

impl Ack for Acknowledger {
    fn acknowledge<'a>(&'a mut self, position: &'a BinlogPosition) -> Sending<'a> {
        Box::pin(async move { Ok(Acknowledger::acknowledge(self, position).await?) })
    }
}

struct Primary {
    protection: Protection,
    restarter: Restarter,
    feedback: watch::Receiver<Feedback>,
    /// From `prepare` until `resume`, unless the server accepts no logins as a standby.
    prepared: Option<(Session, Facts)>,
    /// From `resume` on.
    epoch: Option<Epoch>,
    /// In its place, the log's end for a standby that accepts no logins. Such an epoch ends with its promotion.
    closed_standby: Option<LogEnd>,
    warned: bool,
}

struct Epoch {
    postmaster: Postmaster,
    end: LogEnd,
    /// Where the last stream began, and whether it was passive.
    connected_at: Option<(BinlogPosition, bool)>,
}

impl Primary {
    fn epoch(&self) -> &Epoch {
        self.epoch.as_ref().expect("an epoch has resumed")
    }

    /// For a server that waits for an agent: for its acknowledgements, or for WAL. Before the first epoch, that is another
    /// cluster's doing, and that cluster may have another source by now. A host that has lost its `data_dir`, and
    /// reaches no other, gets here.
    fn refuse_in_new_cluster(&self) -> Result<(), Error> {
        if self.protection.parts.view.borrow().as_ref().is_some_and(|view| view.epoch.is_some()) {
            return Ok(());
        }
        let why = "this server is a standby or the protected primary of another Plimsoll cluster, and this cluster is new. \
                   If this host has lost its data_dir, delete its configuration and data_dir, and run `plimsoll join \
                   --replace`. If the other cluster is gone for good, run `plimsoll release --force`";
        Err(Error::new(Kind::Unfit, why))
    }

    fn start(&self, end: &LogEnd, version: &str) -> EpochStart {
        EpochStart {
            member: self.protection.server.member.to_string(),
            server_uuid: end.timeline.system.system_id.clone(),
            server_version: version.to_owned(),
            position: end.position(),
            last_gtid: None,
            end_crc: end.page_crc,
            format_description: end.timeline.encode(),
        }
    }

    /// Where the log ends. A new log, and one whose next WAL the server has removed, go on at the current segment.
    async fn log_end(
        &self,
        log: &LogState,
        session: &Session,
        (timeline, state): (&Timeline, &State),
    ) -> Result<LogEnd, Error> {
        let Protection { parts, server } = &self.protection;
        let mut fresh = LogEnd::at(timeline.clone(), timeline.system.segment_start(state.lsn));
        fresh.timeline.writers.insert(timeline.number, server.member.to_string());
        let Some((tail, context)) = log.tail.zip(log.context.as_ref()) else { return Ok(fresh) };
        let end = LogEnd::of(parts.log.reader(), tail.lsn, context)?;
        end.timeline.system.admit(&timeline.system)?;
        let needed = timeline.system.segment_name(timeline.number, end.restart());
        let is_standby = state.in_recovery && server.tail().is_none();
        if is_standby || fresh.lsn <= end.lsn || session.has_segment(&needed).await? {
            return Ok(end);
        }
        end.switches(timeline, server.member.as_str())?;
        if !parts.shared.server_may_be_ahead() {
            let why = format!(
                "the server has removed the WAL after {}, which the log lacks. Promote a standby, or run `plimsoll protect \
                 off` to go on here and rebuild every standby",
                end.position()
            );
            return Err(Error::new(Kind::Missing, why));
        }
        if parts.attachment.now() == Attachment::Migrating {
            // `plimsoll attach`: the standbys have had that WAL by native replication.
            tracing::info!(from = %end.position(), "the log goes on after a gap");
        } else {
            tracing::error!(code = %Code::WAL_MISSING, from = %end.position(), "the source has removed WAL that the log lacks; its standbys need the WAL archive or a rebuild");
        }
        fresh.timeline.writers.extend(end.timeline.writers);
        Ok(fresh)
    }
}

impl Source for Primary {
    type Stream = Capture;

    async fn prepare(&mut self) -> Result<(), plimsoll_node::Error> {
        let server = &self.protection.server;
        match server.step() {
            None => self.restarter.check(server, &self.protection.parts.link.controls()).await?,
            Some(Step::Stopped) => {
                // It may still be shutting down.
                server.stop().await?;
                server.start_as_standby().await?;
            }
            Some(Step::Starting) => server.start_as_standby().await?,
            Some(_) => {
                return Err(
                    needs_rebuild("a rewind or a copy of this server has not finished").into()
                );
            }
        }
        (self.prepared, self.closed_standby) = (None, None);
        let Some((session, facts)) = server.connect_unless_closed().await? else {
            return Ok(self.refuse_in_new_cluster()?);
        };
        let state = State::read(&session).await?;
        // Refusing a source that is protected already would leave its COMMITs waiting.
        if state.in_recovery || !state.names_agent() {
            checks::fit(&facts)?;
        }
        if state.in_recovery && state.primary_conninfo != server.conninfo() {
            let why = "this server is a standby that does not get its WAL from the agent, so it is not promoted: the cluster's source must be the primary";
            return Err(Error::new(Kind::Unfit, why).into());
        }
        if state.in_recovery || state.names_agent() {
            self.refuse_in_new_cluster()?;
        }
        for problem in checks::problems(&facts).iter().filter(|_| !self.warned) {
            tracing::warn!(code = %Code::POSTGRES_UNFIT, problem = problem.sentence(), "PostgreSQL check");
        }
        self.warned = true;
        self.protection.inspect(&session).await?;
        self.prepared = Some((session, facts));
        Ok(())
    }

    async fn resume(
        &mut self,
        log: &LogState,
        _: &CancellationToken,
    ) -> Result<Resumed, plimsoll_node::Error> {
        let Some((session, facts)) = self.prepared.take() else {
            let end = Box::pin(without_login::resume(&self.protection, log)).await?;
            let start = self.start(&end, &end.timeline.system.major.to_string());
            self.closed_standby = Some(end);
            return Ok(Resumed { start, was_replica: true });
        };
        let server = &self.protection.server;
        let (timeline, ()) =
            tokio::try_join!(server.timeline(&facts.system), session.create_slots())?;
        let state = State::read(&session).await?;
        let end = self.log_end(log, &session, (&timeline, &state)).await?;
        let wrote = server.stored.borrow().wrote;
        let wrote = wrote.or((!state.in_recovery)
            .then(|| Wrote { first_timeline: timeline.number, tail: self.protection.tail() }));
        let first_own = wrote.map(|wrote| wrote.first_timeline);
        // A standby's position may be from a later timeline by now; `feed` judges that one.
        let verdict = match first_own {
            Some(_) => admit(judge(
                (timeline.number, state.lsn),
                first_own,
                server.member.as_str(),
                &end.timeline,
            ))?,
            None => Verdict::Follows,
        };
        if verdict == Verdict::Unlogged {
            end.switches(&timeline, server.member.as_str())?;
        }
        server.store(|stored| stored.wrote = wrote)?;
        // A restarted primary ships the rest of its WAL before it takes writes again.
        let was_replica = state.in_recovery && !(verdict == Verdict::Latest && state.lsn > end.lsn);
        let start = self.start(&end, facts.get("server_version"));
        let postmaster = Postmaster::new(session, facts.pid_file);
        self.epoch = Some(Epoch { postmaster, end, connected_at: None });
        Ok(Resumed { start, was_replica })
    }

    fn drain(&self, start: Lsn, committed: oneshot::Receiver<()>) -> Task<BinlogPosition> {
        let protection = self.protection.clone();
        let (control, end) = match &self.closed_standby {
            Some(end) => (None, end.clone()),
            None => (Some(self.epoch().postmaster.session()), self.epoch().end.clone()),
        };
        Box::pin(async move {
            begun(&protection.parts.log, start, committed).await?;
            protection.server.committed.send_replace(Some(start));
            let Some(control) = control else {
                Box::pin(without_login::promote(&protection, &end)).await?;
                return Err(without_login::starting().into());
            };
            feed(&protection, &control, &end).await?;
            promote(&protection, &control, end.timeline.number).await?;
            Ok(end.position())
        })
    }

    fn drained(&mut self, _: &BinlogPosition) -> Option<Body> {
        None
    }

    fn connect(
        &mut self,
        released: oneshot::Receiver<()>,
        cancellation: &CancellationToken,
    ) -> Task<Connection<Capture>> {
        let (protection, feedback, cancellation) =
            (self.protection.clone(), self.feedback.clone(), cancellation.clone());
        let epoch = self.epoch.as_mut().expect("an epoch has resumed");
        let (postmaster, end) = (epoch.postmaster.clone(), epoch.end.clone());
        let passive = self.protection.parts.shared.now().passive_stream;
        let start = (end.position(), passive);
        let stalled = epoch.connected_at.replace(start.clone()) == Some(start);
        let open = async move {
            // That takes a quorum, and token reads must stop without one too.
            let mut released = std::pin::pin!(released);
            let released = tokio::select! {
                released = &mut released => released,
                () = postmaster.crashes(&protection) => released.await,
            };
            released.map_err(|_| plimsoll_node::Error::task_failed())?;
            let server = &protection.server;
            // A switchover has stopped the server, and decides how the epoch ends.
            drop(server.stored.subscribe().wait_for(|stored| stored.step.is_none()).await);
            let attempt = |stalled| {
                Box::pin(attach(
                    server,
                    postmaster.session(),
                    &end,
                    feedback.clone(),
                    (passive, stalled),
                ))
            };
            let mut attached = attempt(stalled).await;
            if attached.is_err()
                && protection.parts.shared.now().serving
                && timeout(CRASH_SPREADS, postmaster.crashes(&protection)).await.is_ok()
            {
                Box::pin(postmaster.recover(&protection, &end)).await.map_err(|error| {
                    tracing::info!(%error, "the server has not recovered in place");
                    error::restarted()
                })?;
                attached = attempt(false).await;
            }
            let (capture, ack) = attached?;
            Ok((capture, Some(Box::new(ack) as Box<dyn Ack>)))
        };
        Box::pin(async move {
            cancellation
                .run_until_cancelled(open)
                .await
                .ok_or_else(plimsoll_node::Error::task_failed)?
        })
    }

    fn connected(&self, capture: Result<&Capture, &plimsoll_node::Error>) {
        match capture {
            Ok(capture) => tracing::info!(position = %capture.position(), "reading the WAL"),
            Err(error) => tracing::info!(reason = causes(error), "the WAL stream has ended"),
        }
    }

    fn must_reconnect(&self) -> bool {
        let wanted = self.protection.parts.shared.watch().borrow().passive_stream;
        let stream = self.epoch.as_ref().and_then(|epoch| epoch.connected_at.as_ref());
        stream.is_some_and(|(_, passive)| *passive != wanted)
    }

    fn record(&mut self, captured: Captured) -> Option<(Body, u64)> {
        self.epoch.as_mut().expect("an epoch has resumed").end.pass(&captured);
        let contents =
            if let Captured::Wal(_, contents) = captured { contents } else { Contents::default() };
        if contents.shuts_down {
            self.protection.server_shuts_down();
        }
        Some((captured.body(), contents.commits))
    }

    fn epoch_tasks(&self, _: Shipper, _: BinlogPosition, progress: Progress) -> Vec<Task<()>> {
        let (protection, Epoch { postmaster, end, .. }) = (self.protection.clone(), self.epoch());
        let opening = keep_open(
            protection.clone(),
            postmaster.control.subscribe(),
            end.timeline.number,
            progress.clone(),
        );
        let requests = protection.parts.catch_up.clone();
        let probe = CommitProbe {
            server: protection.server.clone(),
            control: postmaster.control.subscribe(),
            meter: Default::default(),
            flush: Default::default(),
        };
        vec![
            Box::pin(commits::watch(protection.parts.shared.clone(), probe)),
            Box::pin(opening),
            Box::pin(catch_up::serve(requests, progress, move |kept| {
                wal_end(protection.clone(), kept)
            })),
        ]
    }

    fn hand_over(&self, shipper: Shipper, progress: Progress) -> Task<()> {
        let Protection { parts, server } = self.protection.clone();
        Box::pin(switchover::hand_over(parts, server, shipper, progress))
    }

    async fn epoch_ended(&mut self) {
        self.epoch = None;
        // A server that has restarted can accept reads before it has replayed everything.
        self.protection.parts.applied.set(None);
    }
}

/// `stalled`: the last stream began at `end` too.
async fn attach(
    server: &Server,
    control: Arc<Session>,
    end: &LogEnd,
    feedback: watch::Receiver<Feedback>,
    (passive, stalled): (bool, bool),
) -> Result<(Capture, Acknowledger), plimsoll_node::Error> {
    let state = State::read(&control).await.map_err(|error| match error.kind {
        Kind::Timeout => plimsoll_node::Error::from(error),
        _ => error::restarted(),
    })?;
    if stalled {
        return Err(Error::new(
            Kind::Server,
            "the WAL stream was lost before it delivered anything",
        )
        .into());
    }
    let streams = Box::pin(stream(server, (&control, &state), end, feedback, passive)).await;
    match &streams {
        // It writes other WAL than the log has, on the same timeline.
        Err(error)
            if matches!(error.kind, Kind::Diverged | Kind::NeedsRebuild) && !state.in_recovery =>
        {
            server.set_overwrites(true)?
        }
        Err(_) => {}
        Ok(_) => server.set_overwrites(false)?,
    }
    Ok(streams?)
}

async fn stream(
    server: &Server,
    (control, state): (&Session, &State),
    end: &LogEnd,
    feedback: watch::Receiver<Feedback>,
    passive: bool,
) -> Result<(Capture, Acknowledger), Error> {
    let (mut client, ()) = tokio::try_join!(server.connect_for_replication(), control.free_slot())?;
    let timeline = client.timeline(&end.timeline.system).await?;
    if timeline.number == end.timeline.number && state.lsn < end.lsn {
        return Err(end.lost("its WAL ends before that"));
    }
    if passive {
        control.clear_slot_feedback().await?;
    }
    let from = (end, server.member.as_str());
    Capture::start(client, (timeline, !state.in_recovery), from, feedback, passive).await
}

async fn wal_end(
    protection: Protection,
    kept: Option<Session>,
) -> Result<(Session, BinlogPosition), plimsoll_node::Error> {
    let session = match kept {
        Some(session) => session,
        None => Session::connect(protection.server.config()).await?,
    };
    let end = session.wal_end(session.has_unflushed_wal().await?).await?;
    Ok((session, end))
}

/// Opens the server, and again after each recovery in place.
async fn keep_open(
    protection: Protection,
    mut control: watch::Receiver<Arc<Session>>,
    timeline: u32,
    progress: Progress,
) -> Result<(), plimsoll_node::Error> {
    loop {
        let session = control.borrow_and_update().clone();
        open(&protection, &session, timeline, &progress).await?;
        control.changed().await.map_err(|_| plimsoll_node::Error::task_failed())?;
    }
}

/// Reports the server as the source once the log has what it had, and its timeline.
async fn open(
    protection: &Protection,
    control: &Session,
    timeline: u32,
    progress: &Progress,
) -> Result<(), plimsoll_node::Error> {
    let (shared, state) = (&protection.parts.shared, State::read(control).await?);
    if state.in_recovery {
        progress.committed(&position(timeline, state.lsn)).await?;
        promote(protection, control, timeline).await?;
    }
    progress.committed(&control.wal_end(false).await?).await?;
    protection.arm(control).await?;
    shared.change(|state| {
        (state.serving, state.in_role.writable, state.in_role.cannot_start, state.in_role.gone) =
            (true, true, false, false)
    });
    shared.phase(MemberRole::Source, "shipping");
    Ok(())
}
