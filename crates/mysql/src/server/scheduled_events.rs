//! Scheduled events at one server: its scheduler, and each event's status.
//!
//! At a replica every event is DISABLE ON SLAVE, as with native replication. Unlike `event_scheduler=OFF`, that
//! survives a restart, and it tells a promotion which events to enable.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;

use super::binlog_end::SYNTAX;
use super::{Error, Flavor, Row, Session, quote, quote_bytes, quote_name, text};
use crate::server::connection::session_state;

const AS_REPLICA: [&str; 2] = ["DISABLE ON REPLICA", "DISABLE ON SLAVE"];
const TABLE_DENIED: u16 = 1142;
const ENABLED: &str = "STATUS = 'ENABLED'";
/// A one-time event that has run is dropped, which replicates, or with ON COMPLETION PRESERVE disabled, which does
/// not. Enabling that one would run it again.
const SUSPENDED: &str = "STATUS LIKE '%SIDE_DISABLED' AND (EXECUTE_AT IS NULL OR ON_COMPLETION <> 'PRESERVE' \
    OR EXECUTE_AT > CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', TIME_ZONE))";

/// Clients of a writable server may alter events meanwhile, so a list is used for this long, or for ten times as long
/// as it took to read.
const LIST_LIFETIME: Duration = Duration::from_millis(50);

/// Starts or stops the scheduler. `event_scheduler=DISABLED` stays.
pub async fn set_scheduler(session: &mut Session, on: bool) -> Result<(), Error> {
    let (from, to) = if on { ("OFF", "ON") } else { ("ON", "OFF") };
    if session.value("SELECT @@GLOBAL.event_scheduler").await?.as_deref() != Some(from) {
        return Ok(());
    }
    let done = session.execute(format!("SET GLOBAL event_scheduler={to}")).await;
    let privileges = "SUPER (MySQL: SYSTEM_VARIABLES_ADMIN)";
    done.map(drop).map_err(|error| error.or_privilege("switch the event scheduler", privileges))
}

/// Marks all enabled events as a replica's.
pub async fn suspend(session: &mut Session) -> Result<(), Error> {
    alter_all(session, ENABLED, &AS_REPLICA).await
}

/// As [`suspend`], without listing the other events, unless this one has been renamed or the server refuses.
pub async fn suspend_one(session: &mut Session, schema: &str, name: &str) -> Result<(), Error> {
    let (table, [schema_column, name_column, collation_column]) = match session.flavor() {
        // Its information_schema reads every event, whatever the condition.
        Flavor::Mariadb => ("mysql.event", ["db", "name", "db_collation"]),
        Flavor::Mysql => {
            ("information_schema.EVENTS", ["EVENT_SCHEMA", "EVENT_NAME", "DATABASE_COLLATION"])
        }
    };
    let sql = format!(
        "SELECT {schema_column}, {name_column}, DEFINER, SQL_MODE, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, \
         {collation_column}, STATUS FROM {table} WHERE {schema_column} = {} AND {name_column} = {}",
        quote(schema),
        quote(name)
    );
    let done = match session.rows(sql).await {
        Ok(found) => match found.as_slice() {
            [event] if text(event, 7) != "ENABLED" => Ok(true),
            [event] => alter(session, event, &AS_REPLICA).await.map(|()| true),
            _ => Ok(false),
        },
        Err(error) => Err(error),
    };
    match done {
        Ok(true) => Ok(()),
        Err(error) if error.number().is_none() => Err(error),
        // For example, `mysql.event` calls ALLOW_INVALID_DATES by a name that `SET sql_mode` refuses.
        _ => suspend(session).await,
    }
}

/// Enables the events that were enabled at the previous source.
pub async fn resume(session: &mut Session) -> Result<(), Error> {
    alter_all(session, SUSPENDED, &["ENABLE"]).await
}

/// The number of events that [`resume`] would enable.
pub async fn count_suspended(session: &mut Session) -> Result<usize, Error> {
    Ok(list(session, SUSPENDED).await?.len())
}

async fn list(session: &mut Session, which: &str) -> Result<Vec<Row>, Error> {
    let sql = format!(
        "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, SQL_MODE, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, \
         DATABASE_COLLATION FROM information_schema.EVENTS WHERE {which}"
    );
    unless_refused(session.rows(sql).await, "*")
}

/// An event that the server refuses to alter is logged and skipped: it must stop neither replication nor a failover.
async fn alter_all(session: &mut Session, which: &str, spellings: &[&str]) -> Result<(), Error> {
    let mut tried = BTreeSet::new();
    'list: loop {
        let began = Instant::now();
        let events = list(session, which).await?;
        let expires = Instant::now() + LIST_LIFETIME.max(began.elapsed() * 10);
        let before = tried.len();
        for event in events {
            if tried.len() > before && Instant::now() > expires {
                continue 'list;
            }
            if tried.insert((text(&event, 0), text(&event, 1))) {
                let altered = alter(session, &event, spellings).await;
                unless_refused(altered, &format!("{}.{}", text(&event, 0), text(&event, 1)))?;
            }
        }
        return Ok(());
    }
}

fn unless_refused<T: Default>(done: Result<T, Error>, event: &str) -> Result<T, Error> {
    match done {
        Err(error) if error.number().is_some() => {
            tracing::warn!(code = %Code::SCHEDULED_EVENTS, event, error = causes(&error),
                "cannot change the status of a scheduled event");
            Ok(T::default())
        }
        other => other,
    }
}

/// ALTER EVENT stores the session's user, `sql_mode` and character set, so it runs with the event's own.
async fn alter(session: &mut Session, event: &Row, spellings: &[&str]) -> Result<(), Error> {
    let [schema, name, definer, mode, charset, collation] =
        std::array::from_fn(|at| text(event, at));
    let (user, host) = definer.rsplit_once('@').unwrap_or((&definer, ""));
    let [schema, name, user, host] =
        [&schema, &name, user, host].map(|part| quote_name(part.as_bytes()));
    let head = [&b"ALTER DEFINER="[..], &user, b"@", &host, b" EVENT ", &schema, b".", &name, b" "]
        .concat();
    let [mode, charset, collation] = [mode, charset, collation].map(|value| quote(&value));
    let convert =
        format!("SELECT CAST(CONVERT(_utf8mb4 {} USING {charset}) AS BINARY)", quote_bytes(&head));
    let head = session.row(convert).await?.into_iter().flatten().next().unwrap_or(head);
    let context = format!(
        "SET sql_log_bin=0, sql_mode={mode}, character_set_client={charset}, collation_connection={collation}"
    );
    session.execute(context).await?;
    // In the same request, so that the server runs both even if the agent stops meanwhile.
    let tail = restore_database_collation(session.flavor(), event);
    let mut altered = Ok(());
    for status in spellings {
        let sql = [&head, status.as_bytes(), tail.as_bytes()].concat();
        altered = session.execute(sql).await.map(drop);
        match altered.as_ref().map_err(Error::number) {
            Err(Some(SYNTAX)) => continue,
            // An account that was configured by hand may not update `mysql.event`. The status has changed all the same.
            Err(Some(TABLE_DENIED)) => altered = Ok(()),
            Err(None) => return altered,
            _ => {}
        }
        break;
    }
    session.execute(session_state::variables()).await?;
    altered
}

/// ALTER EVENT also stores its database's present collation, which the event's string variables get. MySQL has no table
/// in which to set the former one again.
fn restore_database_collation(flavor: Flavor, event: &Row) -> String {
    let [schema, name, collation] = [0, 1, 6].map(|at| quote_bytes(text(event, at).as_bytes()));
    match flavor {
        Flavor::Mariadb => format!(
            ";UPDATE mysql.event SET db_collation = {collation} WHERE db = {schema} AND name = {name}"
        ),
        Flavor::Mysql => String::new(),
    }
}
