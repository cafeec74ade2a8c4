//! Splits SQL into tokens as both flavors' lexers do. It works on bytes, not UTF-8, and copies nothing.

use std::ops::Range;

use crate::binlog::StatusVars;
use crate::charset::charset_of_collation;
use crate::flavor::Flavor;

/// Bits of `sql_mode`. MySQL has no MSSQL mode.
const ANSI_QUOTES: u64 = 1 << 2;
const MSSQL: u64 = 1 << 10;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// MariaDB skips `/*!` comments with these versions of MySQL.
const MYSQL_ONLY: Range<u32> = 50_700..100_000;

/// Why the rest of a statement cannot be read with certainty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// `/*! … */`, which some servers run and others skip.
    ExecutableComment,
    /// Malformed or ambiguous text.
    Syntax,
}

/// The session settings that decide how SQL is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Syntax {
    /// ANSI_QUOTES: `"a"` is a name.
    pub ansi_quotes: bool,
    /// Unless NO_BACKSLASH_ESCAPES is set.
    pub backslash: bool,
    /// Bytes above ASCII outside quotes are letters.
    pub utf8: bool,
    /// If false, the only token is [`Token::Unclear`].
    pub readable: bool,
}

/// A piece of SQL. White space is left out, comments are not: one may hold a hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Token<'a> {
    /// A keyword, or a name without quotes.
    Word(&'a [u8]),
    /// A quoted name without its outer quotes. Doubled quotes are still doubled.
    Name(&'a [u8]),
    /// A string without its outer quotes, and still escaped.
    Text(&'a [u8]),
    /// Digits with or without point and exponent, `0x…`, `0b…`.
    Number(&'a [u8]),
    /// The text inside `/* … */`.
    Comment(&'a [u8]),
    /// `:=`
    Assign,
    /// Any other character.
    Symbol(u8),
    /// From here on the server may parse the text differently. No token follows.
    Unclear(Doubt),
}

impl Token<'_> {
    /// Whether it is this keyword, written in capitals.
    pub fn is(&self, keyword: &str) -> bool {
        matches!(self, Token::Word(word) if word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    /// Whether it is one of these keywords.
    pub fn is_any(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.is(keyword))
    }

    /// Counts the open parentheses in `depth`. Returns their number after this token.
    pub fn nest(&self, depth: &mut usize) -> usize {
        *depth += usize::from(*self == Token::Symbol(b'('));
        *depth = depth.saturating_sub(usize::from(*self == Token::Symbol(b')')));
        *depth
    }
}

/// How a client character set departs from "bytes above ASCII are letters".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Plain,
    /// 0xA0 is white space.
    Latin1,
    /// The second byte of a character may be a backslash or a backquote, here and in the next two.
    Sjis,
    Gbk,
    Big5,
}

impl Encoding {
    fn of(charset: Option<&str>) -> Encoding {
        match charset {
            Some("latin1") => Encoding::Latin1,
            Some("sjis" | "cp932") => Encoding::Sjis,
            // The four-byte characters of gb18030 continue with digits, which need no care.
            Some("gbk" | "gb18030") => Encoding::Gbk,
            Some("big5") => Encoding::Big5,
            _ => Encoding::Plain,
        }
    }

    /// The length of the first character of `text`.
    fn width(self, text: &[u8]) -> usize {
        match (self, text) {
            (Encoding::Sjis, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0x7e | 0x80..=0xfc, ..])
            | (Encoding::Gbk, [0x81..=0xfe, 0x40..=0x7e | 0x80..=0xfe, ..])
            | (Encoding::Big5, [0xa1..=0xf9, 0x40..=0x7e | 0xa1..=0xfe, ..]) => 2,
            _ => 1,
        }
    }
}

/// An iterator over tokens. A clone looks ahead.
#[derive(Debug, Clone)]
pub struct Lexer<'a> {
    /// The whole text.
    pub sql: &'a [u8],
    at: usize,
    syntax: Syntax,
    /// Where the last token starts.
    start: usize,
    /// The server that has run the statement; see [`Lexer::in_session`].
    logged: Option<Flavor>,
    encoding: Encoding,
    /// `[a]` is a name.
    brackets: bool,
    /// Inside an executable comment.
    executing: bool,
}

impl<'a> Lexer<'a> {
    /// For a client's statement: stops with [`Token::Unclear`] wherever a server might read it differently.
    pub fn new(sql: &'a [u8], syntax: Syntax) -> Lexer<'a> {
        Lexer {
            sql,
            at: if syntax.readable { 0 } else { usize::MAX },
            syntax,
            start: 0,
            logged: None,
            encoding: Encoding::Plain,
            brackets: false,
            executing: false,
        }
    }

    /// For a statement from the binlog, under its event's `sql_mode` and character set. Returns numbers as
    /// words, because `db.1e5` names a table. Reads on through executable comments: the server turns those
    /// that are too new for it into plain comments before it logs the statement.
    pub fn in_session(sql: &'a [u8], session: &StatusVars<'_>, flavor: Flavor) -> Lexer<'a> {
        let mode = |bit: u64| session.sql_mode.unwrap_or(0) & bit != 0;
        let (ansi_quotes, backslash) = (mode(ANSI_QUOTES), !mode(NO_BACKSLASH_ESCAPES));
        let client = session.charset.and_then(|set| charset_of_collation(set.client.into()));
        Lexer {
            logged: Some(flavor),
            encoding: Encoding::of(client),
            brackets: flavor == Flavor::Mariadb && mode(MSSQL),
            ..Lexer::new(sql, Syntax { ansi_quotes, backslash, utf8: true, readable: true })
        }
    }

    /// [`Lexer::in_session`] on MariaDB, for UTF-8 and the default `sql_mode`.
    pub fn logged(sql: &'a [u8]) -> Lexer<'a> {
        Lexer::in_session(sql, &StatusVars::default(), Flavor::Mariadb)
    }

    /// The range of the last token, with its quotes.
    pub fn span(&self) -> Range<usize> {
        self.start.min(self.at())..self.at()
    }

    /// The value of the word, name or string at `span`, in the statement's character set.
    pub fn unquote(&self, span: Range<usize>) -> Vec<u8> {
        let raw = self.sql.get(span).unwrap_or_default();
        let [open @ (b'\'' | b'"' | b'`' | b'['), inside @ .., close] = raw else {
            return raw.to_vec();
        };
        let escapes = self.syntax.backslash && !self.is_name(*open);
        let (mut value, mut rest) = (Vec::new(), inside);
        while let Some((character, after)) = rest.split_at_checked(self.encoding.width(rest)) {
            rest = after;
            match (character, after) {
                ([b'\\'], [escaped, after @ ..]) if escapes => {
                    value.extend_from_slice(unescape(escaped));
                    rest = after;
                }
                ([quote], [_, after @ ..]) if quote == close => {
                    value.push(*quote);
                    rest = after;
                }
                _ => value.extend_from_slice(character),
            }
        }
        value
    }

    fn is_name(&self, quote: u8) -> bool {
        matches!(quote, b'`' | b'[') || (quote == b'"' && self.syntax.ansi_quotes)
    }

    fn is_blank(&self, byte: u8) -> bool {
        matches!(byte, b' ' | b'\t'..=b'\r') || byte == 0xa0 && self.encoding == Encoding::Latin1
    }

    /// Where the next token's search begins.
    pub fn at(&self) -> usize {
        self.at.min(self.sql.len())
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.sql.get(self.at.checked_add(ahead)?).copied()
    }

    fn unclear(&mut self, why: Doubt) -> Token<'a> {
        self.at = self.sql.len();
        Token::Unclear(why)
    }

    fn skip_line(&mut self) {
        let rest = self.sql.get(self.at..).unwrap_or_default();
        let end = rest.iter().position(|&byte| byte == b'\n');
        self.at += end.map_or(rest.len(), |end| end + 1);
    }

    fn comment(&mut self) -> Token<'a> {
        let body = self.sql.get(self.at + 2..).unwrap_or_default();
        // Whether a server runs an executable comment depends on its flavor and version.
        match self.logged {
            Some(flavor) => {
                if let Some(marker) = executable_marker(body, flavor) {
                    self.at += 2 + marker;
                    self.executing = true;
                    return Token::Comment(&[]);
                }
            }
            None if matches!(body, [b'!', ..] | [b'M' | b'm', b'!', ..]) => {
                return self.unclear(Doubt::ExecutableComment);
            }
            None => {}
        }
        let Some(end) = body.windows(2).position(|pair| pair == b"*/") else {
            return self.unclear(Doubt::Syntax);
        };
        let body = &body[..end];
        // MySQL reads the names in an optimizer's hint, and a quoted one may hold the comment's end.
        if self.logged.is_none()
            && body.starts_with(b"+")
            && body.iter().any(|byte| b"'\"`".contains(byte))
        {
            return self.unclear(Doubt::Syntax);
        }
        self.at += end + 4;
        Token::Comment(body)
    }

    fn quoted(&mut self, open: u8) -> Token<'a> {
        let is_name = self.is_name(open);
        let quote = if open == b'[' { b']' } else { open };
        let escapes = self.syntax.backslash && !is_name;
        let start = self.at + 1;
        let mut at = start;
        while let Some(&byte) = self.sql.get(at) {
            if byte == quote && self.sql.get(at + 1) == Some(&quote) || byte == b'\\' && escapes {
                at += 2;
            } else if byte == quote {
                self.at = at + 1;
                let inside = &self.sql[start..at];
                return if is_name { Token::Name(inside) } else { Token::Text(inside) };
            } else {
                at += self.encoding.width(&self.sql[at..]);
            }
        }
        self.unclear(Doubt::Syntax)
    }

    fn word(&mut self) -> Token<'a> {
        let rest = &self.sql[self.at..];
        let mut len = 0;
        while rest.get(len).is_some_and(|&byte| is_letter(byte) && !self.is_blank(byte)) {
            len += self.encoding.width(&rest[len..]);
        }
        let word = &rest[..len];
        // Outside quotes such a byte may be a letter, or a blank that separates two keywords.
        if !self.syntax.utf8 && !word.is_ascii() {
            return self.unclear(Doubt::Syntax);
        }
        self.at += word.len();
        Token::Word(word)
    }

    /// Names may begin with digits too: `2fa` is one, and `1e5INTO` is a number and a keyword.
    fn number(&mut self) -> Token<'a> {
        let rest = &self.sql[self.at..];
        let word = &rest[..run(rest, is_letter)];
        let mut len = run(rest, |byte| byte.is_ascii_digit());
        let whole = len;
        if rest.get(len) == Some(&b'.') {
            len += 1 + run(&rest[len + 1..], |byte| byte.is_ascii_digit());
        }
        len += exponent(&rest[len..]);
        let based = match word {
            [b'0', b'x', digits @ ..] => digits.iter().all(u8::is_ascii_hexdigit),
            [b'0', b'b', digits @ ..] => digits.iter().all(|bit| b"01".contains(bit)),
            _ => false,
        };
        if based {
            len = word.len();
        } else if rest.get(len).is_some_and(|&byte| is_letter(byte)) {
            return if len == whole { self.word() } else { self.unclear(Doubt::Syntax) };
        }
        self.at += len;
        Token::Number(&rest[..len])
    }
}

/// The length of `!` or `M!` with its version, if `flavor` runs the comment that continues with `body`.
fn executable_marker(body: &[u8], flavor: Flavor) -> Option<usize> {
    let (marker, rest) = match (body, flavor) {
        ([b'!', rest @ ..], _) => (1, rest),
        ([b'M', b'!', rest @ ..], Flavor::Mariadb) => (2, rest),
        _ => return None,
    };
    let digits = match (run(rest, |byte| byte.is_ascii_digit()), flavor) {
        // Fewer digits are not a version, and may start a name.
        (0..=4, _) => 0,
        (6.., Flavor::Mariadb) => 6,
        (6, Flavor::Mysql) if rest.get(6).is_some_and(u8::is_ascii_whitespace) => 6,
        _ => 5,
    };
    let version = rest[..digits].iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
    let skipped = flavor == Flavor::Mariadb && marker == 1 && MYSQL_ONLY.contains(&version);
    (!skipped).then_some(marker + digits)
}

/// What a backslash and this byte stand for in a string.
fn unescape(byte: &u8) -> &[u8] {
    match byte {
        b'0' => b"\0",
        b'b' => b"\x08",
        b'n' => b"\n",
        b'r' => b"\r",
        b't' => b"\t",
        b'Z' => b"\x1a",
        b'%' => b"\\%",
        b'_' => b"\\_",
        other => std::slice::from_ref(other),
    }
}

fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

/// The number of leading bytes that satisfy `such`.
fn run(text: &[u8], such: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|&byte| !such(byte)).unwrap_or(text.len())
}

/// The length of `e5` or `e-5`; 0 where there is none.
fn exponent(text: &[u8]) -> usize {
    let sign = match text {
        [b'e' | b'E', b'+' | b'-', ..] => 2,
        [b'e' | b'E', ..] => 1,
        _ => return 0,
    };
    match run(&text[sign..], |byte| byte.is_ascii_digit()) {
        0 => 0,
        digits => sign + digits,
    }
}

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        if self.at == usize::MAX {
            return Some(self.unclear(Doubt::Syntax));
        }
        loop {
            let byte = self.byte(0)?;
            let logged = self.logged.is_some();
            self.start = self.at;
            let blank = |byte: Option<u8>| byte.is_none_or(|b| b == b' ' || b.is_ascii_control());
            match byte {
                _ if self.is_blank(byte) => self.at += 1,
                b'#' => self.skip_line(),
                b'-' if self.byte(1) == Some(b'-') && blank(self.byte(2)) => self.skip_line(),
                b'/' if self.byte(1) == Some(b'*') => return Some(self.comment()),
                b'\'' | b'"' | b'`' => return Some(self.quoted(byte)),
                b'[' if self.brackets => return Some(self.quoted(byte)),
                b'*' if self.executing && self.byte(1) == Some(b'/') => {
                    self.at += 2;
                    self.executing = false;
                }
                b':' if self.byte(1) == Some(b'=') => {
                    self.at += 2;
                    return Some(Token::Assign);
                }
                b'0'..=b'9' if !logged => return Some(self.number()),
                b'.' if !logged && self.byte(1).is_some_and(|next| next.is_ascii_digit()) => {
                    return Some(self.number());
                }
                _ if is_letter(byte) => return Some(self.word()),
                _ if byte.is_ascii_control() && !logged => {
                    return Some(self.unclear(Doubt::Syntax));
                }
                _ => {
                    self.at += 1;
                    return Some(Token::Symbol(byte));
                }
            }
        }
    }
}
