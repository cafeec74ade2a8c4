//! What a piece of SQL is, and where it may run. Pure.
//!
//! In: the bytes that a client sent, whatever they are, and [`Facts`] of its session. Out: a [`Verdict`]:
//! may any server that is fresh enough run it, or the source alone; what does it leave behind in its
//! connection; is it for the router itself; how fresh does its hint want it.
//!
//! Invariants: no bytes panic, and nothing is copied but what a verdict carries. **When in doubt, the
//! source**: only what is known to be a read is one, by lists of statements ([`judge`]) and functions
//! ([`words`]), never by the absence of a known write. White space and comments make no read of what is none. A hint
//! that is not understood is an error.
//!
//! A verdict does not know what a name stands for. Before a read goes to a replica, `views` looks its names up among
//! that server's views. One that writes all the same is refused there (error 1290), having changed nothing, and the caller
//! repeats it at the source ([`cannot_write`] says which reads are beyond doubt).

pub(crate) mod changes;
mod expressions;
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

pub(crate) use expressions::hex_literal;
pub use facts::{Charset, Facts, SqlMode, Transaction, is_local};
pub(crate) use impact::{Impact, is_process_list};
pub use judge::{calls_nothing, cannot_write, is_one_set, is_refused_whole, stays_in_transaction};
pub(crate) use set::plain_name;
pub(crate) use user_variables::reads_unknown_variable;
pub use words::harmless;

use super::level::{BadReadOptions, ReadOptions};

/// What becomes of a statement, or of several in one packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Where it runs.
    pub place: Place,
    /// What its hint asks for.
    pub wish: ReadOptions,
}

/// Where a statement runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// A read: at any server that is fresh enough. In a read-only transaction: where that lives.
    Read,
    /// It asks about the session's last statement (`SHOW WARNINGS`, `FOUND_ROWS()`): on the connection
    /// where that ran.
    Last,
    /// At the source.
    Source {
        /// The first reason found.
        why: Why,
        /// What it leaves behind.
        trace: Trace,
    },
    /// Sets session variables to what can be repeated: at the source, and again on each other connection before the
    /// session uses it.
    Settings(Vec<Setting>),
    /// `USE`: as [`Place::Settings`]. The database's name, without quotes.
    Use(Vec<u8>),
    /// Begins a transaction.
    Begin {
        /// It may live at one replica. What in it is no [`Place::Read`] cannot run there.
        read_only: bool,
    },
    /// COMMIT or ROLLBACK: where the transaction is.
    End,
    /// The router answers by itself.
    Own(Own),
}

/// Why the source.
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
    /// The server may read it in another way than we do: an open quote, a strange letter, `sql_mode=ORACLE`.
    Unclear,
}

impl Why {
    /// What runs at the source for this reason may write, and then waits there for its COMMIT.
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

/// What a statement leaves in its connection at the source, beside its rows. The greater holds more.
///
/// Not counted: the id that `LAST_INSERT_ID()` gives. Whoever replaces a connection carries it over from
/// the last OK packet (`SET last_insert_id=…`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trace {
    /// Nothing.
    None,
    /// It says how the next statement is to run: `SET TRANSACTION`. That one goes to the source too.
    Next,
    /// User variables, named locks, prepared statements: whatever uses them is sent to the source by its own
    /// words, but the connection cannot be replaced unnoticed.
    Connection,
    /// Nobody can say: `CALL`, a stored function. The server can: it counts what its session runs. Until it was
    /// asked, it is as [`Trace::Session`].
    Unknown,
    /// Temporary tables, table locks: any later read may depend on them, so all of the session's statements go
    /// there ([`Facts::pinned`]) until it is reset.
    Session,
}

/// A session variable's new value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// In small letters, without its scope; `names` for `SET NAMES` and `SET CHARACTER SET`, `transaction` for
    /// `SET SESSION TRANSACTION`. The last setting of a name counts, in the order in which they came.
    pub name: String,
    /// What stands behind `SET`: the settings of several, with commas between, are one statement. That of
    /// `transaction` must stand alone.
    pub sql: Vec<u8>,
    /// The value depends on the old one: what is repeated is the new one, which the server tells
    /// (`sql_mode=CONCAT(@@sql_mode, …)`).
    pub computed: bool,
}

/// A statement for the router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Own {
    /// `SET plimsoll_consistency='bounded=500ms'`, `plimsoll_timestamp='TOKEN'` (the wish's `after`),
    /// `plimsoll_max_wait='1s'`: from now on, for the session.
    Set(ReadOptions),
    /// `SHOW PLIMSOLL STATUS`
    Status,
    /// `SHOW PLIMSOLL TIMESTAMP`
    Timestamp,
    /// `KILL [CONNECTION | QUERY] id`, by the id that the router gave to that session.
    Kill {
        /// Only what it runs now.
        query: bool,
        /// Whom.
        id: u64,
    },
}

/// Judges what a client sent in one packet. For a prepared statement: its text.
///
/// # Errors
/// [`BadReadOptions`]: a hint, a `SET plimsoll_…` or a `SHOW PLIMSOLL …` that is not understood. It must not run.
pub fn classify(sql: &[u8], facts: &Facts) -> Result<Verdict, BadReadOptions> {
    let mut tokens = facts.tokens(sql);
    let mut place: Option<Place> = None;
    while tokens.begin_statement() {
        let next = judge::judge(&mut tokens, facts)?;
        place = Some(match place {
            None => next,
            Some(before) => judge::both(before, next)?,
        });
    }
    let nothing = Place::Source { why: Why::Write, trace: Trace::None };
    let place = judge::in_session(place.unwrap_or(nothing), facts);
    Ok(Verdict { place, wish: tokens.filter.wish.transpose()?.unwrap_or_default() })
}
