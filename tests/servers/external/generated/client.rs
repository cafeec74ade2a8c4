//! The session that runs the generated statements. The server refuses some of them.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::{DATABASE, Server};
use crate::support::{Context, Result};

#[derive(Debug, Default, Clone, Copy)]
pub struct Tally {
    pub accepted: usize,
    pub refused: usize,
}

pub struct Client {
    pub conn: Conn,
    pub version: (u32, u32),
    pub ddl: Tally,
    pub writes: Tally,
}

impl Client {
    /// Creates the database.
    pub async fn new(server: &Server) -> Result<Client> {
        let mut conn = server.root().await?;
        let version: String = conn.query_first("SELECT VERSION()").await?.context("no row")?;
        let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        let version = numbers.next().zip(numbers.next()).context("no version")?;
        // Without strict mode, the server converts or clips what does not fit.
        conn.query_drop("SET sql_mode = '', time_zone = '-03:30', lock_wait_timeout = 20").await?;
        conn.query_drop(format!("CREATE DATABASE {DATABASE} CHARACTER SET utf8mb4")).await?;
        conn.query_drop(format!("USE {DATABASE}")).await?;
        let (ddl, writes) = Default::default();
        Ok(Client { conn, version, ddl, writes })
    }

    /// Runs and prints DDL. Returns whether the server has accepted it.
    pub async fn ddl(&mut self, statement: &str) -> Result<bool> {
        let refusal = attempt(&mut self.conn, &mut self.ddl, statement).await?;
        println!("{statement}; -- {}", refusal.as_deref().unwrap_or("done"));
        Ok(refusal.is_none())
    }

    pub async fn write(&mut self, statement: &str) -> Result<()> {
        attempt(&mut self.conn, &mut self.writes, statement).await.map(drop)
    }
}

/// Returns the server's error.
async fn attempt(conn: &mut Conn, tally: &mut Tally, statement: &str) -> Result<Option<String>> {
    match conn.query_drop(statement).await {
        Ok(()) => {
            tally.accepted += 1;
            Ok(None)
        }
        Err(Error::Server(error)) => {
            tally.refused += 1;
            Ok(Some(error.message))
        }
        Err(error) => Err(error).with_context(|| statement.to_owned()),
    }
}
