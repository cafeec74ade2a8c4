//! The agent's accounts on its server, and how it logs in.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Context;
use plimsoll_mysql_backend::seed::is_installation_account;
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};
use rand::distr::{Alphanumeric, SampleString};

use super::login::{Admin, TIMEOUT};
use crate::server::{Flavor, Session, Variables, quote, text};
use crate::setup::host::address::{Address, server_listens};
use crate::setup::server_refused;

/// The account's name in a new cluster.
pub(crate) const USER: &str = "plimsoll";

pub(crate) const NEEDS_PRIVILEGES: &str =
    "the URL's account needs all privileges, with GRANT OPTION";

/// No such database; no such table.
const MISSING: [u16; 2] = [1049, 1146];

/// 32 characters, the most that native replication accepts. The end satisfies password validation plugins.
pub(crate) fn new_password() -> String {
    format!("{}aA1-", Alphanumeric.sample_string(&mut rand::rng(), 28))
}

/// Refuses a server that an agent has used.
pub(crate) async fn check_no_member(session: &mut Session) -> anyhow::Result<()> {
    let row = match session.row("SELECT role, member FROM plimsoll.checkpoint").await {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => Vec::new(),
        row => row.context(server_refused(NEEDS_PRIVILEGES))?,
    };
    if row.is_empty() {
        return Ok(());
    }
    Err(server_refused(format!(
        "this server is already the {} {:?} of a Plimsoll cluster, or a copy of it; name another \
         server",
        text(&row, 0),
        text(&row, 1)
    ))
    .into())
}

/// Refuses a server that was set up for another member, whose agent has not run yet.
pub(crate) async fn check_no_account(session: &mut Session, user: &str) -> anyhow::Result<()> {
    let sql = format!("SELECT 1 FROM mysql.user WHERE User = {}", quote(user));
    if session.row(sql).await?.is_empty() {
        return Ok(());
    }
    Err(server_refused(format!(
        "this server already has an account {user:?}, so it was set up for another member; name \
         another server, or drop that account if it is not in use"
    ))
    .into())
}

/// The accounts and roles that neither the server's installation nor Plimsoll has made.
pub(crate) async fn others(session: &mut Session, agent: &str) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for row in session.rows("SELECT User, Host, @@hostname FROM mysql.user ORDER BY 1, 2").await? {
        let (user, host) = (text(&row, 0), text(&row, 1));
        if ![agent, "", "PUBLIC"].contains(&user.as_str())
            && !is_installation_account(&user, &host, &text(&row, 2))
        {
            names.push(format!("{}@{}", literal(&user), literal(&host)));
        }
    }
    Ok(names)
}

/// How the agent logs in: as the administrator did over TCP, or else at 127.0.0.1 if it can.
pub(crate) fn agent_connection(
    admin: &ServerConfig,
    (flavor, variables): (Flavor, &Variables),
    address: &Address,
    server_tls: bool,
) -> ServerConfig {
    let port = |name| variables.get(name)?.parse().ok().filter(|port: &u16| *port != 0);
    let refuses_plain = variables.is_on("require_secure_transport");
    let loopback =
        server_listens(variables, IpAddr::from([127, 0, 0, 1])) && !server_tls && !refuses_plain;
    let mut config = ServerConfig {
        password: Secret::new(""),
        tls: if refuses_plain && admin.socket().is_none() {
            TlsMode::Preferred
        } else {
            TlsMode::Auto
        },
        client_certificate: None,
        socket: None,
        ..admin.clone()
    };
    if let Some(socket) = admin.socket() {
        config.port = port("port").unwrap_or(admin.port);
        if !loopback {
            config.host.clone_from(&address.host);
            config.set_socket(socket.to_owned());
            return config;
        }
    }
    config.fallback_port = match flavor {
        Flavor::Mariadb => port("extra_port"),
        Flavor::Mysql if variables.get("admin_address") == Some(&*config.host) => {
            port("admin_port")
        }
        Flavor::Mysql => None,
    };
    config
}

/// Creates the accounts outside the binlog, and tests the login. An existing account keeps its password.
pub(crate) async fn create(
    admin: &mut Admin,
    agent: &ServerConfig,
    (user, password): (&str, &str),
) -> anyhow::Result<()> {
    let session = &mut admin.session;
    let seen_as = session.value("SELECT SUBSTRING_INDEX(USER(), '@', -1)").await?;
    let local =
        BTreeSet::from(["localhost", "127.0.0.1", seen_as.as_deref().unwrap_or("localhost")]);
    session.without_binlog().await?;
    for host in local.iter().chain(&["%"]) {
        let account = format!("{}@{}", literal(user), literal(host));
        let mut sql =
            format!("CREATE USER IF NOT EXISTS {account} IDENTIFIED BY {}", literal(password));
        if local.contains(host) {
            sql += &format!("; GRANT ALL PRIVILEGES ON *.* TO {account} WITH GRANT OPTION");
        }
        session.execute(sql).await.map_err(|error| {
            // An error may quote the statement.
            let reason = crate::cluster::causes(&error).replace(password, "...");
            server_refused(format!(
                "cannot create the account {account}: {reason}; {NEEDS_PRIVILEGES}"
            ))
        })?;
    }
    let login =
        ServerConfig { user: user.into(), password: Secret::new(password), ..agent.clone() };
    let session = Session::open(&login, TIMEOUT).await;
    session.context(server_refused("the agent's new account cannot log in"))?.close().await;
    Ok(())
}

/// `user` at each of its hosts.
async fn all_named(session: &mut Session, user: &str) -> anyhow::Result<Vec<String>> {
    let rows =
        session.rows(format!("SELECT Host FROM mysql.user WHERE User = {}", quote(user))).await?;
    Ok(rows.iter().map(|row| format!("{}@{}", literal(user), literal(&text(row, 0)))).collect())
}

/// Changes the password of all of the agents' accounts on this server, outside the binlog.
pub(crate) async fn set_agent_password(
    session: &mut Session,
    user: &str,
    password: &str,
) -> anyhow::Result<()> {
    session.without_binlog().await?;
    for account in all_named(session, user).await? {
        // MariaDB's ALTER USER would also change the authentication plugin.
        let sql = match session.flavor() {
            Flavor::Mariadb => {
                format!("SET PASSWORD FOR {account} = PASSWORD({})", literal(password))
            }
            Flavor::Mysql => format!("ALTER USER {account} IDENTIFIED BY {}", literal(password)),
        };
        session.execute(sql).await.map_err(|error| {
            let reason = crate::cluster::causes(&error).replace(password, "...");
            anyhow::anyhow!("cannot change the password of {account}: {reason}")
        })?;
    }
    Ok(())
}

/// In one statement, because the session's own account is among them.
pub(crate) async fn drop_all(session: &mut Session, user: &str) -> anyhow::Result<()> {
    let accounts = all_named(session, user).await?.join(", ");
    session.execute(format!("DROP USER {accounts}")).await?;
    Ok(())
}

/// Account statements take only plain string literals. A [`Session`] always has backslash escapes.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}
