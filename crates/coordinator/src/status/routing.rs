//! `/v1/replica`: the replicas that can serve a read after a timestamp. Pure.

use plimsoll_node::explain::Code;
use plimsoll_replication::report::{MemberRole, PostgresServer};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;
use wal::Timestamp;

use crate::database_engine::DatabaseEngine;
use crate::engine::Member;
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// A replica that can serve the read now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Replica")]
pub struct Route {
    /// Its member.
    pub name: String,
    /// Its server's host.
    pub host: String,
    /// Its server's port.
    pub port: u16,
    /// `postgresql`. Left out for MySQL and MariaDB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine: Option<DatabaseEngine>,
    /// The PostgreSQL database, which has a schema for each database of a MySQL or MariaDB source. Left out for a standby of a PostgreSQL source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

impl Route {
    /// `None` unless the member has a server of this engine.
    fn to(
        member: &Member,
        engine: DatabaseEngine,
        snapshot: &Snapshot,
        reports: &Reports,
    ) -> Option<Route> {
        let name = member.name.to_string();
        let named = Some(engine).filter(|engine| *engine == DatabaseEngine::Postgresql);
        if engine == DatabaseEngine::of_source(snapshot.state.log_format) {
            let server = snapshot.registered.get(&member.name)?.server.as_ref()?;
            let (host, port) = (server.host.clone(), server.port);
            return Some(Route { name, host, port, engine: named, database: None });
        }
        let PostgresServer { host, port, database, .. } = named.and(reports.postgres(member))?;
        Some(Route { name, host, port, engine: named, database: Some(database) })
    }
}

/// No replica can serve the read.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "NoReplica")]
pub struct NoRoute {
    /// The reason.
    pub error: String,
    /// The reason's error code.
    pub code: Code,
    /// The replica with the least lag, if there is one.
    pub nearest: Option<Nearest>,
}

/// The replica with the least lag.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "NearestReplica")]
pub struct Nearest {
    /// Its member.
    pub name: String,
    /// The timestamp of the last record that it applied.
    pub applied_timestamp: Option<u64>,
    /// Committed records that it has not applied.
    pub lag_records: u64,
    /// Its lag in seconds.
    pub lag_seconds: f64,
}

/// All replicas of `engine` whose server has applied everything up to `after`, in the configuration's order.
/// If there is none, [`NoRoute`] says why and names the nearest.
pub fn routes(
    snapshot: &Snapshot,
    reports: &Reports,
    engine: DatabaseEngine,
    after: Timestamp,
    now: Instant,
) -> Result<Vec<Route>, Box<NoRoute>> {
    let mut found = Vec::new();
    let mut nearest: Option<Nearest> = None;
    for member in &snapshot.state.members {
        let Some(entry) = reports.member(&member.name).filter(|entry| entry.live(now)) else {
            continue;
        };
        let route = Route::to(member, engine, snapshot, reports);
        let (Some(route), report) = (route, &entry.report) else {
            continue;
        };
        if report.role != MemberRole::Replica || !report.serving {
            continue;
        }
        let applied = report.applied.and_then(|mark| mark.timestamp);
        if applied >= Some(after) {
            found.push(route);
            continue;
        }
        let applied_timestamp = applied.map(Timestamp::bits);
        if nearest.as_ref().is_none_or(|known| known.applied_timestamp < applied_timestamp) {
            let lsn = report.applied.map(|mark| mark.lsn);
            let committed = reports.commit().map_or(0, |mark| mark.lsn.get());
            nearest = Some(Nearest {
                name: member.name.to_string(),
                applied_timestamp,
                lag_records: committed.saturating_sub(lsn.map_or(0, wal::Lsn::get)),
                lag_seconds: reports.lag(lsn, now).as_secs_f64(),
            });
        }
    }
    if !found.is_empty() {
        return Ok(found);
    }
    let replica = match engine {
        DatabaseEngine::Mysql => "replica",
        DatabaseEngine::Postgresql => "PostgreSQL replica",
    };
    let error = match &nearest {
        None => format!("no {replica} is up and serving reads"),
        Some(near) => format!(
            "no {replica} has applied this yet; the closest is {}, {} records and {:.1} s behind",
            near.name, near.lag_records, near.lag_seconds
        ),
    };
    Err(Box::new(NoRoute { error, code: Code::NO_REPLICA, nearest }))
}
