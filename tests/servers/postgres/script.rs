//! Cases as scripts: statements for the source, and the rows that PostgreSQL must then have.
//!
//! ```text
//! == name             starts a case, in a database of its own, for which $db stands
//! only mariadb        or mysql, "mysql 9" for that version and later ones, or "unlogged cascades" for all others
//! copies some         tables must be copied again; "copies any": they may be. Otherwise none may be.
//! UPDATE t SET ...    runs on the source, all of a case in one session
//! owner CREATE ...    runs in PostgreSQL, as the agent's role
//! ? SELECT ...        runs in PostgreSQL, as a reader, right after a token was honored
//! = 1|NULL            a row of that query
//! ```
//!
//! An indented line continues the one before it, and `#` starts a comment.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio_postgres::Client;

use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::postgres::{Replica, Role, rows};
use crate::support::{Context, Flavor, Playground, Result, bail, ensure, sql, wait};

enum Step {
    Source(String),
    Owner(String),
    Check(String, Vec<String>),
}

enum Copies {
    None,
    Some,
    Any,
}

pub struct Case {
    name: String,
    database: String,
    applies: bool,
    copies: Copies,
    steps: Vec<Step>,
}

/// The cases for this source. Their databases' names start with `prefix`.
pub async fn cases(text: &str, prefix: &str, source: &Server, flavor: Flavor) -> Result<Vec<Case>> {
    let (major, _) = sql::version(source).await?;
    let mut all: Vec<Case> = Vec::new();
    let text = text.replace("\n    ", " ");
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix("== ") {
            let (name, database) = (name.to_owned(), format!("{prefix}{}", all.len()));
            all.push(Case { name, database, applies: true, copies: Copies::None, steps: vec![] });
            continue;
        }
        let case = all.last_mut().with_context(|| format!("outside a case: {line}"))?;
        let line = line.replace("$db", &case.database);
        match line.split_once(' ').unwrap_or_default() {
            ("only", "mariadb") => case.applies = flavor == Flavor::Mariadb,
            ("only", "mysql") => case.applies = flavor == Flavor::Mysql,
            ("only", "mysql 9") => case.applies = flavor == Flavor::Mysql && major >= 9,
            ("only", "unlogged cascades") => case.applies = flavor == Flavor::Mariadb || major < 9,
            ("copies", "some") => case.copies = Copies::Some,
            ("copies", "any") => case.copies = Copies::Any,
            ("owner", statement) => case.steps.push(Step::Owner(statement.to_owned())),
            ("?", query) => case.steps.push(Step::Check(query.to_owned(), Vec::new())),
            ("=", row) => match case.steps.last_mut() {
                Some(Step::Check(_, expected)) => expected.push(row.to_owned()),
                _ => bail!("a row without a query: {line}"),
            },
            _ => case.steps.push(Step::Source(line.clone())),
        }
    }
    let checks = |case: &Case| case.steps.iter().any(|step| matches!(step, Step::Check(..)));
    ensure!(!all.is_empty() && all.iter().all(checks), "a case checks nothing");
    all.retain(|case| case.applies);
    Ok(all)
}

/// How many tables the agent has copied since it started. It counts them at the end of a copy, after it honors tokens again.
pub async fn tables_copied(pg: Replica<'_>) -> Result<u64> {
    let status = wait::until("the copy has ended", SOON, async || {
        let status = pg.status().await?;
        ensure!(
            status["phase"].as_str().is_some_and(|phase| phase != "copying tables"),
            "{status}"
        );
        Ok(status)
    })
    .await?;
    status["postgres"]["tables_copied"].as_u64().with_context(|| format!("no count in {status}"))
}

impl Case {
    async fn begin(&self, source: &Server) -> Result<Conn> {
        let mut conn = sql::connect(source).await?;
        conn.query_drop("SET NAMES utf8mb4, time_zone = '+00:00'").await?;
        conn.query_drop(format!("CREATE DATABASE {} CHARACTER SET utf8mb4", self.database)).await?;
        conn.query_drop(format!("USE {}", self.database)).await?;
        Ok(conn)
    }

    async fn session(&self, pg: Replica<'_>, role: Role) -> Result<Client> {
        let client = pg.connect(role).await?;
        let settings = format!("SET search_path = {}; SET timezone = 'UTC'", self.database);
        client.batch_execute(&settings).await?;
        Ok(client)
    }

    /// Runs only its statements for the source.
    pub async fn write(&self, source: &Server) -> Result<()> {
        let mut conn = self.begin(source).await?;
        for step in &self.steps {
            if let Step::Source(statement) = step {
                let done = conn.query_drop(statement.as_str()).await;
                done.with_context(|| format!("{}: {statement}", self.name))?;
            }
        }
        Ok(conn.disconnect().await?)
    }

    /// Runs only its queries.
    pub async fn read(&self, pg: Replica<'_>, failures: &mut Vec<String>) -> Result<()> {
        let reader = self.session(pg, Role::Reader).await?;
        for step in &self.steps {
            if let Step::Check(query, expected) = step {
                failures.extend(self.difference(&reader, query, expected).await);
            }
        }
        Ok(())
    }

    async fn difference(&self, reader: &Client, query: &str, wanted: &[String]) -> Option<String> {
        let found = match rows(reader, query).await {
            Ok(found) if found == wanted => return None,
            Ok(found) => format!("{query}\n     found {found:?}\n  expected {wanted:?}"),
            Err(error) => format!("{error:#}"),
        };
        Some(format!("{} ({}): {found}", self.name, self.database))
    }

    /// Waits for the replica after each statement, so that no change is merged with a later one.
    async fn follow(&self, play: &Playground, failures: &mut Vec<String>) -> Result<()> {
        let pg = play.pg1();
        let before = tables_copied(pg).await?;
        let mut conn = self.begin(&play.source()?).await?;
        let reader = self.session(pg, Role::Reader).await?;
        for step in &self.steps {
            match step {
                Step::Source(statement) => {
                    conn.query_drop(statement.as_str()).await.with_context(|| statement.clone())?;
                    pg.caught_up().await.with_context(|| format!("after {statement}"))?;
                }
                Step::Owner(statement) => {
                    rows(&self.session(pg, Role::Owner).await?, statement).await?;
                }
                Step::Check(query, expected) => {
                    failures.extend(self.difference(&reader, query, expected).await);
                }
            }
        }
        conn.disconnect().await?;
        match (&self.copies, tables_copied(pg).await? - before) {
            (Copies::None, copied @ 1..) => bail!("{copied} tables were copied again"),
            (Copies::Some, 0) => bail!("no table was copied again"),
            _ => Ok(()),
        }
    }
}

/// Runs the cases while the replica follows the log. Ends early only if the replica has stopped.
pub async fn follow(play: &Playground, cases: &[Case], failures: &mut Vec<String>) -> Result<()> {
    play.pg1().caught_up().await?;
    for case in cases {
        let Err(error) = Box::pin(case.follow(play, failures)).await else { continue };
        failures.push(format!("{} ({}): {error:#}", case.name, case.database));
        if play.pg1().caught_up().await.is_err() {
            bail!("the replica has stopped; later cases did not run:\n{}", failures.join("\n"));
        }
    }
    Ok(())
}

/// Notes the failure of a case that is not a script.
pub fn note(failures: &mut Vec<String>, name: &str, outcome: Result<()>) {
    failures.extend(outcome.err().map(|error| format!("{name}: {error:#}")));
}

/// Fails with all failures, or ends the cluster.
pub async fn finish(play: Playground, failures: &[String]) -> Result<()> {
    ensure!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    play.end().await
}
