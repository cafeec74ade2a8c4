//! The effects of statements about temporary tables and handlers.

use plimsoll_mysql::lexer::Token;

use super::{Change, Reader, Resource, Table};
use crate::statement::tokens::Tokens;

/// An identifier has at most 64 characters.
const NAME_MAX: usize = 256;

fn identifier(tokens: &mut Tokens<'_>) -> Option<Vec<u8>> {
    match tokens.take()? {
        Token::Word(name) | Token::Name(name) if name.len() <= NAME_MAX => Some(name.to_vec()),
        _ => None,
    }
}

/// `IF EXISTS` or `IF NOT EXISTS`
fn skip_condition(tokens: &mut Tokens<'_>) -> bool {
    let conditional = tokens.eat("IF");
    while conditional && tokens.eat("NOT|EXISTS") {}
    conditional
}

impl Reader<'_> {
    fn table(&self, tokens: &mut Tokens<'_>) -> Option<Table> {
        let first = identifier(tokens)?;
        if !tokens.eat_symbol(b'.') {
            return Some((self.database.clone()?, first));
        }
        Some((first, identifier(tokens)?))
    }

    pub(super) fn create(&mut self, tokens: &mut Tokens<'_>, temporary: bool) {
        while tokens.eat("OR|REPLACE|TEMPORARY") {}
        let table = tokens.eat("TABLE");
        self.changes.counts.tables += u64::from(table && (temporary || !self.is_mariadb()));
        if temporary {
            let known = table || tokens.eat("SEQUENCE");
            skip_condition(tokens);
            let name = self.table(tokens).filter(|_| known);
            self.push(Change::Hold(name.map_or(Resource::Unknown, Resource::TemporaryTable)));
        }
    }

    /// Without TEMPORARY, too, DROP TABLE drops the temporary table if there is one. DROP SEQUENCE does not drop
    /// a table, so it ends nothing here.
    pub(super) fn drop_tables(&mut self, tokens: &mut Tokens<'_>) {
        let temporary = tokens.eat("TEMPORARY");
        if !tokens.eat("TABLE|TABLES") {
            return;
        }
        let must_exist = !skip_condition(tokens);
        while let Some(table) = self.table(tokens) {
            if temporary && must_exist {
                self.push(Change::DropTemporary);
            }
            self.push(Change::Release(Resource::TemporaryTable(table)));
            if !tokens.eat_symbol(b',') {
                return;
            }
        }
    }

    pub(super) fn rename(&mut self, tokens: &mut Tokens<'_>) {
        if !tokens.eat("TABLE|TABLES") {
            return;
        }
        skip_condition(tokens);
        loop {
            let from = self.table(tokens).filter(|_| tokens.eat("TO"));
            let names = from.zip(self.table(tokens));
            self.push(Change::Rename(names));
            if !tokens.eat_symbol(b',') {
                return;
            }
        }
    }

    pub(super) fn alter(&mut self, tokens: &mut Tokens<'_>) {
        while tokens.eat("ONLINE|IGNORE") {}
        if !tokens.eat("TABLE") {
            return;
        }
        skip_condition(tokens);
        let mut name = self.table(tokens);
        while let Some(token) = tokens.take() {
            if token.is("RENAME") && !tokens.eat("COLUMN|INDEX|KEY") {
                tokens.eat("TO|AS");
                let new = self.table(tokens);
                self.push(Change::Rename(name.zip(new.clone())));
                name = new;
            }
        }
    }

    pub(super) fn handler(&mut self, tokens: &mut Tokens<'_>) {
        let mut name = identifier(tokens);
        if tokens.eat_symbol(b'.') {
            name = identifier(tokens);
        }
        if tokens.eat("CLOSE") {
            self.changes.list.extend(name.map(Resource::Handler).map(Change::Release));
        } else if !tokens.eat("READ") {
            let opens = tokens.eat("OPEN");
            self.changes.counts.handlers += u64::from(opens);
            tokens.eat("AS");
            let name = identifier(tokens).or(name).filter(|_| opens);
            self.push(Change::Hold(name.map_or(Resource::UnknownVariables, Resource::Handler)));
        }
    }
}
