//! A SQL session with a server of either engine, for the code that the engines share.

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use tokio_postgres::config::TargetSessionAttrs;
use tokio_postgres::{Client, Config, SimpleQueryMessage};

use crate::cluster::{Cluster, Server};
use crate::postgres::{self, Login};

/// Where and as whom to log in.
#[derive(Debug, Clone)]
pub enum Address {
    Mysql(Box<OptsBuilder>),
    Postgres(Box<Config>),
}

/// An open connection.
pub enum Session {
    Mysql(Conn),
    Postgres(Box<Client>),
}

impl From<OptsBuilder> for Address {
    fn from(options: OptsBuilder) -> Address {
        Address::Mysql(Box::new(options))
    }
}

impl Address {
    /// One server of a playground.
    pub fn of(server: &Server) -> Address {
        match server.data_directory {
            None => Cluster::login(server).into(),
            Some(_) => Address::postgres(&Login::of(server)),
        }
    }

    pub fn postgres(server: &Login) -> Address {
        Address::Postgres(Box::new(postgres::config(std::slice::from_ref(server))))
    }

    /// Whichever of these PostgreSQL servers takes writes, as with libpq's `target_session_attrs=read-write`.
    pub fn primary_of(servers: &[Login]) -> Address {
        let mut config = postgres::config(servers);
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        Address::Postgres(Box::new(config))
    }

    pub async fn open(&self) -> Result<Session> {
        Ok(match self {
            Address::Mysql(options) => Session::Mysql(Conn::new((**options).clone()).await?),
            Address::Postgres(config) => Session::Postgres(Box::new(postgres::open(config).await?)),
        })
    }
}

impl Session {
    pub async fn open(server: &Server) -> Result<Session> {
        Address::of(server).open().await.with_context(|| format!("log in at {}", server.name))
    }

    /// Runs a statement, and discards its result.
    pub async fn run(&mut self, statement: &str) -> Result<()> {
        match self {
            Session::Mysql(conn) => conn.query_drop(statement).await?,
            Session::Postgres(client) => client.batch_execute(statement).await?,
        }
        Ok(())
    }

    /// The last column of the first row, as text.
    pub async fn text(&mut self, query: &str) -> Result<String> {
        let text = match self {
            Session::Mysql(conn) => {
                let row: Option<mysql_async::Row> = conn.query_first(query).await?;
                row.and_then(|row| row.get_opt(row.len().checked_sub(1)?)?.ok())
            }
            Session::Postgres(client) => {
                client.simple_query(query).await?.iter().find_map(|message| match message {
                    SimpleQueryMessage::Row(row) => {
                        row.get(row.len().checked_sub(1)?).map(str::to_owned)
                    }
                    _ => None,
                })
            }
        };
        text.with_context(|| format!("{query}: no value"))
    }

    /// The same, as a number.
    pub async fn number(&mut self, query: &str) -> Result<u64> {
        self.text(query).await?.parse().with_context(|| format!("{query}: no number"))
    }

    /// Rows of two `INT` columns that are not negative.
    pub async fn pairs(&mut self, query: &str) -> Result<Vec<(usize, usize)>> {
        match self {
            Session::Mysql(conn) => Ok(conn.query(query).await?),
            Session::Postgres(client) => {
                let pair = |row: &tokio_postgres::Row| {
                    let (first, second): (i32, i32) = (row.try_get(0)?, row.try_get(1)?);
                    Ok((first.try_into()?, second.try_into()?))
                };
                client.query(query, &[]).await?.iter().map(pair).collect()
            }
        }
    }

    pub async fn close(self) -> Result<()> {
        if let Session::Mysql(conn) = self {
            conn.disconnect().await?;
        }
        Ok(())
    }
}
