//! The `mysql.time_zone*` tables, which `CONVERT_TZ()` and named time zones depend on.

use plimsoll_mysql::server::{Error, Flavor, Session, quote, text};
use serde::{Deserialize, Serialize};

/// Each table and its columns, which are the same in all flavors. Only the last one may hold a comma.
const TABLES: [(&str, &str); 5] = [
    ("time_zone", "Time_zone_id,Use_leap_seconds"),
    ("time_zone_leap_second", "Transition_time,Correction"),
    ("time_zone_name", "Time_zone_id,Name"),
    ("time_zone_transition", "Time_zone_id,Transition_time,Transition_type_id"),
    ("time_zone_transition_type", "Time_zone_id,Transition_type_id,`Offset`,Is_DST,Abbreviation"),
];
/// Rows of one statement.
const ROWS: usize = 2000;
/// SELECT command denied; no such table.
const UNREADABLE: [u16; 2] = [1142, 1146];

/// The rows of all time zone tables, each as its values with commas between.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeZones([Vec<String>; 5]);

/// The tables' names, without the database.
pub fn tables() -> impl Iterator<Item = &'static str> {
    TABLES.into_iter().map(|(table, _)| table)
}

/// Equal on two servers whose tables have the same rows. `None` if the account may not read them.
pub async fn checksum(session: &mut Session) -> Result<Option<String>, Error> {
    let sums = TABLES.map(|(table, columns)| {
        format!(
            "(SELECT CONCAT(COUNT(*),':',COALESCE(SUM(CRC32(CONCAT_WS(',',{columns}))),0)) FROM mysql.{table})"
        )
    });
    let sum = session.value(format!("SELECT CONCAT_WS(' ',{})", sums.join(","))).await;
    Ok(if_readable(sum)?.flatten())
}

fn if_readable<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.number().is_some_and(|number| UNREADABLE.contains(&number)) => Ok(None),
        read => read.map(Some),
    }
}

/// Locks the tables for [`TimeZones::replace`], in a session without a binlog. Closing it instead changes nothing.
pub async fn lock(session: &mut Session) -> Result<(), Error> {
    let all = TABLES.map(|(table, _)| format!("mysql.{table} WRITE")).join(",");
    session.execute(format!("SET autocommit=0;LOCK TABLES {all}")).await.map(drop)
}

impl TimeZones {
    /// `None` if the account may not read them.
    pub async fn read(session: &mut Session) -> Result<Option<TimeZones>, Error> {
        let mut all = TimeZones::default();
        for ((table, columns), rows) in TABLES.iter().zip(&mut all.0) {
            let sql = format!("SELECT CONCAT_WS(',',{columns}) FROM mysql.{table}");
            let Some(read) = if_readable(session.rows(sql).await)? else { return Ok(None) };
            *rows = read.iter().map(|row| text(row, 0)).collect();
            rows.sort_unstable();
        }
        Ok(Some(all))
    }

    /// Whether a server with these tables can start with this `default_time_zone`.
    pub fn has(&self, zone: &str) -> bool {
        let is_named =
            |row: &String| row.split_once(',').is_some_and(|(_, it)| it.eq_ignore_ascii_case(zone));
        zone == "SYSTEM" || zone.starts_with(['+', '-']) || self.0[2].iter().any(is_named)
    }

    /// Replaces the rows of the tables that the session has [locked](lock), and unlocks them.
    pub async fn replace(&self, session: &mut Session) -> Result<(), Error> {
        for ((table, columns), rows) in TABLES.iter().zip(&self.0) {
            session.execute(format!("DELETE FROM mysql.{table}")).await?;
            let width = columns.split(',').count();
            let values = |row: &String| {
                format!("({})", row.splitn(width, ',').map(quote).collect::<Vec<_>>().join(","))
            };
            for rows in rows.chunks(ROWS) {
                let rows = rows.iter().map(values).collect::<Vec<_>>().join(",");
                session
                    .execute(format!("INSERT INTO mysql.{table} ({columns}) VALUES {rows}"))
                    .await?;
            }
        }
        session.execute("COMMIT;UNLOCK TABLES;SET autocommit=1").await?;
        if session.flavor() == Flavor::Mariadb {
            // Until then, Aria's COUNT(*) has only the first INSERT into a table that was empty.
            let all = TABLES.map(|(table, _)| format!("mysql.{table}")).join(",");
            session.execute(format!("FLUSH NO_WRITE_TO_BINLOG TABLES {all}")).await?;
        }
        Ok(())
    }
}
