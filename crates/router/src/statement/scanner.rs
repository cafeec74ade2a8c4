//! The tokens of a packet with their positions, including those within version comments.

use std::ops::Range;

use plimsoll_mysql::binlog::{QueryCharset, StatusVars};
use plimsoll_mysql::lexer::{Lexer, Token};

use super::{Charset, Facts};

/// Bits of `sql_mode`.
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// Its two-byte characters include those of big5 and sjis.
const GBK: u16 = 28;

pub type Spanned<'a> = (Token<'a>, Range<usize>);

/// Iterates over one statement at a time. Numbers come as words.
#[derive(Clone)]
pub struct Scanner<'a> {
    sql: &'a [u8],
    lexer: Lexer<'a>,
    upcoming: Option<Token<'a>>,
}

impl<'a> Scanner<'a> {
    pub fn new(sql: &'a [u8], facts: &Facts) -> Scanner<'a> {
        let mode = u64::from(facts.sql_mode.ansi_quotes) * ANSI_QUOTES
            + u64::from(facts.sql_mode.no_backslash_escapes) * NO_BACKSLASH_ESCAPES;
        let two_bytes = QueryCharset { client: GBK, connection: GBK, server: GBK };
        let charset = (facts.charset == Charset::Shifting).then_some(two_bytes);
        let session = StatusVars { sql_mode: Some(mode), charset, ..StatusVars::default() };
        let lexer = Lexer::in_session(sql, &session, facts.family);
        let mut scanner = Scanner { sql, lexer, upcoming: None };
        scanner.advance();
        scanner
    }

    fn advance(&mut self) {
        let mut skip_to = 0;
        loop {
            self.upcoming = self.lexer.next();
            let span = self.lexer.span();
            match self.upcoming {
                Some(_) if span.start < skip_to => {}
                // No server runs this version comment, with which MariaDB's dumps begin.
                Some(Token::Comment(_)) if self.sql[..span.end].ends_with(b"99999") => {
                    let rest = &self.sql[span.end..];
                    let end = rest.windows(2).position(|pair| pair == b"*/");
                    skip_to = span.end + end.unwrap_or(rest.len());
                }
                Some(Token::Comment(_)) => {}
                _ => return,
            }
        }
    }

    /// Skips the rest of the statement. Returns whether another one follows.
    pub fn next_statement(&mut self) -> bool {
        // Spares a long INSERT the lexer.
        if !self.sql[self.lexer.span().start..].contains(&b';') {
            self.upcoming = None;
        }
        while self.next().is_some() {}
        while self.upcoming == Some(Token::Symbol(b';')) {
            self.advance();
        }
        self.upcoming.is_some()
    }

    /// The statement's next token.
    pub fn peek(&self) -> Option<Token<'a>> {
        self.upcoming.filter(|token| *token != Token::Symbol(b';'))
    }

    pub fn is_next(&self, symbol: u8) -> bool {
        self.upcoming == Some(Token::Symbol(symbol))
    }

    /// Takes the next token if it is one of these keywords.
    pub fn keyword(&mut self, keywords: &[&str]) -> bool {
        self.peek().is_some_and(|token| token.is_any(keywords)) && self.next().is_some()
    }

    /// Takes the next token if it is this symbol.
    pub fn symbol(&mut self, symbol: u8) -> bool {
        self.is_next(symbol) && self.next().is_some()
    }

    /// The value of the word, name or string at `span`.
    pub fn unquote(&self, span: Range<usize>) -> Vec<u8> {
        self.lexer.unquote(span)
    }

    /// Takes an identifier.
    pub fn name(&mut self) -> Option<Vec<u8>> {
        let (Token::Word(_) | Token::Name(_), span) = self.next()? else { return None };
        Some(self.unquote(span))
    }
}

impl<'a> Iterator for Scanner<'a> {
    type Item = Spanned<'a>;

    fn next(&mut self) -> Option<Spanned<'a>> {
        let taken = (self.peek()?, self.lexer.span());
        self.advance();
        Some(taken)
    }
}
