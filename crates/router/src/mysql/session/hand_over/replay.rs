//! What a session has done at a binlog port, so that it can continue at another. [pure]

use plimsoll_mysql::lexer::Token;
use plimsoll_mysql::protocol::server::command::{
    INIT_DB, QUERY, RESET_CONNECTION, SET_OPTION, STMT_CLOSE, STMT_PREPARE,
};
use plimsoll_mysql::protocol::server::ok::Status;

use crate::statement::Facts;
use crate::statement::tokens::Scanner;

/// Settings are short, and few (I14).
const COMMANDS_MAX: usize = 256;
const COMMAND_BYTES_MAX: usize = 4 << 10;

#[derive(Debug, Default)]
pub struct Replay {
    /// Oldest first.
    settings: Vec<Vec<u8>>,
    /// The commands that have set up the open or next transaction.
    transaction: Vec<Vec<u8>>,
    in_transaction: bool,
    /// The open transaction may have written, or reads at a position that the client knows.
    transaction_stays: bool,
    holds_locks: bool,
    prepared: usize,
    has_other_state: bool,
}

impl Replay {
    /// The commands that restore the session. `None` if it would lose anything.
    pub fn commands(&self) -> Option<Vec<Vec<u8>>> {
        let stays =
            self.transaction_stays || self.holds_locks || self.prepared > 0 || self.has_other_state;
        (!stays).then(|| [&self.settings[..], &self.transaction].concat())
    }

    /// A command has run. `sql` is that of a query or a prepared statement.
    pub fn note(&mut self, command: &[u8], sql: &[u8], facts: &Facts) {
        match command.first().copied() {
            Some(QUERY) => self.note_query(command, sql, facts),
            Some(INIT_DB | SET_OPTION) => self.keep(command, true),
            Some(STMT_PREPARE) => {
                self.prepared += 1;
                self.has_other_state |= Change::of(&mut facts.scanner(sql)) != Change::None;
            }
            Some(STMT_CLOSE) => self.prepared = self.prepared.saturating_sub(1),
            Some(RESET_CONNECTION) => {
                *self =
                    Replay { settings: std::mem::take(&mut self.settings), ..Replay::default() };
                self.keep(command, true);
            }
            _ => {}
        }
    }

    /// After [`Replay::note`], with the status that the command has left.
    pub(crate) fn note_status(&mut self, status: Status) {
        if std::mem::replace(&mut self.in_transaction, status.in_transaction())
            && !self.in_transaction
        {
            self.transaction.clear();
        }
        self.transaction_stays |= self.holds_locks || !status.in_read_only_transaction();
        self.transaction_stays &= self.in_transaction;
    }

    fn note_query(&mut self, command: &[u8], sql: &[u8], facts: &Facts) {
        let mut tokens = facts.scanner(sql);
        let mut change = Change::of(&mut tokens);
        while tokens.next_statement() {
            if (change, Change::of(&mut tokens)) != (Change::None, Change::None) {
                change = Change::Other;
            }
        }
        match change {
            Change::None => {}
            Change::Setting { is_constant } => self.keep(command, is_constant),
            Change::Transaction => self.has_other_state |= !push(&mut self.transaction, command),
            Change::Snapshot => self.transaction_stays = true,
            Change::Locks(holds) => self.holds_locks = holds,
            Change::Other => self.has_other_state = true,
        }
    }

    /// Drivers switch `autocommit` back and forth. Only the last of equal constant settings is kept, unless a
    /// statement in between may have read a variable.
    fn keep(&mut self, command: &[u8], is_constant: bool) {
        let last = self.settings.iter().rposition(|one| one == command || one.contains(&b'@'));
        if let Some(index) = last.filter(|index| is_constant && self.settings[*index] == command) {
            self.settings.remove(index);
        }
        self.has_other_state |= !push(&mut self.settings, command);
    }
}

/// `false` if there is no room.
fn push(commands: &mut Vec<Vec<u8>>, command: &[u8]) -> bool {
    let fits = commands.len() < COMMANDS_MAX && command.len() <= COMMAND_BYTES_MAX;
    commands.extend(fits.then(|| command.to_vec()));
    fits
}

/// What one statement leaves in its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    None,
    Setting {
        is_constant: bool,
    },
    Transaction,
    Snapshot,
    Locks(bool),
    /// It cannot be repeated.
    Other,
}

impl Change {
    fn of(scanner: &mut Scanner<'_>) -> Change {
        scanner.skip_prefix();
        let tokens: &[Token<'_>] = &scanner.statement().collect::<Vec<_>>();
        let is =
            |index: usize, words: &[&str]| tokens.get(index).is_some_and(|one| one.is_any(words));
        let has = |words: &[&str]| tokens.iter().any(|token| token.is_any(words));
        let assigns = |pair: &[Token<'_>]| {
            pair[0] == Token::Assign || pair[0].is("INTO") && pair[1] == Token::Symbol(b'@')
        };
        match () {
            () if is(0, &["SET"]) && is(1, &["TRANSACTION"]) => Change::Transaction,
            () if is(0, &["SET", "USE"]) => Change::of_setting(tokens),
            () if is(0, &["START"]) && has(&["SNAPSHOT"]) => Change::Snapshot,
            () if is(0, &["START"]) && is(1, &["TRANSACTION"])
                || is(0, &["BEGIN"]) && tokens.len() <= 2 =>
            {
                Change::Transaction
            }
            () if is(0, &["LOCK", "FLUSH"]) && has(&["LOCK", "EXPORT"]) => Change::Locks(true),
            () if is(0, &["UNLOCK"]) => Change::Locks(false),
            () if is(0, &["BACKUP", "BEGIN", "CALL", "EXECUTE", "HANDLER", "PREPARE", "XA"]) => {
                Change::Other
            }
            () if has(&["GET_LOCK", "TEMPORARY", "CHAIN"]) || tokens.windows(2).any(assigns) => {
                Change::Other
            }
            () => Change::None,
        }
    }

    fn of_setting(tokens: &[Token<'_>]) -> Change {
        let (mut in_value, mut is_constant) = (false, true);
        for pair in tokens.windows(2) {
            match pair[1] {
                Token::Symbol(b'=') | Token::Assign => in_value = true,
                Token::Symbol(b',') => in_value = false,
                Token::Symbol(b'@') => is_constant &= !in_value,
                // Drivers edit `sql_mode` with these. Another function, or a subquery, may give a new value.
                Token::Symbol(b'(') if pair[0].is_any(&["CONCAT", "REPLACE"]) => {
                    is_constant = false
                }
                Token::Symbol(b'(') | Token::Unclear(_) => return Change::Other,
                token
                    if !in_value
                        && token.is_any(&[
                            "GLOBAL",
                            "PERSIST",
                            "PERSIST_ONLY",
                            "PASSWORD",
                            "DEFAULT",
                        ]) =>
                {
                    return Change::Other;
                }
                _ => {}
            }
        }
        Change::Setting { is_constant }
    }
}
