//! Classifies SQL, and decides where it may run. Pure.
//!
//! Input: any bytes that a client sent, and the [`Facts`] of its session. Output: a [`Verdict`]. It says whether any
//! fresh server may run the SQL, or only the source, or the router itself; what state the SQL leaves in its
//! connection; and which read options its hint has.
//!
//! Invariants: no input panics, and nothing is copied except what a verdict carries. **When in doubt, use the
//! source**: a statement is a read only if the lists of statements ([`judge`]) and functions ([`words`]) say so, never
//! because it lacks a known write. White space and comments never turn another statement into a read. An invalid hint
//! is an error.
//!
//! A verdict does not resolve names. Before a read goes to a replica, `views` looks its names up among that server's
//! views. A read that writes after all is refused there (error 1290) without changing anything, and the caller repeats
//! it at the source ([`cannot_write`] says which reads are beyond doubt).

pub(crate) mod changes;
mod facts;
mod impact;
mod judge;
pub mod read_only;
pub(crate) mod replication;
mod set;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;
mod user_variables;
mod version_comments;
pub(crate) mod views;
mod words;

use std::fmt;

pub use facts::{Charset, Facts, SqlMode, Transaction, is_local};
pub(crate) use impact::{Impact, is_process_list};
pub(crate) use judge::{calls_nothing, cannot_write, is_refused_whole, stays_in_transaction};
pub(crate) use set::plain_name;
pub(crate) use tokens::hex_literal;
pub(crate) use user_variables::reads_unknown_variable;
pub use words::harmless;

use super::level::{BadReadOptions, ReadOptions};

/// The classification of a statement, or of several in one packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub destination: Destination,
    /// The read options in its hint.
    pub options: ReadOptions,
}

/// Where a statement runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// A read: at any server that is fresh enough, or where its read-only transaction runs.
    Read,
    /// It asks about the session's last statement (`SHOW WARNINGS`, `FOUND_ROWS()`): on the connection
    /// where that ran.
    Last,
    /// At the source.
    Source {
        /// The first reason found.
        why: Why,
        /// The session state that it leaves.
        trace: Trace,
    },
    /// Sets session variables to what can be repeated: at the source, and again on each other connection before the
    /// session uses it.
    Settings(Vec<Setting>),
    /// `USE`: as [`Destination::Settings`]. The database's name, without quotes.
    Use(Vec<u8>),
    /// Begins a transaction.
    Begin {
        /// It may run at one replica. Statements other than a [`Destination::Read`] cannot run there.
        read_only: bool,
    },
    /// COMMIT or ROLLBACK: where the transaction is.
    End,
    /// The router answers by itself.
    Own(Own),
}

/// Why a statement needs the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Why {
    /// It writes, or is not known to be a read.
    Write,
    /// A transaction that may write is open, or begins with it (`autocommit=0`).
    Transaction,
    /// An earlier statement bound the session to its connection.
    Pinned,
    /// It takes locks: `FOR UPDATE`, `LOCK IN SHARE MODE`.
    Lock,
    /// User variables, `INTO`.
    Variable,
    /// Its answer differs from server to server.
    Server,
    /// A function that is not known to be harmless.
    Function,
    /// A change of the session that cannot be repeated elsewhere.
    Setting,
    /// A comment that some servers run: `/*! … */`.
    ExecutableComment,
    /// The server may parse it differently: an open quote, an ambiguous character, `sql_mode=ORACLE`.
    Unclear,
}

impl Why {
    /// Whether a statement with this reason may write, and then wait at the source for its COMMIT.
    pub fn may_write(self) -> bool {
        matches!(self, Why::Write | Why::Function | Why::ExecutableComment | Why::Unclear)
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Why::Write => "it is not known to be a read",
            Why::Transaction => "a transaction that may write is open",
            Why::Pinned => "an earlier statement left session state on the connection",
            Why::Lock => "it takes locks",
            Why::Variable => "it uses variables",
            Why::Server => "its answer differs from server to server",
            Why::Function => "it calls a function that may write",
            Why::Setting => "it changes session state that cannot be replayed on another server",
            Why::ExecutableComment => "it has an executable comment",
            Why::Unclear => "servers may parse it differently",
        })
    }
}

/// The state that a statement leaves in its source connection, from the least binding to the most.
///
/// `LAST_INSERT_ID()` does not count. The router carries it over to a new connection from the last OK packet (`SET
/// last_insert_id=…`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trace {
    None,
    /// It says how the next statement is to run: `SET TRANSACTION`. That one goes to the source too.
    Next,
    /// User variables, named locks, prepared statements. Statements that use them go to the source because of their
    /// own text, but the connection cannot be replaced unnoticed.
    Connection,
    /// The text does not say: `CALL`, a stored function. The server's statement counters do. Until they are checked,
    /// this is treated as [`Trace::Session`].
    Unknown,
    /// Temporary tables, table locks: any later read may depend on them, so all of the session's statements go
    /// there ([`Facts::pinned`]) until it is reset.
    Session,
}

/// A session variable's new value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// In lowercase, without its scope; `names` for `SET NAMES` and `SET CHARACTER SET`, `transaction` for `SET
    /// SESSION TRANSACTION`. The last setting of a name counts, in the order in which they came.
    pub name: String,
    /// The text after `SET`. Several can be joined with commas into one statement, but that of `transaction` must
    /// stand alone.
    pub sql: Vec<u8>,
    /// The value depends on the old one (`sql_mode=CONCAT(@@sql_mode, …)`), so the new value that the server reports
    /// is replayed.
    pub computed: bool,
}

/// A statement for the router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Own {
    /// `SET plimsoll_consistency='bounded=500ms'`, `plimsoll_timestamp='TOKEN'` (the option `after`),
    /// `plimsoll_max_wait='1s'`: from now on, for the session.
    Set(ReadOptions),
    /// `SHOW PLIMSOLL STATUS`
    Status,
    /// `SHOW PLIMSOLL TIMESTAMP`
    Timestamp,
    /// `KILL [CONNECTION | QUERY] id`, by the id that the router gave to that session.
    Kill {
        /// Only the running statement ends.
        query: bool,
        id: u64,
    },
}

/// Classifies the SQL of one packet, or the text of a prepared statement.
///
/// # Errors
/// An invalid hint, `SET plimsoll_…` or `SHOW PLIMSOLL …`. The SQL must not run.
pub fn classify(sql: &[u8], facts: &Facts) -> Result<Verdict, BadReadOptions> {
    let mut tokens = facts.tokens(sql);
    let mut destination: Option<Destination> = None;
    while tokens.begin_statement() {
        let next = judge::judge(&mut tokens, facts)?;
        destination = Some(match destination {
            None => next,
            Some(before) => judge::both(before, next)?,
        });
    }
    let nothing = Destination::Source { why: Why::Write, trace: Trace::None };
    let destination = judge::in_session(destination.unwrap_or(nothing), facts);
    Ok(Verdict { destination, options: tokens.filter.options.transpose()?.unwrap_or_default() })
}
