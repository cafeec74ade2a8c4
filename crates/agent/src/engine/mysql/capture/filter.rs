//! The capture filter of `tail --source` and `mirror`, with its dependencies in a file.

use std::path::PathBuf;

use plimsoll_mysql::capture_filter::{
    DEPENDENCIES_FILE, Dependencies, Filter, Scope, UNCHECKED_FILE,
};
use plimsoll_mysql::changes::Dialect;
use plimsoll_mysql::server::{self, Session, text};
use plimsoll_mysql::sql::quoted;
use plimsoll_mysql::tail::Tailed;
use plimsoll_mysql_backend::snapshot::hides_objects;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Code;
use wal::{Disk, EpochStart};

const SYSTEM: &str = "('mysql','sys','information_schema','performance_schema')";
/// A lock wait timeout, a deadlock, and an interrupted statement.
const PASSING: [u16; 3] = [1205, 1213, 1317];

pub(crate) struct StoredFilter {
    filter: Filter,
    data_dir: PathBuf,
}

impl StoredFilter {
    /// For the epoch that begins with `start`. `None` in a cluster, whose log has everything.
    pub async fn open(
        config: &AgentConfig,
        session: &mut Session,
        start: &EpochStart,
        continues_log: bool,
    ) -> Result<Option<StoredFilter>, Error> {
        let Some((spool, server)) = config.spool.as_ref().zip(config.server()) else {
            return Ok(None);
        };
        let dialect = Dialect::of(&start.format_description).map_err(|error| {
            Error::fatal(Code::DEFECT, "cannot read the format description").because(error)
        })?;
        let folding = session.value("SELECT @@lower_case_table_names").await?;
        let scope = Scope {
            database: server.connection.database.clone(),
            folds_case: folding.as_deref() != Some("0"),
            keeps_passwords: spool.keeps_passwords,
        };
        let path = config.data_dir.join(DEPENDENCIES_FILE);
        let stored: Option<Dependencies> =
            Disk::system().read(&path)?.and_then(|json| serde_json::from_slice(&json).ok());
        let (is_stored, mut dependencies) = (stored.is_some(), stored.unwrap_or_default());
        let mut known_from = None;
        let is_complete = scope.database.is_some() && sees_everything(session).await?;
        let sees_more = is_complete && !dependencies.is_complete;
        // Without a CRC, the log may lack DDL: it has a gap, or follows another server now.
        if scope.database.is_some() && (!is_stored || start.end_crc.is_none() || sees_more) {
            if !is_stored && continues_log {
                known_from = Some(server::binlog_end(session).await?);
            }
            read(session, &mut dependencies).await?;
            dependencies.is_complete = is_complete;
            Disk::system().replace(&path, &json(&dependencies))?;
        }
        if sees_more {
            Disk::system().replace(&config.data_dir.join(UNCHECKED_FILE), b"[]")?;
        }
        let mut filter = Filter::new(scope, dialect, dependencies);
        if let Some(position) = known_from.filter(|position| *position > start.position) {
            filter.keep_rows_before(position);
        }
        Ok(Some(StoredFilter { filter, data_dir: config.data_dir.clone() }))
    }

    pub fn apply(&mut self, tailed: Tailed) -> Option<Tailed> {
        let kept = self.filter.apply(tailed);
        if let Some(dependencies) = self.filter.new_dependencies()
            && let Err(error) =
                Disk::system().replace(&self.data_dir.join(DEPENDENCIES_FILE), &json(dependencies))
        {
            // Without the file, the next epoch asks the server again.
            let is_removed = super::remove(&self.data_dir, DEPENDENCIES_FILE).is_ok();
            tracing::info!(error = causes(&error), is_removed, "cannot store the foreign keys");
        }
        if let Some(tables) = self.filter.new_unchecked()
            && let Err(error) =
                Disk::system().replace(&self.data_dir.join(UNCHECKED_FILE), &json(tables))
        {
            tracing::info!(error = causes(&error), "cannot store the tables with unchecked writes");
        }
        kept
    }
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data")
}

/// Whether [`read`] finds every foreign key, trigger, view and routine.
async fn sees_everything(session: &mut Session) -> Result<bool, server::Error> {
    for privilege in ["TRIGGER", "SHOW VIEW", "SELECT"] {
        if hides_objects(session, privilege).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds those that the account can see.
async fn read(session: &mut Session, dependencies: &mut Dependencies) -> Result<(), server::Error> {
    // MariaDB's information_schema hides foreign keys from an account with only SELECT.
    let tables = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME FROM information_schema.TABLES WHERE ENGINE='InnoDB' \
         AND TABLE_SCHEMA NOT IN {SYSTEM}"
    );
    for row in session.catalog_rows(tables).await? {
        let (database, name) = (text(&row, 0), text(&row, 1));
        match session
            .row(format!("SHOW CREATE TABLE {}.{}", quoted(&database), quoted(&name)))
            .await
        {
            Ok(shown) => dependencies.add_table(&database, &text(&shown, 1)),
            // The table is gone, damaged, or not the account's.
            Err(error) if error.number().is_some_and(|number| !PASSING.contains(&number)) => {}
            Err(error) => return Err(error),
        }
    }
    for (view, database, columns) in [
        ("TRIGGERS", "EVENT_OBJECT_SCHEMA", "EVENT_OBJECT_TABLE,ACTION_STATEMENT"),
        ("ROUTINES", "ROUTINE_SCHEMA", "ROUTINE_NAME,ROUTINE_DEFINITION"),
        ("VIEWS", "TABLE_SCHEMA", "TABLE_NAME,VIEW_DEFINITION"),
    ] {
        let sql = format!(
            "SELECT {database},{columns} FROM information_schema.{view} WHERE {database} NOT IN {SYSTEM}"
        );
        for row in session.catalog_rows(sql).await? {
            dependencies.add_program(&text(&row, 0), &text(&row, 1), &text(&row, 2));
        }
    }
    Ok(())
}
