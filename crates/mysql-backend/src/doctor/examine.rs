//! All of `plimsoll doctor`'s checks of one server, in an order that does not hang behind waiting COMMITs.

use std::time::Duration;

use plimsoll_mysql::server::{self, Error, Session, text};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use super::connections::{self, FormatChange};
use super::facts::{Facts, Role};
use super::finding::{Finding, Verdict};
use super::{checks, filters, probe, waiting};
use crate::power_loss::{self, Mark};

/// For SHOW MASTER STATUS, should COMMITs stall just now.
const BINLOG_STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Changes nothing.
pub async fn examine(
    session: &mut Session,
    server: &ServerConfig,
    role: Role,
    change: Option<FormatChange>,
) -> Result<(Facts, Vec<Finding>), Error> {
    let stalled = waiting::stalled(session).await?;
    let facts = probe::facts(session, server, role).await?;
    let mut found;
    if stalled > 0 {
        // A waiting DDL statement or GRANT holds the locks that the other checks need.
        found = checks::quick(&facts);
        let what = "tables, accounts, connections and filters are not checked while COMMITs wait";
        found.push(Finding::new("not_checked", Verdict::Warning, what));
    } else {
        found = checks::all(&facts, &probe::inventory(session, server).await?);
        found.extend(super::connection_limit(session).await?);
        found.extend(restarted_while_relaxed(session).await);
        found.extend(binlog_and_filters(session, server, role).await?);
        if role == Role::Source {
            // A source's account need not see them.
            let channels = server::native(session).await.unwrap_or_default();
            found.extend(channels.iter().map(|one| checks::inbound_channel(&facts, &one.source)));
        }
        let old = connections::with_old_format(session, &facts.variables, change).await?;
        found.extend(connections::finding(role, &old, &server.user));
    }
    if let Some(waits) = waiting::finding(&facts, stalled) {
        found.retain(|other| other.topic != waits.topic || other.verdict != Verdict::Good);
        found.push(waits);
    }
    Ok((facts, found))
}

/// Only the agent knows whether the host failed too. An account that cannot read the mark gets no finding.
async fn restarted_while_relaxed(session: &mut Session) -> Option<Finding> {
    power_loss::check_unwatched(session).await.ok().filter(|mark| *mark == Mark::PowerLost)?;
    let what = "the server has restarted since quorum durability relaxed its flushes; if its host lost power, its \
                binlog and its tables may disagree";
    let fix = "start its agent, which seeds the server if necessary, and see `plimsoll status`";
    Some(Finding::new("power_loss", Verdict::Warning, what).code(Code::POWER_LOSS).by_hand(fix))
}

async fn binlog_and_filters(
    session: &mut Session,
    server: &ServerConfig,
    role: Role,
) -> Result<Vec<Finding>, Error> {
    let status = async {
        let mut own = Session::open(server, BINLOG_STATUS_TIMEOUT).await?;
        let status = server::binlog_status(&mut own).await?;
        own.close().await;
        Ok::<_, Error>(status)
    };
    let mut found = Vec::new();
    let status = Box::pin(status).await.unwrap_or_else(|error| {
        let what = format!("binlog-do-db and binlog-ignore-db could not be checked: {error}");
        found.push(Finding::new("binlog_filter", Verdict::Warning, what));
        Vec::new()
    });
    let mut replication = filters::of_replication(session).await?;
    replication.extend(filters::hidden(session, server).await?);
    found.extend(filters::findings(role, &filters::of_binlog(&status), &replication));
    found.extend(checks::binlog_number(&text(&status, 0)));
    Ok(found)
}
