//! The router's two ways to read a packet.

use plimsoll_mysql::binlog::{QueryCharset, StatusVars};
use plimsoll_mysql::lexer::{Lexer, Syntax, Token};
use plimsoll_mysql::sql::{Cursor, Filter};

use super::facts::{Charset, Facts};
use crate::level::{BadReadOptions, ReadOptions};

/// How a comment for the router begins.
const HINT: &[u8] = b"plimsoll:";
/// Bits of `sql_mode`.
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// Its two-byte characters include those of big5 and sjis.
const GBK: u16 = 28;

/// Stops with [`Token::Unclear`] wherever a server might read the packet differently, and collects its hints.
pub type Tokens<'a> = Cursor<'a, Hints>;
/// Reads on through version comments. Numbers come as words.
pub type Scanner<'a> = Cursor<'a, WithoutNeverRun>;

impl Facts {
    pub(crate) fn syntax(&self, readable: bool) -> Syntax {
        Syntax {
            ansi_quotes: self.sql_mode.ansi_quotes,
            backslash: !self.sql_mode.no_backslash_escapes,
            utf8: self.charset == Charset::Utf8,
            readable,
        }
    }

    pub(crate) fn tokens<'a>(&self, sql: &'a [u8]) -> Tokens<'a> {
        // The second byte of a character may look like a quote or a backslash.
        let hidden = self.charset == Charset::Shifting && !sql.is_ascii();
        let syntax = self.syntax(!hidden && !self.sql_mode.foreign);
        Cursor::with(Lexer::new(sql, syntax), Hints::default())
    }

    pub(crate) fn scanner<'a>(&self, sql: &'a [u8]) -> Scanner<'a> {
        let mode = u64::from(self.sql_mode.ansi_quotes) * ANSI_QUOTES
            + u64::from(self.sql_mode.no_backslash_escapes) * NO_BACKSLASH_ESCAPES;
        let two_bytes = QueryCharset { client: GBK, connection: GBK, server: GBK };
        let charset = (self.charset == Charset::Shifting).then_some(two_bytes);
        let session = StatusVars { sql_mode: Some(mode), charset, ..StatusVars::default() };
        Cursor::with(Lexer::in_session(sql, &session, self.flavor), WithoutNeverRun)
    }
}

/// Takes the hints out of the comments.
#[derive(Clone, Default)]
pub struct Hints {
    /// An error if a hint is not understood, or there are two.
    pub options: Option<Result<ReadOptions, BadReadOptions>>,
    unclear: bool,
}

impl Hints {
    fn read(&mut self, comment: &[u8]) {
        let Some((start, options)) = comment.trim_ascii().split_at_checked(HINT.len()) else {
            return;
        };
        if start.eq_ignore_ascii_case(HINT) {
            let hint = ReadOptions::parse(&String::from_utf8_lossy(options));
            self.options = Some(match self.options.take() {
                None => hint,
                // Middleware puts its hint before a statement that may have its own.
                Some(Ok(first)) if first.request_token.is_some() => hint.map(|own| own.or(first)),
                Some(_) => Err(BadReadOptions::Twice("the hint".to_owned())),
            });
        }
    }
}

impl Filter for Hints {
    fn next<'a>(&mut self, lexer: &mut Lexer<'a>) -> Option<Token<'a>> {
        loop {
            let token = lexer.next()?;
            self.unclear |= matches!(token, Token::Unclear(_));
            let Token::Comment(body) = token else { return Some(token) };
            self.read(body);
        }
    }
}

/// Whether a [`Token::Unclear`] was taken. It is always the last token.
pub fn took_unclear(tokens: &Tokens<'_>) -> bool {
    tokens.filter.unclear && tokens.token().is_none()
}

/// Leaves out comments, and the content of the version comment with which MariaDB's dumps begin. No server runs it.
#[derive(Clone)]
pub struct WithoutNeverRun;

impl Filter for WithoutNeverRun {
    fn next<'a>(&mut self, lexer: &mut Lexer<'a>) -> Option<Token<'a>> {
        let mut skip_to = 0;
        loop {
            let token = lexer.next()?;
            let (read, rest) = lexer.sql.split_at(lexer.at());
            match token {
                _ if lexer.span().start < skip_to => {}
                Token::Comment(_) if read.ends_with(b"99999") => {
                    let end = rest.windows(2).position(|pair| pair == b"*/");
                    skip_to = read.len() + end.unwrap_or(rest.len());
                }
                Token::Comment(_) => {}
                _ => return Some(token),
            }
        }
    }
}

/// `x'…'`, which no `sql_mode` or character set changes.
pub fn hex_literal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits: String = digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect();
    format!("x'{digits}'")
}
