//! SQL sessions at a server of the playground.

use std::time::Duration;

use anyhow::{Context, Result};
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, OptsBuilder};

use super::Flavor;
use super::playground::Server;

/// A login that takes longer is none.
const LOGIN_MAX: Duration = Duration::from_secs(10);

/// Logs in as the playground's user.
pub async fn connect(server: &Server) -> Result<Conn> {
    let options = options(&server.host, server.port, &server.user, &server.password);
    open(options).await.with_context(|| server.name.clone())
}

/// How to log in there.
pub fn options(host: &str, port: u16, user: &str, password: &str) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(port)
        .prefer_socket(false)
        .user(Some(user))
        .pass(Some(password))
        .max_allowed_packet(Some(64 << 20))
}

/// Logs in.
pub async fn open(options: OptsBuilder) -> Result<Conn> {
    let conn = tokio::time::timeout(LOGIN_MAX, Conn::new(options)).await;
    conn.context("log in: no answer")?.context("log in")
}

/// Runs statements one after another on a session of their own.
pub async fn run(server: &Server, statements: &[&str]) -> Result<()> {
    let mut conn = connect(server).await?;
    for statement in statements {
        let start: String = statement.chars().take(200).collect();
        conn.query_drop(*statement).await.with_context(|| format!("{}: {start}", server.name))?;
    }
    Ok(conn.disconnect().await?)
}

/// All rows of a query on a session of its own.
pub async fn rows<T: FromRow + Send + 'static>(server: &Server, query: &str) -> Result<Vec<T>> {
    let mut conn = connect(server).await?;
    let rows = conn.query(query).await.with_context(|| format!("{}: {query}", server.name))?;
    conn.disconnect().await?;
    Ok(rows)
}

/// The single number that a query gives.
pub async fn number(server: &Server, query: &str) -> Result<u64> {
    let rows: Vec<u64> = rows(server, query).await?;
    rows.first().copied().with_context(|| format!("{query}: no row"))
}

/// Lets COMMITs return without anybody's ACK, those that wait now too: for servers whose agent is dead.
pub async fn unprotect(server: &Server, flavor: Flavor) -> Result<()> {
    let off = match flavor {
        Flavor::Mariadb => "SET GLOBAL rpl_semi_sync_master_enabled = 0",
        Flavor::Mysql => "SET GLOBAL rpl_semi_sync_source_enabled = 0",
    };
    run(server, &[off]).await
}

/// Major and minor version.
pub async fn version(server: &Server) -> Result<(u32, u32)> {
    let text: String = rows(server, "SELECT VERSION()").await?.pop().context("no version")?;
    let mut numbers = text.split('.').map_while(|number| number.parse().ok());
    numbers.next().zip(numbers.next()).context(text.clone())
}

/// The binlog's end, `FILE:POS`.
pub async fn binlog_end(server: &Server, flavor: Flavor) -> Result<String> {
    let show = match flavor {
        Flavor::Mysql if version(server).await? >= (8, 2) => "SHOW BINARY LOG STATUS",
        _ => "SHOW MASTER STATUS",
    };
    let row: mysql_async::Row = rows(server, show).await?.pop().context("no binlog")?;
    let file: String = row.get(0).context("no file")?;
    let offset: u64 = row.get(1).context("no offset")?;
    Ok(format!("{file}:{offset}"))
}

/// Has a server follow `source` natively once it is started, from `FILE:POS` on.
pub fn follow(source: &Server, flavor: Flavor, from: &str) -> String {
    let (statement, word, more) = match flavor {
        Flavor::Mariadb => ("CHANGE MASTER TO", "MASTER", ""),
        Flavor::Mysql => ("CHANGE REPLICATION SOURCE TO", "SOURCE", ", GET_SOURCE_PUBLIC_KEY=1"),
    };
    let Server { host, port, user, password, .. } = source;
    let (file, offset) = from.split_once(':').unwrap_or((from, "4"));
    format!(
        "{statement} {word}_HOST='{host}', {word}_PORT={port}, {word}_USER='{user}', \
         {word}_PASSWORD='{password}', {word}_LOG_FILE='{file}', {word}_LOG_POS={offset}{more}"
    )
}

/// All transactions that the binlog names, as a GTID set without blanks.
pub async fn gtids(server: &Server, flavor: Flavor) -> Result<String> {
    let query = match flavor {
        Flavor::Mariadb => "SELECT @@global.gtid_binlog_pos",
        Flavor::Mysql => "SELECT @@global.gtid_executed",
    };
    let text: String = rows(server, query).await?.pop().context("no GTIDs")?;
    Ok(text.split_whitespace().collect())
}
