//! Tells a PostgreSQL replica what the log does not say about a statement.

use plimsoll_mysql::server::{quote, text};
use plimsoll_mysql_backend::seed::message::{Answer, Question};
use plimsoll_mysql_backend::snapshot::{Error, Later, Offsets};

use super::SnapshotParts;
use super::copy::in_log;
use super::position;
use super::position::reading_session;

pub(super) async fn answer(
    parts: &SnapshotParts,
    Question { tables, after, default_zone, known_zone }: Question,
) -> Result<Answer, Error> {
    let witness =
        || Error::Refused(format!("{} is a witness: it has no server", parts.config.name));
    let role = position::healthy_role(parts)?;
    let mut session =
        reading_session(&parts.config.server().ok_or_else(witness)?.connection).await?;
    let mut exist = Vec::new();
    for (database, name) in &tables {
        let (database, name) = (quote(database), quote(name));
        let sql = format!(
            "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA={database} AND TABLE_NAME={name}"
        );
        exist.push(session.value(sql).await?.is_some());
    }
    let zones = session.row("SELECT @@GLOBAL.time_zone, @@system_time_zone").await?;
    let system_time_zone = text(&zones, 1);
    let zone_name = Some(format!("{} {system_time_zone}", text(&zones, 0)));
    let default_zone = match default_zone && zone_name != known_zone {
        true => Some(Offsets::of_default_zone(&mut session).await?),
        false => None,
    };
    session.close().await;
    let mut changed = false;
    if let Some(after) = after {
        position::catch_up(parts, role).await?;
        let later = in_log(parts, move |log| Later::read(log, after, false)).await?;
        changed = tables.iter().any(|(database, name)| later.may_redefine(database, name));
    }
    Ok(Answer { exist, changed, system_time_zone, default_zone, zone_name })
}
