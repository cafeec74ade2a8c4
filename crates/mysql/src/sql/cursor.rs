//! Walks over the tokens of SQL, one token ahead. A clone looks further ahead.

use std::iter::from_fn;
use std::ops::Range;

use super::lexer::{Lexer, Token};

/// A token and its bytes in the text.
pub type Spanned<'a> = (Token<'a>, Range<usize>);

/// Chooses the tokens that a [`Cursor`] stops at. `()` leaves out comments.
pub trait Filter: Clone {
    /// Reads up to the next such token.
    fn next<'a>(&mut self, lexer: &mut Lexer<'a>) -> Option<Token<'a>>;
}

impl Filter for () {
    fn next<'a>(&mut self, lexer: &mut Lexer<'a>) -> Option<Token<'a>> {
        lexer.find(|token| !matches!(token, Token::Comment(_)))
    }
}

/// A position at a token. `is…` and `at…` test that token, and `eat…` also moves if the test holds.
#[derive(Debug, Clone)]
pub struct Cursor<'a, F = ()> {
    /// Has just read `token`.
    lexer: Lexer<'a>,
    token: Option<Token<'a>>,
    previous_end: usize,
    /// Has seen the text up to the end of the current token.
    pub filter: F,
}

impl<'a> Cursor<'a> {
    /// At the first token, with comments left out.
    pub fn new(lexer: Lexer<'a>) -> Self {
        Cursor::with(lexer, ())
    }
}

impl<'a, F: Filter> Cursor<'a, F> {
    /// At the first token that `filter` lets through.
    pub fn with(mut lexer: Lexer<'a>, mut filter: F) -> Self {
        Cursor { previous_end: lexer.at(), token: filter.next(&mut lexer), lexer, filter }
    }

    /// The current token, which may be `;`.
    pub fn token(&self) -> Option<Token<'a>> {
        self.token
    }

    /// Moves past the current token, even `;`, and returns it.
    pub fn advance(&mut self) -> Option<Token<'a>> {
        self.previous_end = self.lexer.at();
        std::mem::replace(&mut self.token, self.filter.next(&mut self.lexer))
    }

    /// As [`Cursor::advance`], but stops at the end of the statement.
    pub fn take(&mut self) -> Option<Token<'a>> {
        if self.at(b';') { None } else { self.advance() }
    }

    /// Takes the tokens up to the end of the statement.
    pub fn statement(&mut self) -> impl Iterator<Item = Token<'a>> {
        from_fn(|| self.take())
    }

    /// As [`Cursor::take`], with the token's position.
    pub fn take_spanned(&mut self) -> Option<Spanned<'a>> {
        let span = self.span();
        Some((self.take()?, span))
    }

    /// Moves past any `;`. Returns whether a token follows.
    pub fn begin_statement(&mut self) -> bool {
        while self.eat_symbol(b';') {}
        self.token.is_some()
    }

    /// Moves to the end of the statement.
    pub fn skip_statement(&mut self) {
        while self.take().is_some() {}
    }

    /// Moves to the next statement, if there is one. The rest of the last statement is not read.
    pub fn next_statement(&mut self) -> bool {
        self.rest().contains(&b';') && {
            self.skip_statement();
            self.begin_statement()
        }
    }

    /// Moves past MariaDB's `SET STATEMENT … FOR`, which may be repeated. Returns whether there was one.
    pub fn skip_prefix(&mut self) -> bool {
        let start = self.previous_end;
        while self.is("SET STATEMENT") && self.attempt(Self::prefix).is_some() {}
        self.previous_end != start
    }

    /// A value may contain FOR too, in parentheses or in the name of a user variable.
    fn prefix(&mut self) -> Option<()> {
        let (mut depth, mut in_variable) = (0, false);
        loop {
            let adjacent = self.previous_end == self.offset();
            let token = self.take()?;
            in_variable = token == Token::Symbol(b'@')
                || in_variable && adjacent && matches!(token, Token::Word(_) | Token::Symbol(b'.'));
            if token.nest(&mut depth) == 0 && token.is("FOR") && !in_variable {
                return (!self.at_end()).then_some(());
            }
        }
    }

    /// A cursor at the next token.
    pub fn ahead(&self) -> Self {
        let mut ahead = self.clone();
        ahead.advance();
        ahead
    }

    /// The tokens from the current one to the end of the text, without comments. Bypasses the filter.
    pub fn upcoming(&self) -> impl Iterator<Item = Token<'a>> + Clone + use<'a, F> {
        let mut lexer = self.lexer.clone();
        self.token.into_iter().chain(from_fn(move || ().next(&mut lexer)))
    }

    /// The bytes of the current token. Empty at the end of the text.
    pub fn span(&self) -> Range<usize> {
        self.offset()..self.lexer.at()
    }

    /// Where the current token starts.
    pub fn offset(&self) -> usize {
        if self.token.is_some() { self.lexer.span().start } else { self.lexer.sql.len() }
    }

    /// Where the previous token ends.
    pub fn previous_end(&self) -> usize {
        self.previous_end
    }

    /// The text from the current token on.
    pub fn rest(&self) -> &'a [u8] {
        &self.lexer.sql[self.offset()..]
    }

    /// The text from `offset` to the end of the previous token.
    pub fn since(&self, offset: usize) -> &'a [u8] {
        self.lexer.sql.get(offset..self.previous_end).unwrap_or_default()
    }

    /// Whether the current token is this symbol.
    pub fn at(&self, symbol: u8) -> bool {
        self.token == Some(Token::Symbol(symbol))
    }

    /// At the end of a statement.
    pub fn at_end(&self) -> bool {
        matches!(self.token, None | Some(Token::Symbol(b';')))
    }

    /// At the end of an item of a list.
    pub fn at_item_end(&self) -> bool {
        self.at_end() || self.at(b',') || self.at(b')')
    }

    /// Whether these keywords follow. A blank separates keywords, and `|` alternatives for one keyword.
    pub fn is(&self, keywords: &str) -> bool {
        let Some(Token::Word(word)) = self.token else { return false };
        let (first, rest) = keywords.split_once(' ').unwrap_or((keywords, ""));
        first.split('|').any(|keyword| word.eq_ignore_ascii_case(keyword.as_bytes()))
            && (rest.is_empty() || self.ahead().is(rest))
    }

    /// Whether [`Cursor::is`] holds for one of the choices.
    pub fn is_any(&self, choices: &[&str]) -> bool {
        choices.iter().any(|keywords| self.is(keywords))
    }

    /// Moves past these keywords if all of them follow.
    pub fn eat(&mut self, keywords: &str) -> bool {
        self.is(keywords) && keywords.split(' ').all(|_| self.advance().is_some())
    }

    /// Moves past the first choice that follows.
    pub fn eat_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|keywords| self.eat(keywords))
    }

    /// Moves past this symbol if it follows.
    pub fn eat_symbol(&mut self, symbol: u8) -> bool {
        self.at(symbol) && self.advance().is_some()
    }

    /// [`Cursor::eat`], for `?`.
    pub fn expect(&mut self, keywords: &str) -> Option<()> {
        self.eat(keywords).then_some(())
    }

    /// [`Cursor::eat_symbol`], for `?`.
    pub fn expect_symbol(&mut self, symbol: u8) -> Option<()> {
        self.eat_symbol(symbol).then_some(())
    }

    /// Runs `read`, and moves only if it succeeds.
    pub fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut ahead = self.clone();
        let result = read(&mut ahead)?;
        *self = ahead;
        Some(result)
    }

    /// The token at `span` without quotes and escapes.
    pub fn unquote(&self, span: Range<usize>) -> Vec<u8> {
        self.lexer.unquote(span)
    }

    /// The current token without quotes and escapes.
    pub fn value(&self) -> Vec<u8> {
        self.unquote(self.span())
    }

    /// Takes a word or a quoted name, in the statement's character set.
    pub fn identifier(&mut self) -> Option<Vec<u8>> {
        let name = matches!(self.token?, Token::Word(_) | Token::Name(_)).then(|| self.value())?;
        self.advance().map(|_| name)
    }

    /// Takes `name` or `database.name`.
    pub fn qualified_identifier(&mut self) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
        let first = self.identifier()?;
        Some(if self.eat_symbol(b'.') { (Some(first), self.identifier()?) } else { (None, first) })
    }

    /// [`Cursor::identifier`], in UTF-8 text.
    pub fn name(&mut self) -> Option<String> {
        self.identifier().map(text)
    }

    /// [`Cursor::qualified_identifier`], in UTF-8 text. MariaDB reads `.name` as `name`.
    pub fn qualified_name(&mut self) -> Option<(Option<String>, String)> {
        self.eat_symbol(b'.');
        self.qualified_identifier().map(|(database, name)| (database.map(text), text(name)))
    }

    /// Takes a string, in UTF-8 text.
    pub fn string(&mut self) -> Option<String> {
        let value = matches!(self.token?, Token::Text(_)).then(|| self.value())?;
        self.advance().map(|_| text(value))
    }

    /// Takes a name or a string, in UTF-8 text.
    pub fn name_or_string(&mut self) -> Option<String> {
        self.name().or_else(|| self.string())
    }

    /// Takes a decimal integer that the lexer has returned as a word.
    pub fn integer(&mut self) -> Option<u64> {
        self.attempt(|sql| sql.name()?.parse().ok())
    }

    /// Items with commas between them.
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat_symbol(b',') {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// A list in parentheses.
    pub fn tuple<T>(&mut self, item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.expect_symbol(b'(')?;
        let items = self.list(item)?;
        self.expect_symbol(b')').map(|()| items)
    }

    /// Moves past one token, or past a parenthesis with its content.
    pub fn skip(&mut self) {
        let mut depth = 0;
        while let Some(token) = self.token {
            self.advance();
            if token.nest(&mut depth) == 0 {
                return;
            }
        }
    }

    /// Moves to the end of an item of a list.
    pub fn skip_item(&mut self) {
        while !self.at_item_end() {
            self.skip();
        }
    }

    /// Moves past the next occurrence of these keywords, or else to the end of the text.
    pub fn skip_past(&mut self, keywords: &str) -> bool {
        while !self.is(keywords) && self.advance().is_some() {}
        self.eat(keywords)
    }
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8_lossy(&bytes).into_owned()
}
