//! The source's agent: one reign after another.
//!
//! A reign starts with a grant, a fence, an adopted log and a tail that stands exactly behind it (I5 to
//! I7, I17), in this order; `epoch` then runs it. Whatever ends it, the next one starts the same way.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply;
use plimsoll_mysql_backend::doctor::{self, Finding, Role, Verdict};
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{AckWhen, ErrorClass, Grant, Voter, causes};
use plimsoll_node::config::{AgentServer, StartAt};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::log::Standing;
use plimsoll_replication::report::{Commits, MemberRole};
use plimsoll_replication::ship::fence::Fencing;
use plimsoll_replication::ship::{self, fetch, message};
use plimsoll_replication::timestamp::TimestampClient;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Body, EpochStart, LogPoint, SourceContext, Transaction};

use super::epoch::run::{self, Begun};
use super::{SourceParts, visibility};
use crate::coordinator::timestamp_roster::Timekeeping;
use crate::error::Error;
use crate::mysql::capture::reader::{Reader, replica_uuid};
use crate::mysql::capture::resume::{Resume, resume};
use crate::mysql::health::{port_check, stuck};
use crate::mysql::semi_sync::guard::Guard;
use crate::mysql::semi_sync::switch;
use crate::rejoin::demote::{Reigns, end_of};
use crate::state::{Grip, Topic};

/// Pauses between starts of a reign.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// After a reign that lasted so long the next one starts soon; one that ends at once, again and again,
/// would only use up epochs.
const STEADY: Duration = Duration::from_secs(10);

/// After failing for so long the agent asks to be failed over.
const GIVE_UP: Duration = Duration::from_millis(1500);

/// A server that does not answer a connection attempt.
const CONNECT: Duration = Duration::from_secs(5);

/// How often is looked whether the server's applier has ended.
const LOOK: Duration = Duration::from_millis(5);

/// COMMITs that wait for a timestamp so long are an alarm. They go on waiting.
const NO_TIMESTAMP: Duration = Duration::from_secs(1);

/// SQL sessions to the server, kept open between reigns: waiting COMMITs may use up every connection.
pub(crate) struct Sessions {
    /// For positions and for opening the server.
    pub control: Session,
    /// The guard's.
    pub guard: Option<Guard>,
}

/// Runs reigns until `stop`.
///
/// # Errors
/// None that a later attempt could mend; those are alarms, and tried again.
pub(crate) async fn run(
    parts: SourceParts,
    server: AgentServer,
    stop: CancellationToken,
) -> Result<(), Error> {
    let Timekeeping { server: own, rosters } = parts.timekeeping.clone();
    let timestamps = TimestampClient::new(rosters, Some(own), &parts.identity);
    let timestamps = timestamps.with_deadline(NO_TIMESTAMP);
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let (mut sessions, mut failing_since) = (None, None);
    // They end with this role's thread.
    tokio::spawn(stuck::watch(server.connection.clone(), parts.shared.clone()));
    tokio::spawn(visibility::run(parts.clone(), server.connection.clone()));
    tokio::spawn(switch::watch(parts.semi_sync.clone(), server.connection.clone()));
    let watching = stop.child_token();
    let _ends = watching.clone().drop_guard();
    tokio::spawn(port_check::watch(server.connection.clone(), parts.shared.clone(), watching));
    loop {
        let started = Instant::now();
        let ended = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            ended = one(&parts, &server, &timestamps, &mut sessions, &stop) => ended,
        };
        if started.elapsed() > STEADY {
            pause.reset();
            failing_since = None;
        }
        let Err(error) = ended else { return Ok(()) };
        let text = causes(&error);
        failing_since = is_local(&error).then(|| failing_since.unwrap_or_else(Instant::now));
        let cannot_start = failing_since.is_some_and(|since| since.elapsed() >= GIVE_UP);
        parts.shared.change(|state| state.cannot_start = cannot_start);
        parts.shared.suspect();
        if error.code() == Code::LOG_DAMAGED {
            parts.shared.damage_met();
        }
        match error.class() {
            // The next reign starts at once; it alone says whether it can.
            ErrorClass::Fenced => {
                tracing::warn!(code = %error.code(), error = text, "the epoch has ended; starting a new one")
            }
            _ => {
                let what = match parts.shared.now().commits {
                    Some(Commits::Asynchronous) => "nothing is replicated",
                    Some(_) => "COMMITs wait",
                    None => "nothing is replicated, and COMMITs wait if semi-sync is on",
                };
                let alarm = Coded::new(error.code(), format!("{what}: {text}"));
                parts.shared.alarm(Topic::Source, Some(alarm));
            }
        }
        parts.shared.reign_over();
        let log_is_gone = matches!(
            &error,
            Error::Log(error) | Error::Ship(ship::Error::Log(error))
                if error.class() == ErrorClass::Fatal
        );
        if log_is_gone {
            return Err(error);
        }
        parts.shared.phase(MemberRole::Source, "waiting to start again");
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = pause.wait() => {}
        }
    }
}

/// Whether the cause is this member's own server, configuration or disk, and will not pass by itself.
fn is_local(error: &Error) -> bool {
    match error {
        Error::Coordinator(_) | Error::Timestamp(_) => false,
        Error::NotASource { .. } => true,
        _ => error.class() == ErrorClass::Fatal || error.code() == Code::DISK_FULL,
    }
}

/// One reign, from the first connection to its end. The sessions stay for the next one, whatever ends
/// this one: their places could go to clients whose COMMITs wait for us.
async fn one(
    parts: &SourceParts,
    server: &AgentServer,
    timestamps: &TimestampClient,
    sessions: &mut Option<Sessions>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    parts.shared.phase(MemberRole::Source, "connecting to the server");
    let mut open = connected(sessions.take(), server).await?;
    let begun = begin(parts, server, &mut open.control).await;
    match begun {
        Ok(begun) => {
            parts.shared.alarm(Topic::Source, loose(parts));
            let open = (Some(open.control), open.guard);
            let ((control, guard), ended) = run::run(parts, timestamps, begun, open, stop).await;
            *sessions = control.map(|control| Sessions { control, guard });
            ended
        }
        Err(error) => {
            *sessions = Some(open);
            Err(error)
        }
    }
}

/// What a person must know where no COMMIT waits for this reign.
fn loose(parts: &SourceParts) -> Option<Coded> {
    let text = "an attach or detach has not finished, so the source is replicated but its COMMITs \
                wait for no quorum: run `plimsoll attach` to protect them again, or `plimsoll \
                detach` to return to native replication";
    let loose = parts.custody.grip() == Grip::Loose && !parts.shared.now().acknowledges;
    loose.then(|| Coded::new(Code::HANDED_BACK, text))
}

/// Everything before the reign's first record.
async fn begin(
    parts: &SourceParts,
    server: &AgentServer,
    control: &mut Session,
) -> Result<Begun, Error> {
    applier_ended(parts, control).await?;
    takes_writes_itself(control).await?;
    let end = prepare(parts, control, server).await?;
    let identity = server::identity(control).await?;
    parts.shared.phase(MemberRole::Source, "waiting for an epoch");
    let mut grant = parts.link.grant(parts.log.incarnation()).await?;
    let epoch = grant.shipper.epoch;
    tracing::info!(%epoch, "the coordinator assigned an epoch");
    parts.shared.phase(MemberRole::Source, format!("fencing for epoch {epoch}"));
    let standing = adopt(parts, &grant).await?;
    parts.shared.phase(MemberRole::Source, format!("starting epoch {epoch}"));
    let last = last_transaction(parts, standing.context.as_ref())?;
    let ascends = standing.context.is_some()
        && is_replica(parts, control, &identity.uuid, standing.tail).await?;
    let resume = match ascends {
        true => Resume::At(server::binlog_end(control).await?),
        false => resume(standing.context.as_ref(), last.as_ref(), &identity.uuid)?,
    };
    let mut reader = Reader::new(server.clone(), identity.uuid.clone(), replica_uuid(&parts.log))
        .with_log(&parts.log, &parts.config.data_dir);
    if parts.custody.grip() == Grip::Loose {
        // Replicas that go or come apply nothing: no COMMIT waits for that.
        grant.ack = AckWhen::Flushed;
    }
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
    Ok(Begun {
        grant,
        standing,
        start,
        reader,
        from: proved.from,
        ascends,
        #[cfg(feature = "sim")]
        simulated: None,
    })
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
    parts: &SourceParts,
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

/// The log's last transaction of the server that it follows.
pub(crate) fn last_transaction(
    parts: &SourceParts,
    context: Option<&SourceContext>,
) -> Result<Option<Transaction>, Error> {
    let Some((lsn, _)) = context.and_then(|context| context.last_transaction.as_ref()) else {
        return Ok(None);
    };
    let record = parts.log.reader().record_at(*lsn).map_err(ship::Error::Read)?;
    Ok(record.and_then(|record| match record.body {
        Body::Transaction(transaction) | Body::ChunkEnd(transaction) => Some(transaction),
        _ => None,
    }))
}

/// Sessions that answer: those of before, or new ones.
async fn connected(kept: Option<Sessions>, server: &AgentServer) -> Result<Sessions, Error> {
    let alive = match kept {
        Some(mut kept) => kept.control.ping().await.is_ok().then_some(kept),
        None => None,
    };
    let mut sessions = match alive {
        Some(kept) => kept,
        None => {
            let control = Session::connect(&server.connection, CONNECT).await?;
            Sessions { control, guard: None }
        }
    };
    if sessions.guard.is_none() {
        sessions.guard = Some(Guard::connect(&server.connection).await?);
    }
    Ok(sessions)
}

/// Waits until nothing is applied any more. A session that was abandoned goes on at the server with its last
/// statement; where that is written to the binlog, its COMMIT would wait for our ACK, and we for its end.
async fn applier_ended(parts: &SourceParts, control: &mut Session) -> Result<(), Error> {
    while control.value(apply::APPLIER_IS_FREE).await?.as_deref() == Some("0") {
        parts.shared.phase(MemberRole::Source, "waiting for the applier to end");
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}

/// A closed server is opened by the reign. Not one that another server writes to: that one takes writes, too.
async fn takes_writes_itself(control: &mut Session) -> Result<(), Error> {
    if !server::is_read_only(control).await? {
        return Ok(());
    }
    let native = match server::native(control).await {
        // A source's account need not see it.
        Err(server::Error::Privilege { .. }) => return Ok(()),
        native => native?.into_iter().next(),
    };
    let Some(native) = native else { return Ok(()) };
    let why = format!(
        "the server is read-only and replicates natively from {}, so the agent does not make it \
         writable: the cluster's source must be the server that takes writes. If that is this \
         server, run STOP REPLICA; RESET REPLICA ALL",
        native.source
    );
    Err(Error::Native { why })
}

/// Checks that the server can be a source. Does not enable semi-sync: that comes last (I18).
///
/// Gives the binlog's end, if COMMITs did not wait for ACKs yet: later, on MariaDB, the question for
/// it waits behind COMMITs that nobody acknowledges before the answer is there.
async fn prepare(
    parts: &SourceParts,
    control: &mut Session,
    server: &AgentServer,
) -> Result<Option<BinlogPosition>, Error> {
    let gate = switch::inspect(&parts.semi_sync, control).await?;
    let acknowledges = parts.shared.now().acknowledges;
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

/// Fences, chooses, fetches: this log then is the chosen one, flushed (I5 to I7).
pub(crate) async fn adopt(parts: &SourceParts, grant: &Grant) -> Result<Standing, Error> {
    let me = Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() };
    let own = parts.log.promise(grant.shipper).await?;
    let own = message::Standing { voter: me.clone(), tail: own.tail, epochs: own.epochs };
    let mut fencing = Fencing::start(grant.clone(), own, &parts.identity);
    let archive = parts.archived.as_ref().map(|archived| &archived.archive);
    loop {
        let chosen = {
            let chosen = fencing.chosen();
            tokio::pin!(chosen);
            let patience = tokio::time::sleep(Duration::from_secs(2));
            tokio::pin!(patience);
            tokio::select! {
                chosen = &mut chosen => Some(chosen?),
                () = &mut patience => None,
            }
        };
        let Some(chosen) = chosen else {
            if given_up(parts, grant) {
                return Err(Error::RuleGivenUp);
            }
            show_missing(parts, &fencing);
            continue;
        };
        parts.shared.alarm(Topic::Quorum, None);
        let from = grant.members.iter().find(|member| member.member == chosen.voter.member);
        let from = from.filter(|_| chosen.voter != me);
        let (log, identity) = (&parts.log, &parts.identity);
        match fetch::adopt(log, grant.shipper, &chosen, from, archive, identity).await {
            Ok(()) => {
                tracing::info!(epoch = %grant.shipper.epoch, from = %chosen.voter.member,
                    tail = ?chosen.tail, "recovered the most advanced log");
                return Ok(parts.log.standing().await?);
            }
            Err(error) if error.class() == ErrorClass::Reconnect => {
                tracing::warn!(code = %Code::CHOSEN_LOG_LOST, peer = %chosen.voter.member,
                    error = causes(&error), "lost the connection to the member with the most advanced log");
                fencing.lost(&chosen.voter.member);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The promises that this grant waits for may never come, and are not needed any more.
fn given_up(parts: &SourceParts, grant: &Grant) -> bool {
    let view = parts.view.borrow();
    let ours = view.as_ref().filter(|view| view.shipper == Some(grant.shipper));
    // An ordinary change goes from one rule to the next, with one of the two in force all the time.
    ours.is_some_and(|view| !grant.commit.iter().any(|config| view.config.contains(config)))
}

fn show_missing(parts: &SourceParts, fencing: &Fencing) {
    let missing = fencing.missing();
    let names: Vec<String> = missing
        .iter()
        .map(|(member, trouble)| match trouble {
            Some(trouble) => format!("{member} ({trouble})"),
            None => member.to_string(),
        })
        .collect();
    let text =
        format!("the new epoch waits for more members to accept it; missing: {}", names.join(", "));
    parts.shared.alarm(Topic::Quorum, Some(Coded::new(Code::EPOCH_WAITS, text)));
    parts.shared.change(|state| {
        state.waiting_for = missing.into_iter().map(|(member, _)| member).collect();
    });
}
