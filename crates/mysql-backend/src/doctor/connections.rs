//! Connections that keep an old `binlog_format`: SET GLOBAL reaches only later ones.
//!
//! MySQL shows each session's value where the Performance Schema is on. Otherwise the only evidence is a
//! [`FormatChange`], which `--fix` records when it changes the format.

use plimsoll_mysql::server::{Error, Flavor, Session, Variables, text};
use serde::{Deserialize, Serialize};

use super::facts::Role;
use super::finding::{Finding, Verdict};

/// The start time is derived from two readings of the server's clock, in whole seconds.
const START_TOLERANCE_SECONDS: u64 = 2;

/// When `binlog_format` became ROW on a running server.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FormatChange {
    /// The server's start, in seconds since 1970: a restart ends all old connections.
    server_started: u64,
    /// Connections with a lower id were opened before the change.
    first_new_connection: u64,
}

impl FormatChange {
    /// From a session that was opened right after the change.
    pub async fn before(session: &mut Session) -> Result<FormatChange, Error> {
        let uptime = text(&session.row("SHOW GLOBAL STATUS LIKE 'Uptime'").await?, 1);
        let row = session.row("SELECT UNIX_TIMESTAMP(), CONNECTION_ID()").await?;
        let number = |found: String| {
            found.parse::<u64>().map_err(|_| Error::Answer { what: "the uptime query", found })
        };
        Ok(FormatChange {
            server_started: number(text(&row, 0))?.saturating_sub(number(uptime)?),
            first_new_connection: number(text(&row, 1))?,
        })
    }

    fn still_counts(self, now: FormatChange) -> bool {
        self.server_started.abs_diff(now.server_started) <= START_TOLERANCE_SECONDS
            && self.first_new_connection <= now.first_new_connection
    }
}

/// A client's connection.
pub(super) struct Client {
    id: String,
    user: String,
    host: String,
}

/// The clients that do not use ROW although the global value is ROW.
pub(super) async fn with_old_format(
    session: &mut Session,
    variables: &Variables,
    change: Option<FormatChange>,
) -> Result<Vec<Client>, Error> {
    if variables.get("binlog_format") != Some("ROW") {
        return Ok(Vec::new());
    }
    let condition = match change {
        _ if session.flavor() == Flavor::Mysql && variables.is_on("performance_schema") => {
            "ID IN (SELECT PROCESSLIST_ID FROM performance_schema.threads \
             JOIN performance_schema.variables_by_thread USING (THREAD_ID) \
             WHERE VARIABLE_NAME = 'binlog_format' AND VARIABLE_VALUE <> 'ROW')"
                .to_owned()
        }
        Some(change) if change.still_counts(FormatChange::before(session).await?) => {
            format!("ID < {}", change.first_new_connection)
        }
        _ => return Ok(Vec::new()),
    };
    let sql = format!(
        "SELECT ID, USER, HOST FROM information_schema.PROCESSLIST WHERE {condition} \
         AND USER <> 'system user' AND COMMAND <> 'Daemon' AND COMMAND NOT LIKE 'Binlog Dump%' ORDER BY ID"
    );
    let rows = match session
        .rows(sql)
        .await
        .map_err(|error| error.or_privilege("list the server's sessions", "SELECT"))
    {
        // Listed among the missing privileges.
        Err(Error::Privilege { .. }) => Vec::new(),
        rows => rows?,
    };
    Ok(rows
        .iter()
        .map(|row| Client { id: text(row, 0), user: text(row, 1), host: text(row, 2) })
        .collect())
}

/// Names every one of them. The agent's own account writes nothing to a source's binlog.
pub(super) fn finding(role: Role, old: &[Client], own_user: &str) -> Option<Finding> {
    if old.is_empty() {
        return None;
    }
    let writes = role == Role::Source && old.iter().any(|client| client.user != own_user);
    let verdict = if writes { Verdict::Wrong } else { Verdict::Warning };
    let name = |Client { id, user, host }: &Client| format!("{id} ({user:?} from {host})");
    let names: Vec<String> = old.iter().map(name).collect();
    let what = format!(
        "connections that still use the old binlog_format: {}. Their writes are logged as statements, which \
         can give different results on a replica and have no rows in the change feed",
        names.join(", ")
    );
    let fix = "reconnect these clients (recycle their connection pools), then run doctor again";
    Some(Finding::new("binlog_format_connections", verdict, what).by_hand(fix))
}
