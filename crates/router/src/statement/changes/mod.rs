//! What the statements of a packet do to their session, as far as the text says. Pure.
//!
//! [`classify`](super::classify) decides where a packet runs. This module lists the state that it creates and ends,
//! so that the router knows what to replay elsewhere and what depends on the source connection. Text that is not
//! understood is never taken to end state.

mod expressions;
mod settings;
mod tables;
#[cfg(test)]
mod tests;

use plimsoll_mysql::lexer::Token;
use plimsoll_mysql::server::Flavor;

use self::expressions::{Also, scan};
use super::judge::{READS, judge};
use super::set::{plain_name, skip_statement_prefix};
use super::tokens::{Tokens, took_unclear};
use super::{Destination, Facts, Setting, Trace, Why, version_comments};

/// A packet with more changes is treated as unreadable. A dump's header has a dozen.
const CHANGES_MAX: usize = 4096;

/// The session as it was before the packet ran.
pub struct Context<'a> {
    pub facts: &'a Facts,
    /// The database of unqualified table names.
    pub database: Option<&'a [u8]>,
    /// The values of a prepared statement's parameters that are strings.
    pub parameters: &'a [Option<&'a [u8]>],
}

/// State that exists only on the source connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    TemporaryTable(Table),
    /// Tables that stored code has created, which may be temporary.
    UnknownTables,
    /// `LOCK TABLES`
    TableLocks,
    /// `FLUSH TABLES … WITH READ LOCK` or `FOR EXPORT`
    ReadLock,
    /// `LOCK INSTANCE FOR BACKUP` or `BACKUP LOCK`
    BackupLock,
    /// `BACKUP STAGE`
    BackupStage,
    /// A session variable that affects reads and cannot be replayed.
    Setting(String),
    /// Something that may affect reads, and that only a reset is known to end.
    Unknown,
    /// `GET_LOCK()`, by the SQL of its name.
    NamedLock(String),
    /// `GET_LOCK()` with a name that the router cannot repeat.
    UnknownLocks,
    /// Named locks that a procedure may have taken. No server lists the locks of a session.
    RoutineLocks,
    /// `HANDLER … OPEN`, by table name or alias.
    Handler(Vec<u8>),
    /// `PREPARE`
    Prepared(String),
    /// `XA START`
    Xa,
    /// The value that `LASTVAL()` returns.
    Sequence,
    /// A session variable that only affects writes, such as `sql_log_bin`.
    SourceSetting(String),
    /// A user variable whose value cannot be replayed.
    Variable(String),
    /// User variables or other objects whose names the router does not know.
    UnknownVariables,
}

/// Database and name.
pub type Table = (Vec<u8>, Vec<u8>);

/// Code whose effect on the session cannot be read from the packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredCode {
    /// A function that is not known to be built in.
    Function,
    /// A statement that the router cannot parse, or has not read to its end.
    Unreadable,
    /// `CALL`, or a compound statement.
    Procedure,
}

/// One effect on the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A session variable, or a user variable named `@name`. If it is computed, the server has to give the value.
    Set(Setting),
    /// `SET ROLE`, by the text after SET.
    Role(Vec<u8>),
    /// The characteristics of the next transaction.
    NextTransaction,
    /// The statement runs in a transaction or ends one, which uses up [`Change::NextTransaction`].
    Transaction,
    /// A user variable may have a new value.
    Variable(String),
    /// `LAST_INSERT_ID()` may have been set explicitly.
    InsertId,
    /// `GET_LOCK()` of this name, which may not succeed.
    GetLock(String),
    /// This named lock, or any, may have been released.
    ReleaseLock(Option<String>),
    /// Held if the statement succeeds.
    Hold(Resource),
    /// May be held even if the statement fails.
    MayHold(Resource),
    /// Ended if the statement succeeds.
    Release(Resource),
    /// If the statement succeeds, a temporary table existed and is dropped.
    DropTemporary,
    /// A table, which may be temporary, has a new name. `None`: that is not understood.
    Rename(Option<(Table, Table)>),
    /// `PREPARE`. `plain`: executing it changes no session state.
    Prepare {
        name: String,
        plain: bool,
    },
    /// `EXECUTE` of a statement from `PREPARE`.
    Execute(String),
    Runs(StoredCode),
}

/// Statements that the server certainly counts in the session's `Com_…` status variables. If it has counted
/// more, stored code has run such statements too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub sets: u64,
    /// Temporary tables on MariaDB, and all tables on MySQL.
    pub tables: u64,
    pub table_locks: u64,
    pub handlers: u64,
    pub prepares: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, more: Counts) {
        self.sets += more.sets;
        self.tables += more.tables;
        self.table_locks += more.table_locks;
        self.handlers += more.handlers;
        self.prepares += more.prepares;
    }
}

/// All effects of a packet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// In the order of execution.
    pub list: Vec<Change>,
    /// How many statements the packet has.
    pub statements: usize,
    pub counts: Counts,
    /// It may have changed what the server reports to the router (`session_track_…`).
    pub tracking: bool,
    /// The last statement returns rows.
    pub ends_with_rows: bool,
    /// It is one statement that parses no further SQL while it runs, so after a syntax error nothing has run.
    pub parsed_once: bool,
}

impl Changes {
    /// Of a single statement whose text is not examined.
    pub fn of(code: StoredCode) -> Changes {
        Changes { list: vec![Change::Runs(code)], statements: 1, ..Changes::default() }
    }
}

/// Whether a packet can matter to a session that holds nothing. Spares ordinary statements a second pass.
pub fn may_create_state(sql: &[u8], destination: &Destination, facts: &Facts) -> bool {
    match destination {
        Destination::Settings(_) | Destination::Source { why: Why::Setting, .. } => true,
        Destination::Source { why: Why::Write, trace: Trace::None } => {
            facts.tokens(sql).is("CREATE")
        }
        Destination::Source { trace, .. } => *trace != Trace::None,
        _ => false,
    }
}

/// Lists the effects of a packet.
pub fn changes(sql: &[u8], context: &Context<'_>) -> Changes {
    let sql = version_comments::unwrap(sql, context.facts);
    let mut tokens = context.facts.tokens(&sql);
    let mut reader = Reader {
        context,
        database: context.database.map(<[u8]>::to_vec),
        selects_database: false,
        parameters: 0,
        changes: Changes::default(),
    };
    let mut syntax_changed = false;
    while tokens.begin_statement() {
        // The server reads the rest under the new sql_mode or character set.
        let rest = sql.get(tokens.previous_end()..).unwrap_or_default();
        let misread = std::mem::take(&mut syntax_changed) && !settings::is_portable(rest);
        if misread || reader.changes.list.len() > CHANGES_MAX {
            reader.push(Change::Runs(StoredCode::Unreadable));
            break;
        }
        let (start, known) = (tokens.clone(), reader.changes.list.len());
        let unclear = Destination::Source { why: Why::Unclear, trace: Trace::Unknown };
        let destination = judge(&mut tokens, context.facts).unwrap_or(unclear);
        tokens.skip_statement();
        reader.statement(start, &destination, took_unclear(&tokens));
        syntax_changed = reader.changes.list[known..].iter().any(settings::changes_syntax);
    }
    let mut changes = reader.changes;
    let sets = |change: &Change| matches!(change, Change::Set(_) | Change::Runs(_));
    let mentions =
        |word: &[u8]| sql.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
    changes.tracking = changes.list.iter().any(sets) && mentions(b"session_track");
    if reader.selects_database && mentions(b"session_track_schema") {
        // The server may not report the new database.
        changes.list.push(Change::MayHold(Resource::Unknown));
    }
    // The count of statements ends where the text is not understood.
    changes.parsed_once =
        !sql.trim_ascii_end().split_last().is_some_and(|(_, rest)| rest.contains(&b';'))
            && changes.list.iter().any(|change| matches!(change, Change::Runs(_)))
            && ![&b"CALL"[..], b"EXECUTE", b"PREPARE"].into_iter().any(mentions);
    if changes.list.contains(&Change::Runs(StoredCode::Unreadable)) && mentions(b"GET_LOCK") {
        changes.list.push(Change::MayHold(Resource::UnknownLocks));
    }
    changes
}

struct Reader<'a> {
    context: &'a Context<'a>,
    /// The default database after the statements so far. `None` if there is none, or it is not known.
    database: Option<Vec<u8>>,
    selects_database: bool,
    parameters: usize,
    changes: Changes,
}

/// Statements that run in a transaction, or end one.
#[rustfmt::skip]
const TRANSACTIONAL: [&str; 11] = [
    "ALTER", "COMMIT", "CREATE", "DELETE", "DROP", "INSERT", "LOAD", "REPLACE", "ROLLBACK", "TRUNCATE",
    "UPDATE",
];

impl Reader<'_> {
    fn push(&mut self, change: Change) {
        self.changes.list.push(change);
    }

    /// `tokens` is at the statement's start. `unclear`: the lexer gave up within it.
    fn statement(&mut self, mut tokens: Tokens<'_>, destination: &Destination, unclear: bool) {
        self.changes.statements += 1;
        skip_statement_prefix(&mut tokens);
        let mut all = tokens.clone();
        let Some(first) = tokens.take() else { return };
        let trace =
            if let Destination::Source { trace, .. } = destination { *trace } else { Trace::None };
        let shows = first.is_any(&["SHOW", "EXPLAIN", "DESCRIBE", "DESC"]);
        let query = first.is_any(&READS) || first == Token::Symbol(b'(');
        self.changes.ends_with_rows = query || shows;
        let mut words = all.upcoming().take_while(|token| *token != Token::Symbol(b';'));
        if first.is_any(&TRANSACTIONAL) || query && words.any(|word| word.is("FROM")) {
            self.push(Change::Transaction);
        }
        let also = match first {
            _ if first.is("SET") => Also::Functions,
            _ if trace >= Trace::Connection => Also::Variables,
            _ => Also::Nothing,
        };
        let evaluates = query || shows || first.is_any(&["DO", "SET"]);
        let assigns = trace >= Trace::Connection && !first.is_any(&["PREPARE", "XA"]);
        if evaluates || assigns {
            scan(&mut all, also, (self.context, &mut self.parameters), &mut self.changes.list);
        }
        match first {
            _ if unclear => {
                self.push(Change::Runs(StoredCode::Unreadable));
                if !first.is("SET") && trace == Trace::Session {
                    self.push(Change::Hold(Resource::Unknown));
                }
            }
            _ if first.is("SET") => self.set(&mut tokens),
            _ if evaluates && trace == Trace::Unknown => {
                self.push(Change::Runs(StoredCode::Function));
            }
            _ if evaluates => self.release_all_locks(&tokens),
            _ => self.command(first, &mut tokens, destination, trace),
        }
    }

    /// Only a bare `SELECT RELEASE_ALL_LOCKS()` is certain to call the function.
    fn release_all_locks(&mut self, tokens: &Tokens<'_>) {
        let words = tokens.upcoming().take_while(|token| *token != Token::Symbol(b';')).take(6);
        let words: Vec<Token<'_>> = words.collect();
        let [name, Token::Symbol(b'('), Token::Symbol(b')'), alias @ ..] = words.as_slice() else {
            return;
        };
        let bare = alias.len() < 2 || alias.len() == 2 && alias[0].is("AS");
        if name.is("RELEASE_ALL_LOCKS") && bare {
            self.push(Change::Release(Resource::UnknownLocks));
            self.push(Change::Release(Resource::RoutineLocks));
        }
    }

    /// A statement other than a query, DO or SET.
    fn command(
        &mut self,
        first: Token<'_>,
        tokens: &mut Tokens<'_>,
        destination: &Destination,
        trace: Trace,
    ) {
        let change = match first {
            _ if matches!(destination, Destination::Begin { .. }) => {
                Change::Release(Resource::TableLocks)
            }
            _ if first.is("USE") => {
                self.selects_database = true;
                self.database = if let Destination::Use(name) = destination {
                    Some(name.clone())
                } else {
                    None
                };
                return;
            }
            _ if first.is("LOCK") && tokens.eat("INSTANCE") => Change::Hold(Resource::BackupLock),
            _ if first.is("LOCK") => {
                self.changes.counts.table_locks += 1;
                Change::Hold(Resource::TableLocks)
            }
            _ if first.is("UNLOCK") && tokens.eat("INSTANCE") => {
                Change::Release(Resource::BackupLock)
            }
            _ if first.is("UNLOCK") => {
                self.push(Change::Release(Resource::TableLocks));
                Change::Release(Resource::ReadLock)
            }
            _ if first.is("FLUSH") && trace == Trace::Session => Change::Hold(Resource::ReadLock),
            _ if first.is("BACKUP") => backup(tokens),
            _ if first.is("XA") && tokens.is("START|BEGIN") => Change::Hold(Resource::Xa),
            _ if first.is("XA") && tokens.is("COMMIT|ROLLBACK") => Change::Release(Resource::Xa),
            _ if first.is("XA") => return,
            _ if first.is("PREPARE") => self.prepare(tokens),
            _ if first.is_any(&["DEALLOCATE", "DROP"]) && tokens.eat("PREPARE") => {
                let Some(name) = statement_name(tokens) else { return };
                Change::Release(Resource::Prepared(name))
            }
            _ if first.is("EXECUTE") => match statement_name(tokens) {
                Some(name) if name != "immediate" => Change::Execute(name),
                _ => Change::Runs(StoredCode::Procedure),
            },
            _ if first.is("HANDLER") => return self.handler(tokens),
            _ if first.is("CREATE") => return self.create(tokens, trace == Trace::Session),
            _ if first.is("DROP") => return self.drop_tables(tokens),
            _ if first.is("RENAME") => return self.rename(tokens),
            _ if first.is("ALTER") => return self.alter(tokens),
            // GET DIAGNOSTICS assigns only the user variables that it names.
            _ if trace != Trace::Unknown || first.is_any(&["GET", "SIGNAL"]) => return,
            _ => Change::Runs(StoredCode::Procedure),
        };
        self.push(change);
    }

    fn prepare(&mut self, tokens: &mut Tokens<'_>) -> Change {
        self.changes.counts.prepares += 1;
        let Some(name) = statement_name(tokens) else {
            return Change::Hold(Resource::UnknownVariables);
        };
        tokens.eat("FROM");
        let literal = matches!(tokens.token(), Some(Token::Text(_))) && tokens.ahead().at_end();
        let plain = literal && {
            let sql = tokens.value();
            let inner = self.context.facts.tokens(&sql);
            let data = ["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE"];
            // PREPARE within PREPARE must not recurse.
            inner.is_any(&data)
                && !inner.upcoming().any(|token| token.is("PREPARE"))
                && changes(&sql, self.context).list.iter().all(|one| *one == Change::Transaction)
        };
        Change::Prepare { name, plain }
    }

    fn is_mariadb(&self) -> bool {
        self.context.facts.flavor == Flavor::Mariadb
    }
}

fn statement_name(tokens: &mut Tokens<'_>) -> Option<String> {
    match tokens.take()? {
        Token::Word(name) | Token::Name(name) => plain_name(name),
        _ => None,
    }
}

fn backup(tokens: &mut Tokens<'_>) -> Change {
    if tokens.eat("STAGE") {
        let change = if tokens.eat("END") { Change::Release } else { Change::Hold };
        return change(Resource::BackupStage);
    }
    let change = if tokens.eat("UNLOCK") { Change::Release } else { Change::Hold };
    change(Resource::BackupLock)
}
