//! The kinds of database servers.

use plimsoll_node::cluster::LogFormat;
use plimsoll_node::explain::{Code, Coded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of a database server. MariaDB counts as `mysql`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Engine")]
pub enum DatabaseEngine {
    Mysql,
    Postgresql,
}

impl DatabaseEngine {
    /// The engine of the source, and of every member with a server, in a cluster with this format.
    pub(crate) fn of_source(format: LogFormat) -> DatabaseEngine {
        if format.is_postgres() { DatabaseEngine::Postgresql } else { DatabaseEngine::Mysql }
    }

    /// The value of the query parameter `engine`. The default is the source's.
    pub(crate) fn parse(name: Option<&str>, format: LogFormat) -> Result<DatabaseEngine, Coded> {
        match name {
            None => Ok(DatabaseEngine::of_source(format)),
            Some("postgresql") => Ok(DatabaseEngine::Postgresql),
            Some("mysql") if !format.is_postgres() => Ok(DatabaseEngine::Mysql),
            Some("mysql") => Err(Coded::new(
                Code::NOT_FOR_POSTGRES,
                "a PostgreSQL source has no MySQL or MariaDB replicas: leave out the parameter engine",
            )),
            Some(_) => Err(Coded::new(
                Code::HTTP_REQUEST,
                "unknown engine: pass engine=postgresql, or engine=mysql for MySQL and MariaDB",
            )),
        }
    }
}
