//! Checks a PostgreSQL member's configuration, for `plimsoll doctor`. It changes nothing, and needs no running agent.
//!
//! `database` examines PostgreSQL, `tables` the source's definitions, and `values` the source's rows.

mod database;
mod tables;
mod values;

use plimsoll_mysql_backend::doctor::{Finding, Verdict};
use plimsoll_mysql_backend::seed::Download;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::Code;
use plimsoll_node::wire::Identity;

use crate::Error;
use crate::connect::Session;
use crate::layout::Selection;

/// Names that one finding lists.
const NAMED: usize = 10;

/// How to get a snapshot.
pub struct Source {
    pub identity: Identity,
    pub name: MemberName,
    /// Its member address.
    pub address: String,
}

fn listed(names: &[String]) -> String {
    let more = names.len().checked_sub(NAMED + 1).map(|more| format!(" and {} more", more + 1));
    format!("{}{}", names[..names.len().min(NAMED)].join(", "), more.unwrap_or_default())
}

fn wrong(topic: &'static str, what: impl Into<String>) -> Finding {
    Finding::new(topic, Verdict::Wrong, what).code(Code::POSTGRES_REFUSED)
}

fn failed(topic: &'static str, error: &Error) -> Finding {
    wrong(topic, error.to_string()).code(error.code())
}

fn not_checked(why: &str) -> Finding {
    let what = format!("the source's tables and values were not all checked: {why}");
    Finding::new("not_checked", Verdict::Warning, what)
        .by_hand("run doctor again when the cluster is up and the source runs no DDL")
}

/// Returns PostgreSQL's version, if it can log in, and the findings. The error in `source` says why it is unknown.
pub async fn examine(
    config: &PostgresConfig,
    member: &MemberName,
    source: Result<Source, String>,
) -> (Option<String>, Vec<Finding>) {
    let mut findings = Vec::new();
    let session = Box::pin(Session::connect(config)).await;
    let mut session = session.map_err(|error| findings.push(failed("connection", &error))).ok();
    let version = session.as_ref().map(|session| session.version.clone());
    if let Some(open) = &session
        && let Err(error) = database::check(open, config, member, &mut findings).await
    {
        findings.push(failed("database", &error));
        session = None;
    }
    match source {
        Ok(source) => match Box::pin(check_source(config, &source, session, &mut findings)).await {
            Ok(()) => {}
            Err(Error::Copy(why)) => findings.push(not_checked(&why.text).code(why.code)),
            Err(error) => findings.push(failed("tables", &error)),
        },
        Err(why) => findings.push(not_checked(&why)),
    }
    findings.sort_by_key(|finding| finding.verdict);
    (version, findings)
}

async fn check_source(
    config: &PostgresConfig,
    source: &Source,
    session: Option<Session>,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let Source { identity, name, address } = source;
    let (download, export) = Box::pin(Download::export(identity, name, address)).await?;
    findings.push(match export.missing_settings.join("; ").as_str() {
        "" => Finding::good("binlog", format!("{name} logs full rows")),
        statements => wrong("binlog", format!("{name} does not log full rows")).by_hand(format!(
            "run `{statements}` on {name} and on each server that can become the source, and put the same into \
             their option files"
        )),
    });
    let selection = Selection::new(config);
    let tables = tables::check(config, &selection, &export, findings);
    if let Some(session) = session {
        database::check_names(&session, &tables, findings).await?;
    }
    let reading =
        values::Reading { export: &export, selection: &selection, max_rate: config.max_copy_rate };
    Box::pin(reading.check(download, &tables, findings)).await
}
