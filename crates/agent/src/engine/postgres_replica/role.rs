//! Runs the PostgreSQL applier, and shows its status as a replica's.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql_backend::feed::Ask;
use plimsoll_mysql_to_postgres::apply::{Applier, Inputs, Locate, Status};
use plimsoll_mysql_to_postgres::store;
use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::{Code, Coded, MysqlOnly};
use plimsoll_node::token::AppliedTables;
use plimsoll_replication::report::phase::{APPLIER_STOPPED, SEED_STOPPED, TABLES_STOPPED};
use plimsoll_replication::report::{MemberRole, PostgresServer, Seeding, View};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::replica::ReplicaParts;
use crate::replica::relay::{LogProgress, Relay};
use crate::replica::seed_request::Request;
use crate::state::Topic;

/// The pause between attempts to start a rebuild.
const RETRY: Duration = Duration::from_secs(1);

/// Applies what is visible until `stop`. Each request for a rebuild starts a new applier.
pub(crate) async fn run(
    parts: ReplicaParts,
    config: PostgresConfig,
    ask: Ask,
    stop: CancellationToken,
) -> Result<(), Error> {
    let log = LogProgress { visible: parts.log.visible(), written: parts.log.written() };
    let (relay, seen) = Relay::new(log, parts.hold.clone(), parts.shared.readers.clone());
    // It ends with this role's thread.
    tokio::spawn(relay.run(|| false));
    // The coordinator may have this member as one with a server.
    let unfit = Coded::new(Code::WRONG_MEMBER, "a PostgreSQL replica is never promoted");
    parts.shared.change(|state| state.in_role.unfit = Some(unfit));
    let status = watch::Sender::new(Status::default());
    let mut view = parts.view.clone();
    // After a restart the log shows it before a view arrives, and the applier must not touch its database meanwhile.
    let holds_wal = wal::postgres::holds_wal(parts.log.reader());
    let ships_wal = |view: &Option<View>| {
        holds_wal || view.as_ref().is_some_and(|view| view.log_format.is_postgres())
    };
    while !stop.is_cancelled() {
        status.send_modify(|status| {
            *status = Status {
                version: status.version.take(),
                tables_copied: status.tables_copied,
                needed: status.needed,
                ..Status::default()
            }
        });
        parts.shared.applied_tables.send_replace(AppliedTables::default());
        let request = parts.seed_requests.pending();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            true = async { view.wait_for(ships_wal).await.is_ok() } => {
                only_keep_the_log(&parts);
                stop.cancelled().await;
            }
            () = parts.seed_requests.other_than(request.as_ref().map(|request| request.id)) => {}
            never = Box::pin(apply(&parts, &config, &ask, &seen, request.as_ref(), &status)) => match never {},
        }
    }
    Ok(())
}

/// The log of a PostgreSQL source has no rows to apply.
fn only_keep_the_log(parts: &ReplicaParts) {
    parts
        .shared
        .change(|state| (state.serving, state.seeding, state.postgres) = (false, None, None));
    parts.shared.phase(MemberRole::Witness, "keeping the log");
    parts.shared.alarm(Topic::Applier, Some(MysqlOnly::PostgresReplica.refusal()));
}

async fn apply(
    parts: &ReplicaParts,
    config: &PostgresConfig,
    ask: &Ask,
    seen: &LogProgress,
    request: Option<&Request>,
    status: &watch::Sender<Status>,
) -> Infallible {
    let (mut changes, mut shown, mut is_stopped) = (status.subscribe(), None, false);
    let mut applying = Box::pin(async {
        if let Some(request) = request.filter(|request| !request.started) {
            while let Err(error) = start_rebuild(parts, config, request).await {
                status.send_modify(|status| status.error = Some(error));
                tokio::time::sleep(RETRY).await;
            }
        }
        Applier::new(inputs(parts, config, ask, seen, request), status.clone()).run().await
    });
    loop {
        let mut now = changes.borrow_and_update().clone();
        parts.applied.set(now.applied);
        parts.shared.applier_needs.send_replace(now.needed.take());
        parts.shared.ack_state().client_write = now.changed.take();
        let is_copied = |request: &&Request| {
            let (named, tables) = (&request.options.tables, parts.shared.applied_tables.borrow());
            // A table that is gone may be waiting for its copy under a new name.
            let is_current = |name| *tables.current.get(name).unwrap_or(&now.stale.is_none());
            now.applied.is_some()
                || !named.is_empty() && tables.applied.is_some() && named.iter().all(is_current)
        };
        if let Some(request) = request.filter(is_copied) {
            // If this fails, it is repeated with the next change.
            let _ = parts.seed_requests.complete(request);
        }
        // The position changes with each commit, and the rest seldom.
        let flags = (now.applied.take().is_some(), is_stopped);
        let rest = (now, flags);
        if shown.as_ref() != Some(&rest) {
            show(parts, config, &rest.0, flags);
            shown = Some(rest);
        }
        tokio::select! {
            _ = &mut applying, if !is_stopped => is_stopped = true,
            _ = changes.changed() => {}
        }
    }
}

async fn start_rebuild(
    parts: &ReplicaParts,
    config: &PostgresConfig,
    request: &Request,
) -> Result<(), Coded> {
    let requested = Box::pin(store::request_rebuild(
        config,
        (&parts.config.name, parts.log.cluster()),
        &request.options.tables,
    ))
    .await;
    requested.map_err(|error| error.coded())?;
    let unwritable = |error| {
        Coded::new(Code::SEED_INTERRUPTED, format!("cannot write to agent.data_dir: {error}"))
    };
    parts.seed_requests.start(request).map_err(unwritable)
}

fn inputs(
    parts: &ReplicaParts,
    config: &PostgresConfig,
    ask: &Ask,
    seen: &LogProgress,
    request: Option<&Request>,
) -> Inputs {
    let options = request.map(|request| request.options.clone()).unwrap_or_default();
    let locate = |member: Option<MemberName>| -> Locate {
        let view = parts.view.clone();
        Arc::new(move || {
            let view = view.borrow();
            let view = view.as_ref()?;
            let found = view.member(member.as_ref().unwrap_or(&view.source))?;
            Some((found.member.clone(), found.listen.clone()))
        })
    };
    let view = parts.view.clone();
    Inputs {
        config: config.clone(),
        member: parts.config.name.clone(),
        identity: parts.identity.clone(),
        log: parts.log.reader().clone(),
        visible: seen.visible.clone(),
        tables: parts.shared.applied_tables.clone(),
        source: locate(None),
        ask: Arc::clone(ask),
        donor: options.from.map(|from| locate(Some(from))),
        last_answer: parts.measured.last_answer.clone(),
        max_rate: options.max_rate.or(config.max_copy_rate),
        given_up: Box::new(move || view.borrow().as_ref().map(|view| view.given_up.clone())),
    }
}

fn show(
    parts: &ReplicaParts,
    config: &PostgresConfig,
    status: &Status,
    (serving, is_stopped): (bool, bool),
) {
    let error = status.error.as_ref().or(status.stopped.as_ref());
    let needs_operator =
        |error: &Coded| [Code::POSTGRES_VALUE, Code::POSTGRES_DIVERGED].contains(&error.code);
    let tables_stopped = status.stopped.as_ref().is_some_and(needs_operator);
    let is_copying = status.stale.is_some() || parts.seed_requests.pending().is_some();
    let phase = match error {
        Some(error) if error.code == Code::POSTGRES_DETACHED => "detached",
        Some(_) if is_stopped => APPLIER_STOPPED,
        _ if status.copying.is_some() => "copying tables",
        Some(_) if status.error.is_some() => "waiting for its server",
        Some(_) if tables_stopped => TABLES_STOPPED,
        Some(_) => "waiting to copy tables",
        None if is_copying => "copying tables",
        None if serving => "following",
        None => "connecting to PostgreSQL",
    };
    let waiting = || Seeding {
        phase: if is_stopped || tables_stopped && status.stale.is_none() {
            SEED_STOPPED
        } else {
            "waiting"
        }
        .to_owned(),
        error: error.cloned(),
        ..Seeding::default()
    };
    parts.shared.phase(MemberRole::Replica, phase);
    parts.shared.alarm(Topic::Applier, error.or(status.stale.as_ref()).cloned());
    if status.error.as_ref().is_some_and(|error| error.code == Code::LOG_DAMAGED) {
        parts.shared.damage_met();
    }
    parts.shared.change(|state| {
        state.serving = serving && !is_stopped;
        state.seeding = status.copying.clone().or_else(|| is_copying.then(waiting));
        state.postgres = Some(PostgresServer {
            host: config.connection.host.clone(),
            port: config.connection.port,
            database: config.database.clone(),
            version: status.version.clone(),
            tables_copied: status.tables_copied,
        });
    });
}
