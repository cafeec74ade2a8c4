//! The tokens of one packet, with its hints taken out on the way.

use plimsoll_mysql::lexer::{Lexer, Syntax, Token};

use super::facts::{Charset, Facts};
use crate::level::{BadWish, Wish};

/// Goes over the tokens once, one token ahead.
#[derive(Clone)]
pub struct Tokens<'a> {
    sql: &'a [u8],
    /// Stands behind `upcoming`.
    lexer: Lexer<'a>,
    upcoming: Option<Token<'a>>,
    /// Where the last token taken ended.
    taken: usize,
    /// A [`Token::Unclear`] was taken.
    unclear: bool,
    hint: Option<Result<Wish, BadWish>>,
}

/// How a comment for the router begins.
const HINT: &[u8] = b"plimsoll:";

impl<'a> Tokens<'a> {
    pub fn new(sql: &'a [u8], facts: &Facts) -> Tokens<'a> {
        // The second byte of a character may look like a quote or a backslash.
        let hidden = facts.charset == Charset::Shifting && !sql.is_ascii();
        let syntax = Syntax {
            ansi_quotes: facts.sql_mode.ansi_quotes,
            backslash: !facts.sql_mode.no_backslash_escapes,
            utf8: facts.charset == Charset::Utf8,
            readable: !hidden && !facts.sql_mode.foreign,
        };
        let lexer = Lexer::new(sql, syntax);
        let mut tokens =
            Tokens { sql, lexer, upcoming: None, taken: 0, unclear: false, hint: None };
        tokens.take_any();
        tokens
    }

    /// The next token, whatever it is.
    fn take_any(&mut self) -> Option<Token<'a>> {
        self.taken = self.lexer.at();
        self.unclear |= matches!(self.upcoming, Some(Token::Unclear(_)));
        loop {
            match self.lexer.next() {
                Some(Token::Comment(body)) => self.read_hint(body),
                token => return std::mem::replace(&mut self.upcoming, token),
            }
        }
    }

    fn read_hint(&mut self, comment: &[u8]) {
        let Some((start, wish)) = comment.trim_ascii().split_at_checked(HINT.len()) else { return };
        if start.eq_ignore_ascii_case(HINT) {
            let hint = Wish::parse(&String::from_utf8_lossy(wish));
            self.hint = Some(match self.hint.take() {
                None => hint,
                // Middleware puts its hint before a statement that may have its own.
                Some(Ok(first)) if first.request_token().is_some() => hint.map(|own| own.or(first)),
                Some(_) => Err(BadWish::Twice("the hint".to_owned())),
            });
        }
    }

    /// Passes over `;`. Whether there is another statement.
    pub fn begin_statement(&mut self) -> bool {
        while self.is_next(b';') {
            self.take_any();
        }
        self.upcoming.is_some()
    }

    /// The statement's next token; `None` at its end.
    pub fn take(&mut self) -> Option<Token<'a>> {
        if self.is_next(b';') { None } else { self.take_any() }
    }

    /// What comes next, be it `;`.
    pub fn peek(&self) -> Option<Token<'a>> {
        self.upcoming
    }

    /// Whether this letter comes next.
    pub fn is_next(&self, symbol: u8) -> bool {
        self.upcoming == Some(Token::Symbol(symbol))
    }

    /// Whether a bracket follows the last token taken, with nothing between.
    pub fn is_called(&self) -> bool {
        self.sql.get(self.taken) == Some(&b'(')
    }

    /// All that follows, `;` included, without going there.
    pub fn ahead(&self) -> impl Iterator<Item = Token<'a>> + use<'a> {
        let rest = self.lexer.clone().filter(|token| !matches!(token, Token::Comment(_)));
        self.upcoming.into_iter().chain(rest)
    }

    /// Takes the next token if it is this keyword.
    pub fn take_if(&mut self, keyword: &str) -> bool {
        let there = self.upcoming.is_some_and(|token| token.is(keyword));
        if there {
            self.take_any();
        }
        there
    }

    /// Whether a [`Token::Unclear`] was taken.
    pub fn is_unclear(&self) -> bool {
        self.unclear
    }

    /// Where the next token starts.
    pub fn next_start(&self) -> usize {
        self.lexer.span().start
    }

    /// The value of the next token, which is a string.
    pub fn next_unquoted(&self) -> Vec<u8> {
        self.lexer.unquote(self.lexer.span())
    }

    /// To the packet's end, whatever stands there.
    pub fn skip_all(&mut self) {
        while self.take_any().is_some() {}
    }

    /// Where the last token taken ended, for [`Tokens::text`].
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// The SQL from there to the end of the last token taken.
    pub fn text(&self, from: usize) -> &'a [u8] {
        self.sql.get(from..self.taken).unwrap_or_default().trim_ascii()
    }

    /// What the hint says.
    ///
    /// # Errors
    /// It is not understood, or there are two.
    pub fn wish(self) -> Result<Wish, BadWish> {
        self.hint.unwrap_or_else(|| Ok(Wish::default()))
    }
}
