//! Whether a server starts read-only, stored in the server itself, so that its agent can change it without root.
//!
//! A replica and a protected source must start read-only, or they would take writes that the quorum never sees. A
//! source in observe mode must start as its owner has configured it, or it would depend on its agent. MySQL persists
//! the settings. MariaDB cannot, so set-up gives it an `init_file` that reads `plimsoll.startup`.

use std::path::{Path, PathBuf};

use super::release::MISSING;
use super::{Error, Flavor, Session};

const STORED: &str = "SELECT read_only FROM plimsoll.startup WHERE server_id=@@GLOBAL.server_id";
const PERSISTED_OFF: &str = "SELECT 1 FROM performance_schema.persisted_variables \
                             WHERE VARIABLE_NAME='event_scheduler' AND VARIABLE_VALUE='OFF'";
const OWNER_STOPPED: &str =
    "SELECT 1 FROM plimsoll.startup WHERE server_id=@@GLOBAL.server_id AND owner_stopped_scheduler";
/// The option lines that make a server start read-only whatever is stored.
pub const READ_ONLY_OPTIONS: [&str; 2] = ["read_only=ON", "event_scheduler=OFF"];

/// How a server starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Startup {
    /// With its event scheduler off.
    ReadOnly,
    /// As its option files say.
    AsConfigured {
        /// Its owner had stopped the event scheduler, perhaps with the persisted setting that we have replaced.
        scheduler_was_off: bool,
    },
}

/// Whether read-only is stored. `None` if nothing is. A row that came with another server's backup does not count.
pub async fn is_read_only(session: &mut Session) -> Result<Option<bool>, Error> {
    match session.value(STORED).await {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => Ok(None),
        found => Ok(found?.map(|value| value == "1")),
    }
}

/// Stores it durably, outside the binlog. The running server does not change.
pub async fn store(session: &mut Session, startup: Startup) -> Result<(), Error> {
    let (stored, read_only) = (is_read_only(session).await?, startup == Startup::ReadOnly);
    let persists = session.flavor() == Flavor::Mysql;
    // The row says 1 for as long as MySQL may have our settings.
    if let Startup::AsConfigured { scheduler_was_off } = startup
        && persists
        && stored == Some(true)
    {
        session.execute("RESET PERSIST IF EXISTS read_only").await?;
        if !scheduler_was_off || session.value(OWNER_STOPPED).await?.is_none() {
            session.execute("RESET PERSIST IF EXISTS event_scheduler").await?;
        }
    }
    if stored != Some(read_only) {
        super::create_schema(session).await?;
        let stopped = persists && session.value(PERSISTED_OFF).await?.is_some();
        let row = format!(
            "REPLACE INTO plimsoll.startup VALUES (@@GLOBAL.server_id, {read_only}, {stopped})"
        );
        session.execute(format!("{row}; FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS")).await?;
    }
    if read_only && persists {
        session.execute("SET PERSIST_ONLY read_only=ON, event_scheduler=OFF").await?;
    }
    Ok(())
}

/// The `init_file` that belongs to the option file of `init` or `join`.
pub fn init_file(option_file: &Path) -> PathBuf {
    option_file.with_extension("plimsoll.sql")
}

/// The option that names it.
pub fn init_file_option(option_file: &Path) -> String {
    format!("init_file=\"{}\"", init_file(option_file).display())
}

/// Its content. `read_only` applies while nothing is stored, as after a restore. MariaDB runs it before it accepts
/// clients.
pub fn init_file_text(read_only: bool) -> String {
    format!(
        "/* Written by plimsoll init or join. The agent stores whether this server starts read-only. */\n\
         SET SESSION sql_mode='', @read_only={read_only};\n\
         BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
         SET @read_only=IFNULL(({STORED}), @read_only); \
         IF @read_only THEN SET GLOBAL read_only=1; SET GLOBAL event_scheduler=OFF; END IF; END;\n"
    )
}

/// Whether a MariaDB with this option file, whose content is `text`, starts read-only when that is stored.
pub fn starts_read_only_on_request(option_file: &Path, text: &str) -> bool {
    let option = init_file_option(option_file);
    text.lines().map(str::trim).any(|line| line == option || line == READ_ONLY_OPTIONS[0])
}
