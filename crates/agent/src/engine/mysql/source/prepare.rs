//! Before an epoch: checks that the server can be the source, and finds where the log ends in its binlog (I17).

use std::time::Duration;

use plimsoll_mysql::binlog::{self, FormatDescription};
use plimsoll_mysql::server::{self, Session, flushes};
use plimsoll_mysql::tail;
use plimsoll_mysql_backend::apply;
use plimsoll_mysql_backend::doctor::{self, Finding, Role, Verdict};
use plimsoll_mysql_backend::gtids::record::ExecutedSet;
use plimsoll_mysql_backend::power_loss::{self, Mark};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentServer, StartAt};
use plimsoll_node::explain::Code;
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::log::LogState;
use plimsoll_replication::report::MemberRole;
use wal::{BinlogPosition, EpochStart, LogPoint};

use super::dump::{Dump, last_transaction};
use super::external;
use super::own_read_only::observes;
use crate::engine::mysql::capture::gap;
use crate::engine::mysql::capture::other_server::{self, Repeats};
use crate::engine::mysql::capture::reader::{Reader, replica_uuid};
use crate::engine::mysql::capture::resume::{Resume, resume};
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::demote::{SourceHistory, end_of};
use crate::engine::mysql::semi_sync::switch;
use crate::error;
use crate::source::interface::Resumed;

/// Between checks whether the server's applier has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What is read before the epoch is asked for.
pub(super) struct Prepared {
    /// See [`check`].
    end: Option<BinlogPosition>,
    identity: server::ServerIdentity,
}

pub(super) async fn prepare(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
) -> Result<Prepared, Error> {
    if server.connection.external {
        let end = Some(external::check(parts, control, &server.connection).await?);
        return Ok(Prepared { end, identity: server::identity(control).await? });
    }
    // An idle applier notices a restart of its server only after a second.
    if parts.applier.working().is_none() || !is_applying(control).await? {
        end_applier(parts, control).await?;
    }
    takes_writes_itself(control).await?;
    let end = check(parts, control, server).await?;
    Ok(Prepared { end, identity: server::identity(control).await? })
}

/// Proves that the binlog continues where the adopted log ends. `logged` is the log's GTID set.
pub(super) async fn resume_at(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
    Prepared { end, identity }: Prepared,
    (log_state, logged): (&LogState, Option<ExecutedSet>),
) -> Result<(Resumed, Dump), Error> {
    let (context, data_dir) = (log_state.context.as_ref(), &parts.config.data_dir);
    let last = last_transaction(&parts.source(), context)?;
    let mut was_replica = false;
    if !server.connection.external {
        was_replica =
            context.is_some() && is_replica(parts, control, &identity.uuid, log_state.tail).await?;
        if !was_replica {
            end_applier(parts, control).await?;
        }
    }
    let mut reader = Reader::new(server.clone(), identity.uuid.clone(), replica_uuid(&parts.log))
        .with_log(&parts.log, data_dir);
    reader.sender = server.connection.external.then_some(identity.server_id);
    // Someone else decides which server is behind this agent.
    let observed = context
        .filter(|it| !was_replica && it.member == parts.config.name.as_str() && observes(parts));
    let has_gap = observed.map_or(Ok(false), |context| gap::is_due(data_dir, context))?;
    let advise = |failure| with_way_out(failure, observed.is_some(), server.connection.external);
    let resume = if was_replica || has_gap {
        Repeats::forget(data_dir)?;
        Resume::At(server::binlog_end(control).await?)
    } else if observed.is_some_and(|context| context.server_uuid != identity.uuid) {
        let logged = logged.filter(|_| last.as_ref().is_none_or(|last| last.gtid.is_some()));
        let found =
            Box::pin(other_server::find_start(&mut reader, control, logged, data_dir)).await;
        Resume::At(found.map_err(advise)?)
    } else {
        if let Some(logged) = logged.filter(|_| server.connection.external) {
            other_server::check_nothing_unlogged(control, &logged.gtids).await.map_err(advise)?;
        }
        resume(context, last.as_ref(), &identity.uuid)?
    };
    let repeats = Repeats::load(data_dir, &identity.uuid)?;
    if repeats.is_some() || context.is_some_and(|it| it.last_transaction.is_some()) {
        // The configured start has been passed.
        reader.server.start = StartAt::Current;
    }
    let proved = reader.prove(control, &resume, end).await;
    if proved.as_ref().is_err_and(Error::is::<error::LostTransactions>)
        && !server.connection.external
    {
        switch::hold_diverged(&parts.semi_sync, control).await?;
    }
    let proved = proved.map_err(|error| advise(name_bad_start(error, &resume, server)))?;
    let start = EpochStart {
        member: parts.config.name.to_string(),
        server_uuid: identity.uuid,
        server_version: identity.version,
        position: proved.position,
        last_gtid: context.and_then(|context| context.last_gtid.clone()),
        end_crc: context.filter(|_| !matches!(resume, Resume::At(_))).and_then(|it| it.end_crc),
        format_description: proved.format_description,
    };
    let mut dump = Dump::new(&parts.shared, reader, proved.from, &start);
    dump.repeats = repeats;
    if has_gap {
        tracing::warn!(code = %Code::RESYNC, position = %start.position, "the log continues after a gap");
        let marker = FormatDescription::decode(&start.format_description).and_then(|format| {
            let origin = (identity.server_id, format.checksum);
            binlog::gap::marker(&start.position, origin, Time::now().micros())
        });
        dump.gap = Some(marker.map_err(tail::Error::from)?);
    }
    Ok((Resumed { start, was_replica }, dump))
}

/// In observe mode, adds that `plimsoll resync` gets past a binlog that does not continue the log.
fn with_way_out(failure: Error, observes: bool, external: bool) -> Error {
    if !observes || !gap::CAUSES.contains(&failure.code()) {
        return failure;
    }
    let why = match failure.cause() {
        Some(error::LostTransactions { position, gtid, found, .. }) if external => format!(
            "the server has lost transactions: the log has them up to {position}{gtid}, but {found}"
        ),
        _ => causes(&failure),
    };
    let text =
        format!("{why}. `plimsoll resync` continues after a gap, and copies the replicas again");
    Error::fatal(failure.code(), text)
}

/// At the first start, a dump that the server refuses means a wrong `start`.
fn name_bad_start(error: Error, resume: &Resume, server: &AgentServer) -> Error {
    let refused =
        *resume == Resume::First && error.cause().and_then(tail::Error::refusal).is_some();
    let start = match &server.start {
        StartAt::Position(position) if refused => position.to_string(),
        StartAt::Gtid(gtids) if refused => gtids.clone(),
        _ => return error,
    };
    let problems = format!(
        "its binlog does not have agent.server.start = {start:?} ({}). Compare it with SHOW BINARY LOGS, \
         correct it, and restart the agent",
        causes(&error)
    );
    error::not_a_source(&server.connection.host, server.connection.port, &problems)
}

/// Whether the server may lack some of the log: its checkpoint says that it applies, or that it was the
/// source before another was, as this log has it. That one is made a replica before it applies (`drain`).
async fn is_replica(
    parts: &MysqlParts,
    control: &mut Session,
    uuid: &str,
    tail: Option<LogPoint>,
) -> Result<bool, Error> {
    let cluster = parts.log.cluster().to_string();
    let found = apply::read_checkpoint(control).await?.filter(|found| found.cluster == cluster);
    let epoch = match found.map(|found| found.role) {
        None => None,
        Some(apply::Role::Replica) => return Ok(true),
        Some(apply::Role::Source { epoch, .. }) => epoch,
    };
    // By the whole log: an epoch of this server that ended before it had drained is the last one there.
    let (Some(epoch), Some(tail)) = (epoch, tail) else { return Ok(false) };
    let history = end_of(parts.log.reader(), epoch, uuid, tail.lsn)?;
    Ok(matches!(history, SourceHistory::Over(_)))
}

/// Waits until nothing is applied any more. A session that was abandoned goes on at the server with its last
/// statement; where that is written to the binlog, its COMMIT would wait for our ACK, and we for its end.
async fn end_applier(parts: &MysqlParts, control: &mut Session) -> Result<(), Error> {
    parts.applier.stop().await;
    while is_applying(control).await? {
        parts.shared.phase(MemberRole::Source, "waiting for the applier to end");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn is_applying(control: &mut Session) -> Result<bool, Error> {
    Ok(control.value(apply::APPLIER_IS_FREE).await?.as_deref() == Some("0"))
}

/// The epoch makes a read-only server writable, except one that replicates from another, which takes writes too.
async fn takes_writes_itself(control: &mut Session) -> Result<(), Error> {
    if !server::is_read_only(control).await? {
        return Ok(());
    }
    let Some(upstream) = inbound_channel(control).await? else { return Ok(()) };
    let why = format!(
        "the server is read-only and replicates natively from {upstream}, so the agent does not make it \
         writable: the cluster's source must be the server that takes writes. If that is this \
         server, run STOP REPLICA; RESET REPLICA ALL"
    );
    Err(Error::retry(Code::NATIVE_REFUSED, why))
}

/// The address from which the server is set up to replicate natively.
pub(super) async fn inbound_channel(session: &mut Session) -> Result<Option<String>, Error> {
    match server::native(session).await {
        // A source's account need not see it.
        Err(server::Error::Privilege { .. }) => Ok(None),
        native => Ok(native?.into_iter().next().map(|channel| channel.source)),
    }
}

/// A host that has lost its `data_dir`, and reaches no other, creates a new cluster. That must not let the server take
/// writes, since the first cluster may have another source.
async fn refuse_other_clusters_server(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
) -> Result<(), Error> {
    if parts.log.progress().borrow().flushed.is_some() {
        return Ok(());
    }
    let own = parts.log.cluster().to_string();
    let found = apply::read_checkpoint(control).await?.filter(|found| found.cluster != own);
    let Some(found) = found else { return Ok(()) };
    let problems = format!(
        "it belongs to cluster {}, and this is the new cluster {own}. If this host has lost its data_dir, \
         delete its configuration and data_dir, and run `plimsoll join --replace`. If the other cluster is gone for good, \
         run SET sql_log_bin=0; DELETE FROM plimsoll.checkpoint",
        found.cluster
    );
    let (host, port) = (server.connection.host.clone(), server.connection.port);
    Err(error::not_a_source(&host, port, &problems))
}

/// Checks that the server can be a source. Does not enable semi-sync: that comes last (I18).
///
/// Returns the binlog's end, if COMMITs did not wait for ACKs yet. Later, on MariaDB, that query would block behind
/// COMMITs whose ACK depends on its answer.
async fn check(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
) -> Result<Option<BinlogPosition>, Error> {
    let gate = switch::inspect(&parts.semi_sync, control).await?;
    let acknowledges = parts.shared.acknowledges();
    if parts.power.check(control).await? == Mark::PowerLost {
        switch::hold_diverged(&parts.semi_sync, control).await?;
        let (host, port) = (server.connection.host.clone(), server.connection.port);
        let problems = format!(
            "{}. Another server must be promoted ({})",
            power_loss::CAUSE,
            Code::POWER_LOSS
        );
        return Err(error::not_a_source(&host, port, &problems));
    }
    if acknowledges && server.connection.manage_settings {
        flushes::switch_on(control).await?;
    }
    // One acknowledging replica may be this agent's killed predecessor, which the server has not noticed yet. A
    // foreign one shows as a second replica once the tail is attached, and the guard then raises the alarm.
    let facts = doctor::facts(control, &server.connection, Role::Source).await?;
    let (refused, told): (Vec<Finding>, Vec<Finding>) = doctor::quick(&facts)
        .into_iter()
        .filter(|finding| finding.verdict <= Verdict::Warning)
        // A source in observe mode must start writable.
        .filter(|finding| finding.topic != "read_only" || !parts.link.controls().observe)
        .filter(|finding| acknowledges || !doctor::protection::only_protects(finding))
        .partition(|finding| finding.refuses);
    // Refusing a source that we protect already would leave its COMMITs waiting; the guard raises the alarm.
    let keeps_going =
        gate.holds() && !gate.read_only && parts.log.progress().borrow().flushed.is_some();
    if !refused.is_empty() && !keeps_going {
        let (host, port) = (server.connection.host.clone(), server.connection.port);
        let problems: Vec<String> = refused.iter().map(Finding::sentence).collect();
        return Err(error::not_a_source(&host, port, &problems.join(". ")));
    }
    for finding in refused.iter().chain(&told) {
        tracing::warn!(code = %Code::SOURCE_WARNING, problem = finding.sentence(), "source check");
    }
    if acknowledges && gate.semi_sync.is_none() {
        server::install_semi_sync(control).await?;
    }
    server::create_schema(control).await?;
    if gate.read_only || gate.holds() {
        refuse_other_clusters_server(parts, control, server).await?;
    }
    Ok(match gate.enabled() {
        true => None,
        false => Some(server::binlog_end(control).await?),
    })
}
