//! Runs the generator's steps at the source, and keeps a transcript.

use bytes::Bytes;
use futures_util::StreamExt;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::cluster::Cluster;
use super::generator::{Action, Expect, SESSIONS, Step};
use super::tally::Tally;
use crate::support::playground::Server;
use crate::support::{Context, Result, bail, sql};

/// Of the accounts that `grammar/sessions.txt` logs in with, except the playground's.
const PASSWORD: &str = "Correct-horse-9";
/// Syntax error, unknown table and unknown column: the statement failed before it did anything.
const NOT_EXECUTED: [u16; 3] = [1064, 1146, 1054];

#[derive(Default)]
pub struct Clients {
    sessions: [Option<Conn>; SESSIONS],
    file: Bytes,
    /// One entry for each step, with its error.
    pub transcript: Vec<String>,
}

impl Clients {
    /// Returns the outcomes of the statements that count, under `kind` and under their binlog format.
    pub async fn run(
        &mut self,
        cluster: &mut Cluster,
        kind: &str,
        steps: &[Step],
    ) -> Result<Tally> {
        let mut tally = Tally::default();
        self.transcript.push(format!("-- {kind}"));
        for Step { session, format, action } in steps {
            let line = match action {
                Action::Connect(user) => {
                    self.connect(cluster, *session, user).await?;
                    format!("-- connect as {user}")
                }
                Action::Everywhere(statement) => {
                    cluster.everywhere(statement).await?;
                    format!("{statement}; -- on every server")
                }
                Action::File(content) => {
                    std::fs::write(cluster.data_file(), content)?;
                    self.file = Bytes::copy_from_slice(content);
                    format!("-- rows.txt: {}", content.escape_ascii())
                }
                Action::Statement { text, bytes, expect } => {
                    let error =
                        self.execute(*session, bytes).await.with_context(|| text.clone())?;
                    let executed = |(code, _): &(u16, String)| !NOT_EXECUTED.contains(code);
                    match (expect, &error) {
                        (Expect::Required, Some((_, message))) => bail!("{text}: {message}"),
                        (Expect::Required | Expect::Anything, _) => {}
                        (Expect::Success, _) => tally.count(kind, format, error.is_none()),
                        (Expect::Failure, _) => {
                            tally.count(kind, format, error.as_ref().is_some_and(executed));
                        }
                    }
                    let error = error.map(|(code, message)| format!(" -- ERROR {code}: {message}"));
                    format!("{text};{}", error.unwrap_or_default())
                }
            };
            self.transcript.push(format!("/* {session} {format} */ {line}"));
        }
        Ok(tally)
    }

    /// Returns the server's error, if any.
    async fn execute(&mut self, session: usize, sql: &[u8]) -> Result<Option<(u16, String)>> {
        let conn = self.sessions[session].as_mut().context("the session is not connected")?;
        let file = self.file.clone();
        conn.set_infile_handler(async { Ok(futures_util::stream::iter([Ok(file)]).boxed()) });
        match conn.query_drop(sql).await {
            Ok(()) => Ok(None),
            Err(Error::Server(error)) => Ok(Some((error.code, error.message))),
            Err(error) => Err(error.into()),
        }
    }

    async fn connect(&mut self, cluster: &mut Cluster, session: usize, user: &str) -> Result<()> {
        self.disconnect(cluster, session).await?;
        let source = cluster.source.clone();
        let server = match user == source.user {
            true => source,
            false => Server { user: user.to_owned(), password: PASSWORD.to_owned(), ..source },
        };
        self.sessions[session] = Some(sql::connect(&server).await?);
        Ok(())
    }

    async fn disconnect(&mut self, cluster: &mut Cluster, session: usize) -> Result<()> {
        let Some(conn) = self.sessions[session].take() else { return Ok(()) };
        let id = conn.id();
        conn.disconnect().await?;
        cluster.session_has_ended(id).await
    }

    pub async fn disconnect_all(&mut self, cluster: &mut Cluster) -> Result<()> {
        for session in 0..SESSIONS {
            self.disconnect(cluster, session).await?;
        }
        Ok(())
    }
}
