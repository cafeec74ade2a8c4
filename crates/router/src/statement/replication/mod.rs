//! Finds SQL that would bypass or break replication. Pure.
//!
//! What an ordinary dump contains is made harmless, by edits that keep the packet's length: `sql_log_bin` gets the
//! value 1, and `gtid_purged` is not assigned. Everything else is refused. Stored programs are defined as they are
//! written, and checked when they are called.

pub mod procedures;
pub mod rules;
mod set;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;

use plimsoll_mysql::lexer::Token;

use self::procedures::Procedure;
pub use self::rules::Refusal;
use super::judge::{OBJECTS, PROGRAMS};
use super::tokens::Scanner;
use super::{Facts, plain_name};

/// Dynamic SQL cannot contain PREPARE, but a procedure's body can.
const NESTING_MAX: usize = 2;
/// At most this many procedures and user variables of one packet are looked up.
const LOOKUPS_MAX: usize = 64;

/// Within a compound statement, these are followed by another statement before the next `;`.
#[rustfmt::skip]
const CONTROL: [&str; 12] = [
    "BEGIN", "CASE", "DECLARE", "ELSE", "ELSEIF", "ELSIF", "FOR", "IF", "LOOP", "REPEAT", "WHEN", "WHILE",
];
const DECLARING: [&str; 2] = ["DECLARE", "FOR"];
/// The statements that are checked, and those that have a SET clause.
#[rustfmt::skip]
const VERBS: [&str; 13] = [
    "ALTER", "CALL", "CREATE", "EXECUTE", "FLUSH", "INSERT", "PREPARE", "REPLACE", "RESET", "SELECT", "SET",
    "UNINSTALL", "UPDATE",
];

/// What a packet that is not refused needs.
#[derive(Debug, Default)]
pub struct Findings {
    /// Each range is overwritten with the text, padded with spaces.
    edits: Vec<(Range<usize>, &'static str)>,
    /// The procedures that it calls.
    pub calls: BTreeSet<Procedure>,
    /// The user variables whose values it runs as SQL.
    pub variables: BTreeSet<String>,
    pub sets_log_bin: bool,
    /// It sets a global variable or defines a stored program.
    pub changes_server: bool,
}

impl Findings {
    pub(crate) fn has_edits(&self) -> bool {
        !self.edits.is_empty()
    }

    /// Edits the SQL that was checked.
    pub fn edit(&self, sql: &mut [u8]) {
        for (range, text) in &self.edits {
            let padded = text.bytes().chain(std::iter::repeat(b' '));
            sql.get_mut(range.clone())
                .into_iter()
                .flatten()
                .zip(padded)
                .for_each(|(to, byte)| *to = byte);
        }
    }
}

/// Whether the caller can edit the SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edits {
    Impossible,
    Allowed,
    /// The session has tried to switch `sql_log_bin` off, as a dump does before it sets `gtid_purged`.
    InDump,
}

/// Checks a packet, which must not run after an error. `database` is the default database.
pub fn check(
    sql: &[u8],
    facts: &Facts,
    database: Option<&[u8]>,
    edits: Edits,
) -> Result<Findings, Refusal> {
    let mut checker = Checker::new(facts, database, edits);
    checker.statements(facts.scanner(sql))?;
    Ok(checker.findings)
}

struct Checker<'a> {
    facts: &'a Facts,
    database: Option<&'a [u8]>,
    /// The database of the packet's last USE.
    selected: Option<Vec<u8>>,
    edits: Edits,
    /// A name without a scope may be a local variable.
    in_program: bool,
    /// The packet has declared a local variable.
    declares: bool,
    nesting: usize,
    /// The strings that the packet has assigned to variables, which PREPARE may then run.
    assigned: Vec<Vec<u8>>,
    findings: Findings,
}

impl<'a> Checker<'a> {
    fn new(facts: &'a Facts, database: Option<&'a [u8]>, edits: Edits) -> Checker<'a> {
        let (selected, in_program, declares, nesting, assigned, findings) = Default::default();
        Checker {
            facts,
            database,
            selected,
            edits,
            in_program,
            declares,
            nesting,
            assigned,
            findings,
        }
    }

    fn statements(&mut self, mut tokens: Scanner<'_>) -> Result<(), Refusal> {
        loop {
            while self.statement(&mut tokens)? {}
            if !tokens.next_statement() {
                return Ok(());
            }
        }
    }

    /// Returns whether it has read only a prefix, and the statement itself comes next.
    fn statement(&mut self, tokens: &mut Scanner<'_>) -> Result<bool, Refusal> {
        let Some(first) = tokens.take() else { return Ok(false) };
        match first {
            _ if first.is_any(&CONTROL) || tokens.at(b':') => {
                self.in_program |= !tokens.at_end() && !tokens.is("WORK");
                self.declares |= first.is_any(&DECLARING) | skip_to_verb(tokens);
                return Ok(true);
            }
            _ if first.is("SET") => return self.set(tokens),
            _ if first.is("USE") => self.selected = tokens.identifier(),
            _ if first.is("CALL") && self.findings.calls.len() < LOOKUPS_MAX => {
                let database = self.selected.as_deref().or(self.database);
                self.findings.calls.extend(Procedure::read(tokens, database));
            }
            _ if first.is("PREPARE") && tokens.statement().nth(1).is_some() => {
                self.dynamic(tokens)?
            }
            _ if first.is("EXECUTE") && tokens.eat("IMMEDIATE") => self.dynamic(tokens)?,
            _ if first.is_any(&["CREATE", "ALTER"]) => self.definition(tokens),
            _ => return rules::of_statement(first, tokens).map_or(Ok(false), Err),
        }
        Ok(false)
    }

    /// `tokens` is at the expression that gives the SQL.
    fn dynamic(&mut self, tokens: &mut Scanner<'_>) -> Result<(), Refusal> {
        let (mut sql, mut computed) = (Vec::new(), false);
        while let Some((token, span)) = tokens.take_spanned().filter(|(it, _)| !it.is("USING")) {
            computed |= !matches!(token, Token::Text(_));
            match token {
                Token::Text(_) => sql.extend(tokens.unquote(span)),
                Token::Symbol(b'@') if self.findings.variables.len() < LOOKUPS_MAX => {
                    // Any other token belongs to the variable too, as in `@'name'`.
                    let name = tokens.identifier().or_else(|| tokens.take().and(None));
                    self.findings.variables.extend(name.and_then(|name| plain_name(&name)));
                }
                _ => {}
            }
        }
        if self.nesting == NESTING_MAX {
            return Ok(());
        }
        let assigned = if computed { std::mem::take(&mut self.assigned) } else { Vec::new() };
        let outer = (self.edits, self.in_program, self.nesting);
        // A computed string may be only the SET clause of an UPDATE.
        (self.edits, self.in_program, self.nesting) =
            (Edits::Impossible, computed, self.nesting + 1);
        for sql in assigned.iter().chain([&sql]) {
            self.statements(self.facts.scanner(sql))?;
        }
        (self.edits, self.in_program, self.nesting) = outer;
        Ok(())
    }

    /// Skips the body of a stored program.
    fn definition(&mut self, tokens: &mut Scanner<'_>) {
        let kind = tokens.statement().find(|it| it.is_any(&PROGRAMS) || it.is_any(&OBJECTS));
        if !kind.is_some_and(|kind| kind.is_any(&PROGRAMS)) {
            return;
        }
        // BEGIN and END can also be names, so what follows may still be part of the body.
        (self.edits, self.in_program) = (Edits::Impossible, true);
        self.findings.changes_server = true;
        let mut depth = 0_usize;
        loop {
            while let Some(token) = tokens.take() {
                if token.is_any(&["BEGIN", "CASE"]) {
                    depth += 1;
                } else if token.is("END") && !tokens.eat("FOR|IF|LOOP|REPEAT|WHILE") {
                    tokens.eat("CASE");
                    depth = depth.saturating_sub(1);
                }
            }
            if depth == 0 || !tokens.next_statement() {
                return;
            }
        }
    }
}

/// Skips labels, conditions and parameter lists. Returns whether a declaration was among them.
fn skip_to_verb(tokens: &mut Scanner<'_>) -> bool {
    let mut declares = false;
    while !tokens.at_end() && (!tokens.is_any(&VERBS) || tokens.ahead().at(b'(')) {
        declares |= tokens.is_any(&DECLARING);
        let mut depth = 0;
        while tokens.take().is_some_and(|token| token.nest(&mut depth) > 0) {}
    }
    declares
}
