//! A server's default time zone as a table of offsets, found by asking the server itself.
//!
//! That works alike for `SYSTEM`, named and fixed zones, and needs no time zone database that could differ from the server's.

use plimsoll_mysql::server::{Session, text};
use serde::{Deserialize, Serialize};

use super::Error;

/// The last second that TIMESTAMP holds on every server.
const LAST: i64 = i32::MAX as i64;
/// Ten thousand samples cover the range. No zone has kept an offset for less than these 2.5 days.
const STEP: i64 = LAST / 9999 + 1;

/// Each second since 1970 at which the offset changes, with the new one in seconds east of UTC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets(Vec<(i64, i32)>);

fn offset_at(second: &str) -> String {
    format!("TIMESTAMPDIFF(SECOND,TIMESTAMP'1970-01-01 00:00:00',FROM_UNIXTIME({second}))-{second}")
}

impl Offsets {
    /// Seconds east of UTC. `None` before 1970, and after January 2038 unless the zone never changes.
    pub fn at(&self, second: i64) -> Option<i32> {
        let known = self.0.partition_point(|(from, _)| *from <= second).checked_sub(1)?;
        (second <= LAST || self.0.len() == 1).then(|| self.0[known].1)
    }

    /// Changes the session's time zone.
    pub async fn of_default_zone(session: &mut Session) -> Result<Offsets, Error> {
        let unexpected = || Error::Failed("the server did not tell its time zone".to_owned());
        session.execute("SET time_zone=@@GLOBAL.time_zone").await?;
        let digits: Vec<String> = (0..10).map(|digit| format!("SELECT {digit} n")).collect();
        let sql = format!(
            "SELECT t,{1} FROM (SELECT LEAST((a.n*1000+b.n*100+c.n*10+d.n)*{STEP},{LAST}) t \
             FROM ({0}) a,({0}) b,({0}) c,({0}) d) samples ORDER BY t",
            digits.join(" UNION ALL "),
            // On MariaDB 11.8, FROM_UNIXTIME(0) is NULL.
            offset_at("GREATEST(t,1)")
        );
        let rows = session.rows(sql).await?;
        let samples =
            rows.iter().map(|row| text(row, 0).parse().ok().zip(text(row, 1).parse().ok()));
        let samples: Vec<(i64, i32)> = samples.collect::<Option<_>>().ok_or_else(unexpected)?;
        // The last second known to have the old offset, and the first one known to have the new.
        let changes = samples.windows(2).filter(|pair| pair[0].1 != pair[1].1);
        let mut changes: Vec<(i64, (i64, i32))> =
            changes.map(|pair| (pair[0].0, pair[1])).collect();
        while changes.iter().any(|(old, (new, _))| new - old > 1) {
            let middles = changes.iter().map(|(old, (new, _))| old.midpoint(*new));
            let list: Vec<String> = middles.map(|second| offset_at(&second.to_string())).collect();
            let row = session.row(format!("SELECT {}", list.join(","))).await?;
            for (at, (old, (new, offset))) in changes.iter_mut().enumerate() {
                let middle = old.midpoint(*new);
                *(if text(&row, at).parse() == Ok(*offset) { new } else { old }) = middle;
            }
        }
        let first = samples.first().copied().ok_or_else(unexpected)?;
        Ok(Offsets([first].into_iter().chain(changes.into_iter().map(|(_, new)| new)).collect()))
    }
}
