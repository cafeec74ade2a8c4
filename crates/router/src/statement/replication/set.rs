//! Checks the assignments of a SET.

use plimsoll_mysql::lexer::Token;
use plimsoll_mysql::sql::Spanned;

use super::{Checker, Edits, Refusal, rules};
use crate::statement::set::GLOBAL;
use crate::statement::tokens::Scanner;

/// Bounds the memory. A longer assignment is not edited.
const TOKENS_MAX: usize = 256;
/// Takes the place of `gtid_purged`, and is no longer.
const IGNORED: &str = "@plimsoll";

impl Checker<'_> {
    /// `tokens` is after SET. Returns whether this was MariaDB's `SET STATEMENT … FOR`.
    pub(super) fn set(&mut self, tokens: &mut Scanner<'_>) -> Result<bool, Refusal> {
        let prefix = tokens.eat("STATEMENT");
        loop {
            let assignment = take_assignment(tokens, prefix);
            self.findings.changes_server |=
                assignment.iter().take(3).any(|(token, _)| token.is_any(&GLOBAL));
            let equals =
                |(token, _): &Spanned<'_>| matches!(token, Token::Symbol(b'=') | Token::Assign);
            if let Some(at) = assignment.iter().position(equals) {
                self.assignment(&assignment[..at], &assignment[at + 1..], tokens)?;
            }
            if !tokens.eat_symbol(b',') {
                return Ok(tokens.eat("FOR"));
            }
        }
    }

    fn assignment(
        &mut self,
        target: &[Spanned<'_>],
        value: &[Spanned<'_>],
        rest: &Scanner<'_>,
    ) -> Result<(), Refusal> {
        let strings = value.iter().filter(|(token, _)| matches!(token, Token::Text(_)));
        let text: Vec<u8> = strings.flat_map(|(_, span)| rest.unquote(span.clone())).collect();
        self.assigned.extend((!text.is_empty()).then_some(text));
        let Some(((_, name), scope)) = target.split_last() else { return Ok(()) };
        let name = String::from_utf8_lossy(&rest.unquote(name.clone())).to_ascii_lowercase();
        let is_system_variable = match scope {
            [] => !(self.in_program && name == "server_id"),
            [(Token::Word(_), _)] | [(Token::Symbol(b'@'), _), (Token::Symbol(b'@'), _), ..] => {
                true
            }
            _ => false,
        };
        if !is_system_variable {
            return Ok(());
        }
        self.findings.sets_log_bin |= name == "sql_log_bin";
        let constant =
            if let [(_, span)] = value { rest.unquote(span.clone()) } else { Vec::new() };
        let Some(why) = rules::of_variable(&name, &constant.to_ascii_lowercase()) else {
            return Ok(());
        };
        // The client counts on its parameters and on its other assignments.
        let needed = |(token, _): &Spanned<'_>| {
            matches!(token, Token::Symbol(b'?') | Token::Assign | Token::Unclear(_))
        };
        let may_be_local = self.declares && scope.is_empty();
        let editable = target.len() + 1 + value.len() < TOKENS_MAX
            && !value.iter().any(needed)
            && !may_be_local;
        match (name.as_str(), self.edits) {
            ("sql_log_bin", Edits::Allowed | Edits::InDump) if editable => {
                self.edits = Edits::InDump
            }
            // GLOBAL would carry over to a further assignment.
            ("gtid_purged", Edits::InDump) if editable && rest.at_end() => {
                self.replace(target, IGNORED)
            }
            _ => return Err(Refusal { what: format!("SET {name:.64}"), why }),
        }
        self.replace(value, "1");
        Ok(())
    }

    /// Leaves the markers of version comments between the tokens.
    fn replace(&mut self, tokens: &[Spanned<'_>], text: &'static str) {
        let texts = std::iter::once(text).chain(std::iter::repeat(""));
        self.findings.edits.extend(tokens.iter().rev().map(|(_, span)| span.clone()).zip(texts));
    }
}

fn take_assignment<'a>(tokens: &mut Scanner<'a>, prefix: bool) -> Vec<Spanned<'a>> {
    let (mut taken, mut depth) = (Vec::new(), 0);
    while depth > 0 || !(tokens.at(b',') || prefix && tokens.is("FOR")) {
        let Some((token, span)) = tokens.take_spanned() else { break };
        token.nest(&mut depth);
        taken.push((token, span));
        taken.truncate(TOKENS_MAX);
    }
    taken
}
