//! Before an epoch: checks that the server can be the source, and finds where the log ends in its binlog (I17).

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply;
use plimsoll_mysql_backend::doctor::{self, Finding, Role, Verdict};
use plimsoll_mysql_backend::power_loss::{self, Mark};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentServer, StartAt};
use plimsoll_node::explain::Code;
use plimsoll_replication::log::Standing;
use plimsoll_replication::report::MemberRole;
use wal::{BinlogPosition, EpochStart, LogPoint};

use super::dump::{Dump, last_transaction};
use crate::engine::mysql::capture::reader::{Reader, replica_uuid};
use crate::engine::mysql::capture::resume::{Resume, resume};
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::demote::{Reigns, end_of};
use crate::engine::mysql::semi_sync::switch;
use crate::error::Error;
use crate::source::interface::Resumed;

/// Between checks whether the server's applier has ended.
const LOOK: Duration = Duration::from_millis(5);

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
    // An idle applier notices a restart of its server only after a second.
    if parts.applier.working().is_none() || !is_applying(control).await? {
        end_applier(parts, control).await?;
    }
    takes_writes_itself(control).await?;
    let end = check(parts, control, server).await?;
    Ok(Prepared { end, identity: server::identity(control).await? })
}

/// Proves that the binlog continues where the adopted log ends.
pub(super) async fn resume_at(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
    Prepared { end, identity }: Prepared,
    standing: &Standing,
) -> Result<(Resumed, Dump), Error> {
    let last = last_transaction(&parts.source(), standing.context.as_ref())?;
    let ascends = standing.context.is_some()
        && is_replica(parts, control, &identity.uuid, standing.tail).await?;
    if !ascends {
        end_applier(parts, control).await?;
    }
    let resume = match ascends {
        true => Resume::At(server::binlog_end(control).await?),
        false => resume(standing.context.as_ref(), last.as_ref(), &identity.uuid)?,
    };
    let mut reader = Reader::new(server.clone(), identity.uuid.clone(), replica_uuid(&parts.log))
        .with_log(&parts.log, &parts.config.data_dir);
    let proved = reader.prove(control, &resume, end).await;
    if matches!(proved, Err(Error::LostItsTail { .. })) {
        switch::hold_diverged(&parts.semi_sync, control).await?;
    }
    let proved = proved.map_err(|error| name_bad_start(error, &resume, server))?;
    let context = standing.context.as_ref();
    let start = EpochStart {
        member: parts.config.name.to_string(),
        server_uuid: identity.uuid,
        server_version: identity.version,
        position: proved.position,
        last_gtid: context.and_then(|context| context.last_gtid.clone()),
        end_crc: context.filter(|_| !ascends).and_then(|context| context.end_crc),
        format_description: proved.format_description,
    };
    let dump = Dump::new(&parts.shared, reader, proved.from, &start);
    Ok((Resumed { start, ascends }, dump))
}

/// At the first start, a dump that the server refuses means a wrong `start`.
fn name_bad_start(error: Error, resume: &Resume, server: &AgentServer) -> Error {
    let refused = *resume == Resume::First
        && matches!(&error, Error::Tail(error) if error.refusal().is_some());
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
    Error::NotASource {
        host: server.connection.host.clone(),
        port: server.connection.port,
        problems,
    }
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
    // By the whole log: a reign of this server that ended before it had drained is the last one there.
    let (Some(epoch), Some(tail)) = (epoch, tail) else { return Ok(false) };
    let reigns = end_of(parts.log.reader(), epoch, uuid, tail.lsn)?;
    Ok(matches!(reigns, Reigns::Over(_)))
}

/// Waits until nothing is applied any more. A session that was abandoned goes on at the server with its last
/// statement; where that is written to the binlog, its COMMIT would wait for our ACK, and we for its end.
async fn end_applier(parts: &MysqlParts, control: &mut Session) -> Result<(), Error> {
    parts.applier.stop().await;
    while is_applying(control).await? {
        parts.shared.phase(MemberRole::Source, "waiting for the applier to end");
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}

async fn is_applying(control: &mut Session) -> Result<bool, Error> {
    Ok(control.value(apply::APPLIER_IS_FREE).await?.as_deref() == Some("0"))
}

/// A closed server is opened by the reign. Not one that another server writes to: that one takes writes, too.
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
    Err(Error::Native { why })
}

/// The address from which the server is set up to replicate natively.
pub(super) async fn inbound_channel(session: &mut Session) -> Result<Option<String>, Error> {
    match server::native(session).await {
        // A source's account need not see it.
        Err(server::Error::Privilege { .. }) => Ok(None),
        native => Ok(native?.into_iter().next().map(|channel| channel.source)),
    }
}

/// Checks that the server can be a source. Does not enable semi-sync: that comes last (I18).
///
/// Gives the binlog's end, if COMMITs did not wait for ACKs yet: later, on MariaDB, the question for
/// it waits behind COMMITs that nobody acknowledges before the answer is there.
async fn check(
    parts: &MysqlParts,
    control: &mut Session,
    server: &AgentServer,
) -> Result<Option<BinlogPosition>, Error> {
    let gate = switch::inspect(&parts.semi_sync, control).await?;
    let acknowledges = parts.shared.now().acknowledges;
    if parts.power.check(control).await? == Mark::PowerLost {
        switch::hold_diverged(&parts.semi_sync, control).await?;
        let (host, port) = (server.connection.host.clone(), server.connection.port);
        let problems = format!(
            "{}. Another server must be promoted ({})",
            power_loss::CAUSE,
            Code::POWER_LOSS
        );
        return Err(Error::NotASource { host, port, problems });
    }
    // One acknowledging replica may be this agent's own: of a life that was killed, and the server has
    // not noticed yet. A foreign one is the second as soon as the tail is attached, and the guard raises
    // the alarm.
    let facts = doctor::facts(control, &server.connection, Role::Source).await?;
    let (refused, told): (Vec<Finding>, Vec<Finding>) = doctor::quick(&facts)
        .into_iter()
        .filter(|finding| finding.verdict <= Verdict::Warning)
        // A source in observe mode must start writable.
        .filter(|finding| finding.topic != "read_only" || !parts.link.controls().observe)
        // Native semi-synchronous replicas are in the way only of an agent that acknowledges.
        .partition(|finding| finding.refuses && (acknowledges || finding.topic != "semi_sync"));
    // Refusing a source that we protect already would leave its COMMITs waiting; the guard raises the alarm.
    let keeps_going =
        gate.holds() && !gate.read_only && parts.log.progress().borrow().flushed.is_some();
    if !refused.is_empty() && !keeps_going {
        let (host, port) = (server.connection.host.clone(), server.connection.port);
        let problems: Vec<String> = refused.iter().map(Finding::sentence).collect();
        return Err(Error::NotASource { host, port, problems: problems.join(". ") });
    }
    for finding in refused.iter().chain(&told) {
        tracing::warn!(code = %Code::SOURCE_WARNING, problem = finding.sentence(), "source check");
    }
    if acknowledges && gate.semi_sync.is_none() {
        server::install_semi_sync(control).await?;
    }
    server::create_schema(control).await?;
    Ok(match gate.enabled() {
        true => None,
        false => Some(server::binlog_end(control).await?),
    })
}
