//! The ways to get a position. Each comes with the orders that the same server showed at that moment.

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::super::ORDERS;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Result, sql};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Gtids,
    /// In a file of the binlog ports.
    Port,
    /// In the own binlog of the server that was the source then.
    Source,
    Replica,
}

#[derive(Debug, Clone)]
pub struct Taken {
    pub kind: Kind,
    pub text: String,
    pub from: String,
    pub orders: Vec<u64>,
}

/// What a dump would record at `at`, in a session that has run `setup`: a file and position of this `kind`, and GTIDs.
pub async fn take(at: &Server, flavor: Flavor, kind: Kind, setup: &[&str]) -> Result<Vec<Taken>> {
    let mut session = sql::connect(at).await?;
    for statement in setup {
        session.query_drop(*statement).await?;
    }
    let (status, gtids) = match (flavor, kind) {
        (Flavor::Mariadb, Kind::Replica) => ("SHOW MASTER STATUS", None),
        (Flavor::Mariadb, _) => ("SHOW MASTER STATUS", Some("SELECT @@GLOBAL.gtid_binlog_pos")),
        (Flavor::Mysql, Kind::Replica) => ("SHOW BINARY LOG STATUS", None),
        (Flavor::Mysql, _) => ("SHOW BINARY LOG STATUS", Some("SELECT @@GLOBAL.gtid_executed")),
    };
    let row: Row = session.query_first(status).await?.context("no binlog")?;
    let column = |index: usize| row.get::<String, _>(index).context("no column");
    let mut texts = vec![(kind, format!("{}:{}", column(0)?, column(1)?))];
    if let Some(query) = gtids {
        let text: String = session.query_first(query).await?.context("no GTIDs")?;
        texts.push((Kind::Gtids, text.split_whitespace().collect()));
    }
    let orders: Vec<u64> = session.query(ORDERS).await?;
    session.disconnect().await?;
    let taken = |(kind, text)| Taken { kind, text, from: at.name.clone(), orders: orders.clone() };
    Ok(texts.into_iter().map(taken).collect())
}
