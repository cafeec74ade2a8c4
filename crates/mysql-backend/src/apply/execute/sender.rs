//! Executes the parts of a transaction: each statement in its own context, and rows in the applier's.

use std::path::Path;

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::server::{self, Flavor, Session, quote_name};
use plimsoll_node::config::ServerConfig;

use crate::apply::Error;
use crate::apply::plan::packet::{self, PacketLimit, Part};
use crate::apply::sql::context;
use crate::apply::statements::load_data::{self, Spool};
use crate::apply::statements::{DUPLICATE_KEY, Logged, Query, variables};

const UNKNOWN_DATABASE: u16 = 1049;
const OPTION_PREVENTS_STATEMENT: u16 = 1290;

/// The server that a transaction goes to.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub server: &'a ServerConfig,
    pub limit: PacketLimit,
    /// Where LOAD DATA files are buffered.
    pub spool_dir: &'a Path,
    /// Row events end with a CRC32.
    pub checksum: bool,
}

/// The context that the session is in.
struct Entered {
    /// Everything that was set, except the time and the context events.
    key: (Vec<u8>, String),
    /// Returns to the applier's own context.
    reset: Vec<u8>,
}

/// Sends parts inside an open transaction. [`Sender::finish`] must follow, also after an error.
pub struct Sender<'a> {
    session: &'a mut Session,
    target: Target<'a>,
    entered: Option<Entered>,
    file: Option<Spool>,
}

impl<'a> Sender<'a> {
    pub fn new(session: &'a mut Session, target: Target<'a>) -> Sender<'a> {
        Sender { session, target, entered: None, file: None }
    }

    /// Executes `parts` in order.
    pub async fn send(&mut self, mut parts: &[Part]) -> Result<(), Error> {
        while let Some(first) = parts.first() {
            let rows = parts.iter().take_while(|part| !matches!(part, Part::Logged(_))).count();
            match first {
                Part::Logged(Logged::Query(query)) => self.query(query).await?,
                Part::Logged(Logged::FileBlock { first, data }) => {
                    let mut file = match self.file.take().filter(|_| !first) {
                        Some(file) => file,
                        None => Spool::create(self.target.spool_dir).await?,
                    };
                    file.append(data).await?;
                    self.file = Some(file);
                }
                Part::Rows(_) | Part::Statement(_) => self.rows(&parts[..rows]).await?,
            }
            parts = &parts[rows.max(1)..];
        }
        Ok(())
    }

    /// Returns the session to the applier's own context, and passes on the outcome of sending.
    pub async fn finish(mut self, sent: Result<(), Error>) -> Result<(), Error> {
        let left = self.leave().await;
        sent.and(left)
    }

    async fn rows(&mut self, parts: &[Part]) -> Result<(), Error> {
        self.leave().await?;
        let Target { checksum, limit, .. } = self.target;
        for packet in packet::packets("", parts.iter(), "", checksum, limit) {
            if !packet.is_empty() {
                self.session.execute_unbounded(packet).await?;
            }
        }
        Ok(())
    }

    /// The text is always the end of its packet, so a trailing comment can swallow nothing.
    async fn query(&mut self, query: &Query) -> Result<(), Error> {
        let vars = StatusVars::decode(&query.status_vars)?;
        let (seconds, micros) = (query.seconds, vars.microseconds.unwrap_or(0));
        self.enter(query, vars).await?;
        let numbers = variables::numbers(&query.variables);
        let set = format!("SET timestamp={seconds}.{micros:06}{numbers}");
        if let Some(duplicates) = query.load {
            self.session.execute(set).await?;
            let file = self.file.take();
            let file = file.ok_or(Error::Malformed { what: "LOAD DATA without its file" })?;
            let load =
                load_data::execute(self.session, self.target.server, query, duplicates, file);
            let done = Box::pin(load).await?;
            return outcome(query, done, self.session.flavor());
        }
        let mut packet = [set.as_bytes(), b";", &query.text].concat();
        if self.target.limit.check(packet.len()).is_err() {
            self.target.limit.check(query.text.len())?;
            self.session.execute(set).await?;
            packet = query.text.to_vec();
        }
        let done = self.session.execute_unbounded(packet).await;
        outcome(query, done.map(drop), self.session.flavor())
    }

    /// Consecutive statements of one connection mostly share their context, which is then set once.
    async fn enter(&mut self, query: &Query, mut vars: StatusVars<'_>) -> Result<(), Error> {
        let flavor = self.session.flavor();
        vars.microseconds = None;
        let (logged, own) =
            (context::statement(&vars, 1, flavor), context::on_replica(&vars, flavor));
        let mut set = format!("SET pseudo_thread_id={};{logged},{own}", query.thread_id);
        if let Some(after) = context::after_use(&vars) {
            set = format!("{set};{after}");
        } else if query.database.is_empty() {
            // LOAD DATA reads its file in this character set, which the last USE has left behind.
            set += ";SET collation_database=@@GLOBAL.collation_server";
        }
        let key = (query.database.to_vec(), set);
        let assignments = variables::user_variables(&query.variables);
        if assignments.is_empty() && self.entered.as_ref().is_some_and(|it| it.key == key) {
            return Ok(());
        }
        self.leave().await?;
        let own =
            format!("{};SET pseudo_thread_id={}", context::reset(&vars, flavor), self.session.id());
        let reset = [own.into_bytes(), variables::release(&query.variables)].concat();
        let set = key.1.clone();
        self.entered = Some(Entered { key, reset });
        for assignment in assignments {
            self.target.limit.check(assignment.len())?;
            self.session.execute_unbounded(assignment).await?;
        }
        if !query.database.is_empty() {
            let both = [b"USE ", &quote_name(&query.database)[..], b";", set.as_bytes()].concat();
            match self.session.execute_unbounded(both).await {
                // A connection can outlive its default database.
                Err(error) if error.number() == Some(UNKNOWN_DATABASE) => {}
                done => return Ok(done.map(drop)?),
            }
        }
        self.session.execute(set).await?;
        Ok(())
    }

    async fn leave(&mut self) -> Result<(), Error> {
        if let Some(entered) = self.entered.take() {
            self.session.execute(entered.reset).await?;
        }
        Ok(())
    }
}

/// A statement must fail here exactly if it failed at the source, and with the same error.
fn outcome(query: &Query, done: Result<(), server::Error>, flavor: Flavor) -> Result<(), Error> {
    let expected = query.error_code;
    let error = match done {
        Ok(()) if expected == 0 => return Ok(()),
        Ok(()) => return Err(Error::ExpectedError { expected, found: "succeeded".to_owned() }),
        Err(error) => error,
    };
    match error.number() {
        Some(found) if found == expected => Ok(()),
        Some(found) if [found, expected].iter().all(|code| DUPLICATE_KEY.contains(code)) => Ok(()),
        // `definers` does not grant the privilege to a role.
        Some(OPTION_PREVENTS_STATEMENT) if error.to_string().contains("--read-only") => {
            let privilege = match flavor {
                Flavor::Mariadb => "READ_ONLY ADMIN",
                Flavor::Mysql => "CONNECTION_ADMIN",
            };
            let what = format!(
                "{:?} runs a trigger or function whose definer may not write on a read-only \
                 server (error 1290), probably a role. Grant the definer {privilege} on this replica \
                 after SET sql_log_bin=0, retry, and revoke it again",
                query.brief()
            );
            Err(Error::StatementEvent { what })
        }
        _ => Err(error.into()),
    }
}
