//! `plimsoll verify`: proves that replicas equal their source at one record of the log.
//!
//! Prints a verdict for each table and replica, and exits with 0 only if all are proven equal. The agents read the
//! data, each in its own session; this command compares their answers and narrows differences down. `member` is the
//! client of one agent, `session` opens and renews the snapshots, `table` compares one table, `ledger` collects each
//! `verdict`, and `report` and `progress` print them.
//!
//! A table that DDL changed after the snapshot is read again in a new snapshot, up to a few times. A difference in
//! definitions counts only when two rounds show it.

mod ledger;
mod member;
mod postgres;
mod progress;
mod report;
mod session;
mod table;
mod verdict;

use plimsoll_node::explain::MysqlOnly;
use plimsoll_replication::report::MemberRole;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use self::ledger::Ledger;
use self::member::{Failure, Member};
use self::progress::Progress;
use self::report::{Outcome, Report};
use self::session::Opened;
use self::table::Pace;
use crate::client::agents::http_address;
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::http::Client;
use crate::terminal::output::note;
use crate::verify::TableName;
use plimsoll_coordinator::{MemberStatus, Status};

/// Snapshots that are tried until everything is settled, and the pause between: a DDL, or a statement
/// on a table without transactions, is over by then.
const ROUNDS: usize = 4;
const BETWEEN: Duration = Duration::from_secs(1);
const CHUNK_ROWS: u64 = 20_000;
const WAIT_SECONDS: u64 = 60;

/// Compare the replicas' data with the source's.
///
/// Compares table by table, in snapshots at the same LSN. Exits with 0 if everything is equal, and
/// with 1 if something differs or could not be verified. A MySQL or MariaDB replica that differs is
/// excluded from promotion and reads until it is verified as equal. At a PostgreSQL replica, the
/// columns and rows of the replicated tables are compared.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Verify only this replica. Can be repeated. Default: all.
    #[arg(long = "replica", value_name = "NAME")]
    replicas: Vec<String>,
    /// Verify only this table. Can be repeated. Default: all tables, and the definitions of all
    /// other objects.
    #[arg(long = "table", value_name = "DB.TABLE", value_parser = table_name)]
    tables: Vec<TableName>,
    /// Rows to read per statement.
    #[arg(long, value_name = "ROWS", default_value_t = CHUNK_ROWS,
          value_parser = clap::value_parser!(u64).range(1..))]
    chunk: u64,
    /// How long to sleep after each chunk to reduce the load, in milliseconds or as a duration
    /// such as 1s.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = crate::terminal::durations::milliseconds)]
    pause: u64,
    /// How long a replica may take to catch up with the snapshot, in seconds or as a duration such
    /// as 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_SECONDS, value_parser = crate::terminal::durations::seconds)]
    wait: u64,
    /// Print one JSON object at the end.
    #[arg(long)]
    json: bool,
}

impl Args {
    /// A full run for one replica.
    pub(crate) fn of_replica(coordinator: CoordinatorAddress, name: String) -> Args {
        Args {
            coordinator,
            replicas: vec![name],
            tables: Vec::new(),
            chunk: CHUNK_ROWS,
            pause: 0,
            wait: WAIT_SECONDS,
            json: false,
        }
    }
}

pub(super) fn table_name(text: &str) -> Result<TableName, String> {
    match text.split_once('.') {
        Some((schema, name)) if !schema.is_empty() && !name.is_empty() => {
            Ok(TableName { schema: schema.to_owned(), name: name.to_owned() })
        }
        _ => Err(format!("{text:?} is not a table name; expected DATABASE.TABLE")),
    }
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let api = Api::new(args.coordinator.clone())?;
    let client = Arc::new(api.discovery.client(member::WITHIN)?);
    let status = api.status()?;
    crate::client::agents::require_mysql(MysqlOnly::Verify, &status)?;
    let (source, replicas) = members(&status, &args.replicas, &client)?;
    let is_postgres = |replica: &Member| {
        status.members.iter().any(|one| one.name == replica.name && one.is_postgres_replica())
    };
    let (postgres, replicas): (Vec<Member>, Vec<Member>) =
        replicas.into_iter().partition(is_postgres);
    let mut report = compare(&args, source, &replicas)?;
    for replica in &postgres {
        postgres::verify(&args, replica, &mut report)?;
    }
    report.settle();
    let text = if args.json { serde_json::to_string(&report)? + "\n" } else { report.text() };
    std::io::stdout().write_all(text.as_bytes())?;
    let equal = report.outcome == Outcome::Equal;
    Ok(if equal { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Compares the MySQL or MariaDB replicas.
fn compare(args: &Args, source: Member, replicas: &[Member]) -> anyhow::Result<Report> {
    let mut ledger = Ledger::new(replicas.iter().map(|replica| replica.name.as_str()));
    if replicas.is_empty() {
        return Ok(ledger.report(source.name));
    }
    let progress = Progress::new(!args.json);
    for round in 1..=ROUNDS {
        let wanted = replicas.iter().filter(|replica| ledger.wants(&replica.name));
        let wanted = wanted.cloned().collect();
        if let Err(error) = one_round(args, &source, wanted, &mut ledger, &progress) {
            progress.end();
            // Differences that earlier rounds found still count.
            record(replicas, &ledger, false);
            return Err(
                error.context(format!("NOT PROVEN: source {} cannot be verified now", source.name))
            );
        }
        if round == ROUNDS || ledger.settled() {
            break;
        }
        std::thread::sleep(BETWEEN);
    }
    progress.end();
    record(replicas, &ledger, args.tables.is_empty());
    Ok(ledger.report(source.name))
}

/// Sends each replica's result to its agent.
fn record(replicas: &[Member], ledger: &Ledger, whole: bool) {
    for replica in replicas {
        let Some(run) = ledger.verified(&replica.name, whole) else { continue };
        let (name, differs) = (&replica.name, !run.different.is_empty());
        match replica.record(run) {
            Ok(_) if differs => {
                note(format!(
                    "{name} is excluded from promotion and reads ({})",
                    Code::FOUND_DIFFERENT
                ));
            }
            Ok(_) => {}
            Err(why) => note(format!(
                "warning: the result does not change whether {name} may be promoted: {}",
                why.error
            )),
        }
    }
}

/// Opens a snapshot on each server, and compares everything that has no verdict yet.
fn one_round(
    args: &Args,
    source: &Member,
    replicas: Vec<Member>,
    ledger: &mut Ledger,
    progress: &Progress,
) -> anyhow::Result<()> {
    let opened = Opened::open(source, replicas, args.wait, progress).map_err(to_coded)?;
    ledger.round(opened.at);
    let catalogs =
        match progress.during("reading the definitions", || opened.catalogs(&args.tables)) {
            Ok(catalogs) => catalogs,
            Err(why) if why.again => {
                ledger.broken(why);
                return Ok(());
            }
            Err(why) => return Err(to_coded(why).into()),
        };
    for (replica, why) in opened.left_out.iter().chain(&catalogs.failed) {
        ledger.lost(replica, why);
    }
    if let Some(name) = args.tables.iter().find(|name| !catalogs.has(name)) {
        let text = format!("there is no table {name}");
        return Err(Coded::new(Code::VERIFY_NO_TABLE, text).into());
    }
    for (replica, differences) in &catalogs.differences {
        ledger.definitions(replica, differences, &catalogs.tables);
        ledger.unseen.clone_from(&catalogs.unseen);
    }
    let pace = Pace { chunk: args.chunk, pause: Duration::from_millis(args.pause) };
    progress.expect(catalogs.tables.iter().map(|table| table.estimate).sum());
    for table in &catalogs.tables {
        let open = |replica: &&Member| {
            catalogs.comparable(&replica.name, &table.name)
                && ledger.open(&table.name, &replica.name)
        };
        let against: Vec<Member> = opened.replicas.iter().filter(open).cloned().collect();
        if against.is_empty() {
            continue;
        }
        let name = table.name.to_string();
        progress.table(&name);
        for (replica, verdict) in table::verify(source, &against, table, pace, progress) {
            progress.verdict(&name, &replica, &verdict);
            ledger.verdict(&table.name, &replica, verdict);
        }
    }
    Ok(())
}

fn to_coded(why: Failure) -> Coded {
    Coded::new(why.code, why.error)
}

fn wrong(text: String) -> anyhow::Error {
    Coded::new(Code::WRONG_MEMBER, text).into()
}

/// The source and the selected replicas.
fn members(
    status: &Status,
    names: &[String],
    client: &Arc<Client>,
) -> anyhow::Result<(Member, Vec<Member>)> {
    let id = format!("{:032x}", rand::random::<u128>());
    let found = |name: &str| status.members.iter().find(|member| member.name == name);
    let member = |member: &MemberStatus| -> anyhow::Result<Member> {
        if member.server.is_none() && !member.is_postgres_replica() {
            return Err(wrong(format!("{} is a witness: it has no server to verify", member.name)));
        }
        let Some(http) = http_address(member) else {
            return Err(wrong(format!(
                "the agent of {} has not registered yet: start it first",
                member.name
            )));
        };
        Ok(Member::new(member.name.clone(), http, id.clone(), Arc::clone(client)))
    };
    let Some(source) = found(&status.source) else {
        return Err(wrong("the cluster has no source now".to_owned()));
    };
    let replicas: Vec<&MemberStatus> = match names {
        [] => {
            let others = status.members.iter().filter(|one| one.name != status.source);
            for silent in others
                .clone()
                .filter(|one| one.role == MemberRole::Witness && one.report_age_ms.is_none())
            {
                let name = &silent.name;
                note(format!(
                    "warning: {name} has not reported yet; if it is a PostgreSQL replica, it is not verified"
                ));
            }
            others.filter(|one| one.server.is_some() || one.is_postgres_replica()).collect()
        }
        names => {
            let one = |name: &String| {
                found(name).ok_or_else(|| {
                    wrong(format!("there is no member {name}; `plimsoll status` lists the members"))
                })
            };
            names.iter().map(one).collect::<anyhow::Result<_>>()?
        }
    };
    if let Some(same) = replicas.iter().find(|one| one.name == status.source) {
        return Err(wrong(format!("{} is the source; --replica must name a replica", same.name)));
    }
    if replicas.is_empty() {
        return Err(wrong("the cluster has no replica to verify".to_owned()));
    }
    Ok((member(source)?, replicas.into_iter().map(member).collect::<anyhow::Result<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_named_with_its_database() {
        assert_eq!(table_name("shop.orders").unwrap().to_string(), "shop.orders");
        assert_eq!(table_name("a.b.c").unwrap().name, "b.c");
        for bad in ["orders", ".orders", "shop.", ""] {
            assert!(table_name(bad).is_err(), "{bad}");
        }
    }
}
