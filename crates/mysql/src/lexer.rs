//! SQL to tokens, as both families' own lexers cut it. Bytes, not UTF-8; nothing is copied.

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
    /// A name in quotes, as it stands between them: doubled quotes are still doubled.
    Name(&'a [u8]),
    /// A string, as it stands between its quotes.
    Text(&'a [u8]),
    /// Digits with or without point and exponent, `0x…`, `0b…`.
    Number(&'a [u8]),
    /// What stands in `/* … */`.
    Comment(&'a [u8]),
    /// `:=`
    Assign,
    /// Any other letter.
    Symbol(u8),
    /// From here on the server may read something else than we do. Nothing follows.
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
}

/// Cuts one token after another. A clone looks ahead.
#[derive(Debug, Clone)]
pub struct Lexer<'a> {
    sql: &'a [u8],
    at: usize,
    syntax: Syntax,
    /// See [`Lexer::logged`].
    logged: bool,
}

impl<'a> Lexer<'a> {
    /// For a client's statement: stops with [`Token::Unclear`] wherever a server might read it differently.
    pub fn new(sql: &'a [u8], syntax: Syntax) -> Lexer<'a> {
        Lexer { sql, at: if syntax.readable { 0 } else { usize::MAX }, syntax, logged: false }
    }

    /// For a statement from the binlog, which a server has already run. Reads on through executable
    /// comments, and returns numbers as words, because `db.1e5` names a table.
    pub fn logged(sql: &'a [u8]) -> Lexer<'a> {
        let syntax = Syntax { ansi_quotes: false, backslash: true, utf8: true, readable: true };
        Lexer { sql, at: 0, syntax, logged: true }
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
        // Run by some servers, and skipped by others: by family and version.
        if let Some(marker) = [&b"!"[..], b"M!", b"m!"].iter().find(|one| body.starts_with(one)) {
            if self.logged {
                let version = run(&body[marker.len()..], |byte| byte.is_ascii_digit());
                // Fewer digits are not a version, and may start a name.
                self.at += 2 + marker.len() + if version >= 5 { version.min(6) } else { 0 };
                return Token::Comment(&[]);
            }
            return self.unclear(Doubt::ExecutableComment);
        }
        let Some(end) = body.windows(2).position(|pair| pair == b"*/") else {
            return self.unclear(Doubt::Syntax);
        };
        let body = &body[..end];
        // MySQL reads the names in an optimizer's hint, and a quoted one may hold the comment's end.
        if !self.logged && body.starts_with(b"+") && body.iter().any(|byte| b"'\"`".contains(byte))
        {
            return self.unclear(Doubt::Syntax);
        }
        self.at += end + 4;
        Token::Comment(body)
    }

    fn quoted(&mut self, quote: u8) -> Token<'a> {
        let is_name = quote == b'`' || (quote == b'"' && self.syntax.ansi_quotes);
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
                at += 1;
            }
        }
        self.unclear(Doubt::Syntax)
    }

    fn word(&mut self) -> Token<'a> {
        let rest = &self.sql[self.at..];
        let word = &rest[..run(rest, is_letter)];
        // Outside of quotes such a byte may be a letter, or a blank that parts two keywords.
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

fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

/// How many bytes at the beginning are such.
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
            let blank = |byte: Option<u8>| byte.is_none_or(|b| b == b' ' || b.is_ascii_control());
            match byte {
                b' ' | b'\t'..=b'\r' => self.at += 1,
                b'#' => self.skip_line(),
                b'-' if self.byte(1) == Some(b'-') && blank(self.byte(2)) => self.skip_line(),
                b'/' if self.byte(1) == Some(b'*') => return Some(self.comment()),
                b'\'' | b'"' | b'`' => return Some(self.quoted(byte)),
                b':' if self.byte(1) == Some(b'=') => {
                    self.at += 2;
                    return Some(Token::Assign);
                }
                b'0'..=b'9' if !self.logged => return Some(self.number()),
                b'.' if !self.logged && self.byte(1).is_some_and(|next| next.is_ascii_digit()) => {
                    return Some(self.number());
                }
                _ if is_letter(byte) => return Some(self.word()),
                _ if byte.is_ascii_control() && !self.logged => {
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
