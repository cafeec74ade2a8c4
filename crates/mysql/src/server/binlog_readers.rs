//! The native replicas and CDC tools that read a server's binlog.

use std::collections::BTreeSet;

use plimsoll_node::address;
use plimsoll_node::config::ServerConfig;

use super::{Error, Flavor, Row, Session, text};

/// Columns: connection id, user, host without the port, and whether the user is this session's.
const DUMP_THREADS: &str = "SELECT ID, USER, REGEXP_REPLACE(HOST, ':[0-9]+$', ''), \
    USER = SUBSTRING_INDEX(USER(), '@', 1) \
    FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";

/// The host under which an agent registers as a replica: its server's own. Servers refuse a name over 255 bytes.
pub(crate) fn registered_host(agent: &ServerConfig) -> &str {
    if agent.host.len() < 255 { &agent.host } else { "localhost" }
}

/// Names each reader that is not an agent. `agent` is the agent's login at this server.
pub async fn list(session: &mut Session, agent: &ServerConfig) -> Result<BTreeSet<String>, Error> {
    Readers::default().list(session, agent).await
}

/// The last result, which holds while the dump threads are the same.
#[derive(Default)]
pub struct Readers {
    threads: Vec<Row>,
    names: BTreeSet<String>,
}

impl Readers {
    /// As [`list`].
    pub async fn list(
        &mut self,
        session: &mut Session,
        agent: &ServerConfig,
    ) -> Result<BTreeSet<String>, Error> {
        let threads = session.rows(DUMP_THREADS).await?;
        if threads != self.threads {
            let registered = match session.flavor() {
                _ if threads.is_empty() => Ok(Vec::new()),
                Flavor::Mysql => session.rows("SHOW REPLICAS").await,
                Flavor::Mariadb => session.rows("SHOW SLAVE HOSTS").await,
            };
            *self =
                Readers { names: names(&threads, &unless_refused(registered)?, agent), threads };
        }
        Ok(self.names.clone())
    }
}

/// A native replica registers its `server_id`, host and port. Most CDC tools register no port.
fn names(threads: &[Row], registered: &[Row], agent: &ServerConfig) -> BTreeSet<String> {
    let replica = |row: &Row| match [0, 1, 2].map(|column| text(row, column)) {
        [_, _, port] if port == "0" => None,
        [_, host, port] if host == registered_host(agent) && port == agent.port.to_string() => None,
        [id, host, port] if host.is_empty() => Some(format!("server_id {id} (port {port})")),
        [id, host, port] => {
            let address = address::join(&host, port.parse().unwrap_or(0));
            Some(format!("server_id {id} ({})", address.escape_debug()))
        }
    };
    let mut names: BTreeSet<String> = registered.iter().filter_map(replica).collect();
    let others: Vec<&Row> = threads.iter().filter(|row| text(row, 1) != agent.user).collect();
    // Nothing tells which thread belongs to which registration.
    if others.len() > names.len() {
        let account = |row: &&Row| format!("{}@{}", text(row, 1), text(row, 2));
        names.extend(others.iter().map(|row| account(row).escape_debug().to_string()));
    }
    names
}

/// Makes the readers of other accounts reconnect. A server checks a reader's position only when it connects.
pub async fn disconnect(session: &mut Session) -> Result<(), Error> {
    for row in session.rows(DUMP_THREADS).await? {
        if let (Ok(id), "0") = (text(&row, 0).parse::<u64>(), &*text(&row, 3)) {
            unless_refused(session.execute(format!("KILL CONNECTION {id}")).await)?;
        }
    }
    Ok(())
}

/// An account of a native replica or CDC tool, which may be disconnected just now. An administrator's is no sign of
/// one.
pub async fn account(session: &mut Session, agent: &ServerConfig) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT User FROM mysql.user WHERE CAST(Repl_slave_priv AS BINARY)='Y' \
         AND CAST(Shutdown_priv AS BINARY)='N' AND User<>{} LIMIT 1",
        super::quote(&agent.user)
    );
    session.value(sql).await
}

/// The account may lack the privilege, and a thread may have ended.
fn unless_refused<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.number().is_some() => Ok(T::default()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(lines: &[&str]) -> Vec<Row> {
        lines.iter().map(|line| line.split('|').map(|cell| Some(cell.into())).collect()).collect()
    }

    #[test]
    fn replicas_are_named_by_server_id_and_other_readers_by_account() {
        let registered = rows(&["4001||0", "4002|db1|3306", "900|dr|3306"]);
        let (host, user) = ("db1".to_owned(), "plimsoll".to_owned());
        let agent = ServerConfig { host, port: 3306, user, ..ServerConfig::default() };
        let threads = rows(&["1|plimsoll|localhost", "2|repl|dr", "3|cdc\x1b|kafka"]);
        let found = |count| Vec::from_iter(names(&threads[..count], &registered, &agent));
        assert_eq!(found(2), ["server_id 900 (dr:3306)"]);
        assert_eq!(found(3), ["cdc\\u{1b}@kafka", "repl@dr", "server_id 900 (dr:3306)"]);
        assert!(names(&threads[..1], &registered[..2], &agent).is_empty());
    }
}
