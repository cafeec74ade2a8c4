//! Finds the values that a server's settings will have after a restart.
//!
//! MySQL reports each value's origin, and the persisted values. MariaDB reports the origin. For a value that was set
//! at run time, neither knows what the option file has. So the files that the server names are read, if it runs on
//! this machine.

use std::collections::BTreeMap;

use plimsoll_mysql::server::{Error, Flavor, Session, Variables, startup, text};
use plimsoll_node::config::ServerConfig;

use super::super::facts::AfterRestart;
use super::super::settings::{How, SETTINGS};
use super::files;

/// By name, for every setting that the server knows.
pub(super) async fn after_restart(
    session: &mut Session,
    server: &ServerConfig,
    variables: &Variables,
) -> Result<BTreeMap<String, AfterRestart>, Error> {
    let origins = origins(session).await?;
    let persisted = match session.flavor() {
        Flavor::Mysql => persisted(session).await?,
        Flavor::Mariadb => set_by_init_file(session, server).await?,
    };
    let files = files_of(&origins, server);
    let known =
        SETTINGS.iter().filter_map(|setting| Some((setting, variables.first(setting.names)?)));
    Ok(known
        .filter_map(|(setting, (name, running))| {
            let origin = origins.get(name)?;
            let after = match persisted.get(name) {
                Some(value) => AfterRestart::Value(value.clone()),
                None if !origin.at_run_time => {
                    // The files may have been edited since the start.
                    let comparable = !origin.on_command_line && matches!(setting.fix, How::Set);
                    let in_files = files.value(name, None).filter(|_| comparable);
                    AfterRestart::Value(in_files.unwrap_or_else(|| running.to_owned()))
                }
                None => files
                    .value(name, origin.default.as_deref().or(setting.mysql_default))
                    .map_or(AfterRestart::Unknown, AfterRestart::Value),
            };
            Some((name.to_owned(), after))
        })
        .collect())
}

/// Those of `names` that the server's option files set, with their values, as far as the files can be read.
pub(in super::super) async fn in_option_files(
    session: &mut Session,
    server: &ServerConfig,
    names: &[&str],
) -> Result<Variables, Error> {
    let files = files_of(&origins(session).await?, server);
    Ok(names.iter().filter_map(|name| Some((*name, files.value(name, None)?))).collect())
}

fn files_of(origins: &BTreeMap<String, Origin>, server: &ServerConfig) -> files::OptionFiles {
    // MySQL's persisted variables are read by SQL: their file is in the data folder, closed to other users.
    let paths = origins.values().filter_map(|origin| origin.file.clone());
    match server.socket().is_some() || is_here(&server.host) {
        true => files::read(paths.filter(|path| !path.ends_with("mysqld-auto.cnf"))),
        false => files::OptionFiles::unseen(),
    }
}

struct Origin {
    at_run_time: bool,
    on_command_line: bool,
    file: Option<String>,
    /// The built-in default.
    default: Option<String>,
}

/// By lower-case name. Empty for older servers, which do not report origins.
async fn origins(session: &mut Session) -> Result<BTreeMap<String, Origin>, Error> {
    let (sql, run_time) = match session.flavor() {
        Flavor::Mysql => (
            "SELECT VARIABLE_NAME, VARIABLE_SOURCE, VARIABLE_PATH, NULL \
             FROM performance_schema.variables_info",
            "DYNAMIC",
        ),
        Flavor::Mariadb => (
            "SELECT VARIABLE_NAME, GLOBAL_VALUE_ORIGIN, GLOBAL_VALUE_PATH, DEFAULT_VALUE \
             FROM information_schema.SYSTEM_VARIABLES",
            "SQL",
        ),
    };
    let rows = match session.rows(sql).await {
        Ok(rows) => rows,
        // The account lacks the privilege, or the server has no such table.
        Err(error) if error.number().is_some() => Vec::new(),
        Err(error) => return Err(error),
    };
    Ok(rows
        .iter()
        .map(|row| {
            let file = Some(text(row, 2)).filter(|path| !path.is_empty());
            let default = Some(text(row, 3)).filter(|value| !value.is_empty());
            let source = text(row, 1);
            let (at_run_time, on_command_line) =
                (source == run_time, source.starts_with("COMMAND"));
            let origin = Origin { at_run_time, on_command_line, file, default };
            (text(row, 0).to_ascii_lowercase(), origin)
        })
        .collect())
}

async fn persisted(session: &mut Session) -> Result<BTreeMap<String, String>, Error> {
    let sql = "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.persisted_variables";
    match session.rows(sql).await {
        Ok(rows) => {
            let pair = |row| (text(row, 0).to_ascii_lowercase(), text(row, 1));
            Ok(rows.iter().map(pair).collect())
        }
        Err(error) if error.number().is_some() => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// What Plimsoll's `init_file` sets at the next start.
async fn set_by_init_file(
    session: &mut Session,
    server: &ServerConfig,
) -> Result<BTreeMap<String, String>, Error> {
    let is_read = server.option_file.as_ref().is_some_and(|path| {
        std::fs::read_to_string(path)
            .is_ok_and(|text| startup::starts_read_only_on_request(path, &text))
    });
    let read_only = is_read && startup::is_read_only(session).await? == Some(true);
    Ok(read_only.then(|| ("read_only".to_owned(), "ON".to_owned())).into_iter().collect())
}

/// Another machine's file of the same name says nothing.
fn is_here(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}
