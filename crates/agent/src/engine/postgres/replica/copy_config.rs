//! Makes a copy of another server start on this host, and listen where the other members connect.

use std::path::{Path, PathBuf};

use plimsoll_node::cluster::reachable;
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_postgres::Error;
use plimsoll_postgres::checks::RECOVERY_TARGETS;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::directory::control::LIMITS;
use plimsoll_postgres::facts::Facts;
use plimsoll_postgres::session::{RELEASE_MARK, Session, text};

/// What this member had before the copy.
pub(super) struct Own<'a> {
    /// A `postgresql.conf` in its data directory, which is back there.
    pub has_config: bool,
    /// Data of this cluster, and so a `postgresql.auto.conf` that is back too.
    pub is_member: bool,
    /// `agent.listen`.
    pub listen: &'a str,
}

/// A setting that names a place in the donor's data directory, as Patroni's `hba_file` does.
pub(super) struct PathSetting {
    name: String,
    /// Relative to the data directory.
    inside: PathBuf,
    /// The configuration file that sets it.
    file: &'static str,
}

/// Sets what differs from the donor's configuration, or must not differ from it.
pub(super) async fn adapt(
    directory: &DataDirectory,
    own: &Own<'_>,
    (donor, facts, paths): (&ServerConfig, &Facts, &[PathSetting]),
) -> Result<(), Error> {
    let connection = &directory.config.connection;
    let mut settings = vec![(RELEASE_MARK, String::new())];
    if facts.get("data_checksums") == "off" {
        settings.push(("wal_log_hints", "on".to_owned()));
    }
    let is_elsewhere = directory.has_config_elsewhere();
    if is_elsewhere {
        // Only where needed: a value in postgresql.auto.conf hides later changes to the operator's own file.
        for (name, _) in LIMITS {
            let own = directory.configured(name).await.and_then(|value| value.parse().ok());
            if own < Some(facts.number(name)) {
                settings.push((name, facts.get(name).to_owned()));
            }
        }
    } else if !directory.path().join("postgresql.conf").exists() {
        Box::pin(fetch_files(directory, donor)).await?;
    }
    if !own.has_config
        && !is_elsewhere
        && Path::new(facts.get("data_directory")) != directory.path()
    {
        for PathSetting { name, inside, file } in paths {
            directory
                .set_in(file, &[(name, directory.path().join(inside).display().to_string())])?;
        }
    }
    // A restore leaves them behind. The copy would stop there, or promote itself.
    let targets = RECOVERY_TARGETS.map(|name| (name, ""));
    for (name, unset) in targets.into_iter().chain([("recovery_target_timeline", "latest")]) {
        if directory.configured(name).await.is_some_and(|value| value != unset) {
            settings.push((name, unset.to_owned()));
        }
    }
    if !(own.has_config || own.is_member && is_elsewhere) {
        let listen = match facts.get("listen_addresses") {
            "*" => "*".to_owned(),
            _ => listen_addresses(&connection.host, own.listen),
        };
        let address = [("port", connection.port.to_string()), ("listen_addresses", listen)];
        if !is_elsewhere {
            // There too, so that ALTER SYSTEM RESET ALL does not bring back the donor's.
            directory.set_in("postgresql.conf", &address)?;
        }
        settings.extend(address);
    } else if !own.is_member {
        // The donor's postgresql.auto.conf may list the donor's own address.
        let (listen, public) = (
            directory.configured("listen_addresses").await,
            reachable(&connection.host, own.listen),
        );
        let covers = |entry: &str| ["*", "0.0.0.0", "::", public].contains(&entry.trim());
        if listen.is_some_and(|listen| !listen.split(',').any(covers)) {
            settings.push(("listen_addresses", listen_addresses(&connection.host, own.listen)));
        }
    }
    directory.set_offline(&settings)
}

pub(super) async fn path_settings(
    donor: &Session,
    facts: &Facts,
) -> Result<Vec<PathSetting>, Error> {
    let sql = "SELECT name, setting, sourcefile FROM pg_file_settings WHERE name ~ '_(file|directory)$' ORDER BY seqno";
    let rows = donor.rows(sql).await?;
    let settings = rows.iter().filter_map(|row| {
        let inside =
            Path::new(text(row, 1)).strip_prefix(facts.get("data_directory")).ok()?.to_owned();
        let is_auto = text(row, 2).ends_with(".auto.conf");
        let file = if is_auto { "postgresql.auto.conf" } else { "postgresql.conf" };
        Some(PathSetting { name: text(row, 0).to_owned(), inside, file })
    });
    Ok(settings.collect())
}

fn listen_addresses(host: &str, agent: &str) -> String {
    match reachable(host, agent) {
        _ if agent.starts_with("0.0.0.0:") || agent.starts_with("[::]:") => "*".to_owned(),
        public if public != host => format!("{host},{public}"),
        "localhost" | "127.0.0.1" => host.to_owned(),
        _ => format!("localhost,{host}"),
    }
}

/// The donor keeps its configuration outside its data directory, as on Debian, so the copy has none.
async fn fetch_files(directory: &DataDirectory, donor: &ServerConfig) -> Result<(), Error> {
    let session = Session::connect_to(donor, &directory.config.database).await?;
    for (name, setting) in [("pg_hba.conf", "hba_file"), ("pg_ident.conf", "ident_file")] {
        let sql = format!("SELECT pg_read_file(current_setting('{setting}'), 0, 4194304, true)");
        directory.write(name, session.value(&sql).await?.as_bytes())?;
    }
    // Its certificate is likely missing here, which keeps a server from starting.
    let can_do_without = matches!(donor.tls, TlsMode::Auto | TlsMode::Disabled);
    let tls = if can_do_without { "AND name NOT LIKE 'ssl%'" } else { "" };
    let sql = format!(
        r"SELECT format('%s = ''%s''', name, replace(replace(setting, '\', '\\'), '''', '''''')) FROM pg_file_settings
          WHERE sourcefile NOT LIKE '%postgresql.auto.conf' {tls}
          AND name NOT IN ('data_directory','hba_file','ident_file','external_pid_file') ORDER BY seqno"
    );
    let lines = session.column(&sql).await?.join("\n");
    let content = format!("# The settings of the server that this one was copied from.\n{lines}\n");
    directory.write("postgresql.conf", content.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_listens_for_its_agent_and_for_the_others() {
        for (host, agent, expected) in [
            ("127.0.0.1", "127.0.0.1:7001", "127.0.0.1"),
            ("127.0.0.1", "10.0.0.2:7001", "127.0.0.1,10.0.0.2"),
            ("db2", "10.0.0.2:7001", "localhost,db2"),
        ] {
            assert_eq!(listen_addresses(host, agent), expected);
        }
    }
}
