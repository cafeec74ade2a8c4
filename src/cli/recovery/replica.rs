//! `plimsoll replica`: shows, retries or skips the transaction at which a replica is stopped.

use std::process::ExitCode;
use std::time::Duration;

use plimsoll_coordinator::MemberStatus;
use plimsoll_node::explain::MysqlOnly;
use plimsoll_replication::report::phase::{APPLIER_STOPPED, TABLES_STOPPED};
use wal::Lsn;

use crate::apply::skip::history::SkippedTransaction;
use crate::apply::skip::{ApplierStatus, FailedTransaction, SkipRequest};
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::terminal::failure::Usage;
use crate::terminal::output::say;

/// The agent may wait for a rollback, and reads a large transaction to its end.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The alarms of a PostgreSQL replica's applier.
const POSTGRES_APPLIER: [Code; 6] = [
    Code::POSTGRES_UNAVAILABLE,
    Code::POSTGRES_VALUE,
    Code::POSTGRES_DIVERGED,
    Code::POSTGRES_BLOCKED,
    Code::POSTGRES_REFUSED,
    Code::POSTGRES_COPYING,
];

/// Show, retry or skip the transaction at which a replica has stopped.
///
/// These correspond to SHOW REPLICA STATUS, START REPLICA and sql_replica_skip_counter. They work
/// while the source is down. A PostgreSQL replica can only be shown.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the applier's error, the failed transaction and earlier skips.
    ///
    /// Exits with 1 if the applier is stopped.
    Show(Target),
    /// Restart a stopped applier, which tries the failed transaction again.
    ///
    /// Waits up to 10 s for the outcome. Exits with 1 if the applier stops again.
    Retry(Target),
    /// Skip the failed transaction, record that on the replica, and restart the applier.
    ///
    /// The replica is then excluded from promotion and reads until `plimsoll verify` finds it equal
    /// to the source. Exits with 0 if the transaction was skipped, even if a later one fails.
    Skip {
        #[command(flatten)]
        target: Target,
        /// The LSN in the applier's error. The skip is refused if the applier is not stopped there.
        #[arg(long, value_name = "LSN", value_parser = lsn)]
        lsn: Lsn,
        /// Why it is skipped, for the record.
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Who skips it, for the record. Default: your login name and host.
        #[arg(long, value_name = "NAME")]
        by: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct Target {
    /// The replica's member name.
    name: String,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Print the applier's state as one line of JSON.
    #[arg(long)]
    json: bool,
}

fn lsn(text: &str) -> Result<Lsn, &'static str> {
    text.parse().ok().and_then(Lsn::new).ok_or("an LSN is a number from 1")
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (Command::Show(target) | Command::Retry(target) | Command::Skip { target, .. }) =
        &args.command;
    let request = match &args.command {
        Command::Skip { lsn, reason, by, .. } => {
            let by = by.clone().unwrap_or_else(operator);
            let request = SkipRequest { lsn: *lsn, by, reason: reason.clone() };
            request.validate().map_err(Usage)?;
            Some(request)
        }
        _ => None,
    };
    let agents = Agents::of_mysql(MysqlOnly::Applier, target.coordinator.clone(), TIMEOUT)?;
    let member = agents.with_database(&target.name)?;
    if member.is_postgres_replica() {
        return postgres(&args.command, member);
    }
    let status = match (&args.command, &request) {
        (_, Some(request)) => agents.post(member, "/v1/applier/skip", request),
        (Command::Retry(_), None) => agents.post(member, "/v1/applier/retry", &()),
        (_, None) => agents.get(member, "/v1/applier"),
    };
    let status: ApplierStatus = status?;
    if target.json {
        say(serde_json::to_string(&status)?)?;
    } else {
        if let Some(request) = &request {
            say(format!("skipped the transaction at LSN {}", request.lsn))?;
        }
        print(lines(&target.name, &status))?;
    }
    Ok(if status.stopped && request.is_none() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// A PostgreSQL replica can only be shown. All that there is to show is in the coordinator's status.
fn postgres(command: &Command, member: &MemberStatus) -> anyhow::Result<ExitCode> {
    let name = &member.name;
    let Command::Show(target) = command else {
        let text = format!(
            "{name} is a PostgreSQL replica, which retries by itself and skips no transaction. If it has \
             stopped, follow the error that `plimsoll replica show {name}` prints"
        );
        return Err(Coded::new(Code::WRONG_MEMBER, text).into());
    };
    if !member.live {
        let text = format!("the agent of {name} is not reporting (check that it is running)");
        return Err(Coded::new(Code::PEER_UNREACHABLE, text).into());
    }
    let stopped = [APPLIER_STOPPED, TABLES_STOPPED].contains(&member.state.as_str());
    let of_applier = |alarm: &&Coded| POSTGRES_APPLIER.contains(&alarm.code);
    let error = member.alarms.iter().find(of_applier).or(member.alarms.first().filter(|_| stopped));
    if target.json {
        say(serde_json::to_string(&ApplierStatus {
            stopped,
            applied_lsn: member.applied_lsn.and_then(Lsn::new),
            error: error.cloned(),
            transaction: None,
            skip_refused: None,
            skipped: Some(Vec::new()),
        })?)?;
    } else {
        let state = if member.state == APPLIER_STOPPED { "STOPPED" } else { &member.state };
        let mut lines =
            vec![("replica", format!("{name} (PostgreSQL)")), ("applier", state.to_owned())];
        lines.extend(member.applied_lsn.map(|lsn| ("applied LSN", lsn.to_string())));
        lines.extend(error.map(|error| ("error", format!("{} {error}", error.code))));
        lines.extend(error.map(|error| ("resolution", format!("plimsoll explain {}", error.code))));
        print(lines)?;
    }
    Ok(if stopped { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn print(lines: Vec<(&str, String)>) -> std::io::Result<()> {
    lines
        .into_iter()
        .try_for_each(|(label, text)| say(format!("{label:<12} {}", on_one_line(&text))))
}

/// `login@host`, as far as they are known.
fn operator() -> String {
    let login = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    format!("{}@{}", login.as_deref().unwrap_or("unknown"), plimsoll_node::address::host_name())
}

fn lines(name: &str, status: &ApplierStatus) -> Vec<(&'static str, String)> {
    let state = match (status.stopped, &status.error) {
        (true, _) => "STOPPED",
        (false, Some(_)) => "waiting, and retries by itself",
        (false, None) => "running",
    };
    let mut lines = vec![("replica", name.to_owned()), ("applier", state.to_owned())];
    lines.extend(status.applied_lsn.map(|lsn| ("applied LSN", lsn.to_string())));
    lines.extend(status.error.iter().map(|error| ("error", format!("{} {error}", error.code))));
    lines.extend(status.transaction.iter().flat_map(transaction));
    if status.stopped {
        lines.push(("to retry", format!("plimsoll replica retry {name}")));
    }
    if let Some(FailedTransaction { lsn, .. }) = &status.transaction {
        lines.push(("to skip", format!("plimsoll replica skip {name} --lsn {lsn} --reason TEXT")));
    }
    lines.extend(status.skip_refused.clone().map(|why| ("cannot skip", why)));
    let Some(skips) = &status.skipped else {
        lines.push(("skipped", "unknown: the server does not answer".to_owned()));
        return lines;
    };
    lines.extend(skips.iter().map(|skip| ("skipped", skipped(skip))));
    if skips.iter().any(|skip| skip.cleared_by.is_none()) {
        let text = format!(
            "from promotion and reads, until `plimsoll verify --replica {name}` finds it equal ({})",
            Code::TRANSACTION_SKIPPED
        );
        lines.push(("excluded", text));
        let text = "verify does not compare passwords or grants: repeat a skipped account statement by hand";
        lines.push(("note", text.to_owned()));
    }
    lines
}

fn transaction(failed: &FailedTransaction) -> Vec<(&'static str, String)> {
    let FailedTransaction { lsn, first_lsn, last_lsn, .. } = failed;
    let records = match first_lsn == last_lsn {
        true => lsn.to_string(),
        false => format!("{lsn}, in a transaction from LSN {first_lsn} to {last_lsn}"),
    };
    let mut lines = vec![("failed LSN", records)];
    lines.extend(failed.gtid.clone().map(|gtid| ("GTID", gtid)));
    lines.extend(failed.position.clone().map(|position| ("position", position)));
    lines.extend(failed.tables.iter().map(|table| ("table", table.clone())));
    lines.extend(failed.statements.iter().map(|statement| ("statement", statement.clone())));
    lines.extend(failed.rows.iter().map(|row| ("row", row.clone())));
    lines.extend(failed.undecodable.clone().map(|why| ("undecodable", why)));
    if failed.truncated {
        let dump = format!("plimsoll log dump DATA_DIR/log --from {last_lsn} --limit 1");
        lines.push(("more", format!("run `{dump}` on the replica's host")));
    }
    lines
}

fn skipped(skip: &SkippedTransaction) -> String {
    let SkippedTransaction { lsn, at, by, reason, .. } = skip;
    let gtid = skip.gtid.as_ref().map_or(String::new(), |gtid| format!(", GTID {gtid}"));
    let state = skip.cleared_by.as_ref();
    let state = state.map_or("not verified".to_owned(), |command| format!("cleared by {command}"));
    format!("LSN {lsn}{gtid}, at {at} by {by}: {reason} ({state})")
}

/// A statement reads better with spaces than with escaped line breaks.
fn on_one_line(text: &str) -> String {
    text.replace(['\n', '\r', '\t'], " ")
}
