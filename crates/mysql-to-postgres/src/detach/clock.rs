//! What `CURRENT_TIMESTAMP` stores at the source, as PostgreSQL's SQL.

use plimsoll_mysql_backend::seed::message::Answer;
use plimsoll_mysql_backend::snapshot::Offsets;
use tokio_postgres::Client;

use crate::Error;
use crate::layout::Type;
use crate::layout::names::literal;
use crate::schema::Kind;

const HOUR: i64 = 3600;
/// The zone that has the offsets `$2` at the seconds `$1`. The source's own name `$3` is preferred.
const MATCHING: &str = "SELECT name FROM pg_timezone_names WHERE name !~ '^(posix|right)/' AND NOT EXISTS (\
    SELECT FROM unnest($1::bigint[],$2::int[]) u(t,east) \
    WHERE extract(epoch FROM to_timestamp(t) AT TIME ZONE name)<>t+east) \
    ORDER BY lower(name)<>lower($3), name !~ '/', name<>current_setting('log_timezone'), name LIMIT 1";

/// The source's default time zone, as `AT TIME ZONE` takes it. `None` if PostgreSQL has no such zone.
pub(super) async fn zone(client: &Client, answer: Answer) -> Result<Option<String>, Error> {
    let now = "SELECT extract(epoch FROM now())::bigint";
    let now: i64 = client.query_one(now, &[]).await?.try_get(0)?;
    let samples = answer.default_zone.map(|offsets| samples(&offsets, now)).unwrap_or_default();
    if let [(_, east)] = samples[..] {
        return Ok(Some(format!("interval '{east} seconds'")));
    }
    let (seconds, offsets): (Vec<i64>, Vec<i32>) = samples.into_iter().unzip();
    let name = answer.zone_name.unwrap_or_default();
    let name = name.split(' ').next().unwrap_or_default();
    let found = client.query_opt(MATCHING, &[&seconds, &offsets, &name]).await?;
    let found = found.filter(|_| !seconds.is_empty()).map(|row| row.try_get::<_, String>(0));
    Ok(found.transpose()?.map(|name| literal(&name)))
}

/// The offset now, and on both sides of each change in the next year.
fn samples(offsets: &Offsets, now: i64) -> Vec<(i64, i32)> {
    let hours = (0..=366 * 24).map(|hour| now + hour * HOUR);
    let all = Vec::from_iter(hours.map_while(|second| Some((second, offsets.at(second)?))));
    let changes = all.windows(2).filter(|pair| pair[0].1 != pair[1].1).flatten();
    all.first().into_iter().chain(changes).copied().collect()
}

/// The statement's time, cut to the column's digits. A DATETIME has it in `zone`, or else in the session's.
pub(super) fn now(kind: &Kind, stored: Type, zone: Option<&str>) -> Result<String, String> {
    let (Kind::Datetime(digits) | Kind::Timestamp(digits), Type::Timestamp | Type::Timestamptz) =
        (kind, stored)
    else {
        return Err(format!("CURRENT_TIMESTAMP, but it is stored as {stored}"));
    };
    let unit = 10_u32.pow(6_u32.saturating_sub((*digits).into()));
    let instant =
        format!("date_bin('{unit} microseconds', statement_timestamp(), timestamptz 'epoch')");
    let zone = if matches!(kind, Kind::Timestamp(_)) { Some("'UTC'") } else { zone };
    Ok(match (zone, stored) {
        (None, _) | (Some("'UTC'" | "interval '0 seconds'"), Type::Timestamptz) => instant,
        // The copy has taken the source's values for UTC.
        (Some(zone), Type::Timestamptz) => {
            format!("({instant} AT TIME ZONE {zone} AT TIME ZONE 'UTC')")
        }
        (Some(zone), _) => format!("({instant} AT TIME ZONE {zone})"),
    })
}
