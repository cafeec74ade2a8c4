//! What must exist for a while so that a server accepts a view or a column's default that names a dropped object. Pure.

use std::collections::BTreeSet;

use plimsoll_mysql::lexer::{Lexer, Token};

use crate::snapshot::{Catalog, SYSTEM_DATABASES, quoted};

const NO_DATABASE: u16 = 1049;
const NO_COLUMN: u16 = 1054;
const NO_TABLE: u16 = 1146;
const NO_FUNCTION: u16 = 1305;
pub(super) const ERRORS: [u16; 4] = [NO_DATABASE, NO_COLUMN, NO_TABLE, NO_FUNCTION];

pub(super) struct StandIn {
    /// The quoted name of the database, table or function.
    pub object: String,
    pub create: String,
    pub remove: String,
}

impl StandIn {
    pub fn new(kind: &str, object: String, body: &str) -> StandIn {
        StandIn {
            create: format!("CREATE {kind} {object}{body}"),
            remove: format!("DROP {kind} {object}"),
            object,
        }
    }
}

/// A dotted name, and the tokens after it. The server quotes all names in a view's definition.
struct Reference<'a> {
    parts: Vec<String>,
    rest: &'a [Token<'a>],
}

fn unquoted(name: &[u8]) -> String {
    String::from_utf8_lossy(name).replace("``", "`")
}

fn references<'a>(mut tokens: &'a [Token<'a>]) -> Vec<Reference<'a>> {
    let mut all = Vec::new();
    while let [first, rest @ ..] = tokens {
        tokens = rest;
        let Token::Name(name) = first else { continue };
        let mut parts = vec![unquoted(name)];
        while let [Token::Symbol(b'.'), Token::Name(name), rest @ ..] = tokens {
            parts.push(unquoted(name));
            tokens = rest;
        }
        all.push(Reference { parts, rest: tokens });
    }
    all
}

/// The number of arguments, if `tokens` follow a function's name.
fn arguments(tokens: &[Token<'_>]) -> Option<usize> {
    let (mut depth, mut commas) = (0_usize, 0);
    for (at, token) in tokens.strip_prefix(&[Token::Symbol(b'(')])?.iter().enumerate() {
        match token {
            Token::Symbol(b')') if depth == 0 => return Some(commas + usize::from(at > 0)),
            Token::Symbol(b',') if depth == 0 => commas += 1,
            Token::Symbol(b'(') => depth += 1,
            Token::Symbol(b')') => depth -= 1,
            _ => {}
        }
    }
    None
}

/// What may avoid this error of the CREATE VIEW `definition` in `database`. Some of it may exist already.
pub(super) fn for_error(
    definition: &[u8],
    database: &str,
    number: u16,
    message: &str,
) -> Vec<StandIn> {
    let tokens: Vec<Token<'_>> = Lexer::logged(definition).collect();
    let (all, mut found) = (references(&tokens), Vec::new());
    let of_database = |name: &str| StandIn::new("DATABASE", quoted(name), "");
    for Reference { parts, rest } in &all {
        let is_named = message.contains(&format!("'{}'", parts.join(".")));
        match (number, &parts[..]) {
            (NO_DATABASE, [schema, _]) if message.contains(&format!("'{schema}'")) => {
                return vec![of_database(schema)];
            }
            (NO_TABLE, [schema, table]) if is_named => {
                let name = format!("{}.{}", quoted(schema), quoted(table));
                return vec![
                    of_database(schema),
                    StandIn::new("TABLE", name, " (plimsoll_stand_in INT)"),
                ];
            }
            (NO_COLUMN, [.., table, column]) if is_named => return columns(&all, table, column),
            (NO_FUNCTION, [schema @ .., function]) if message.contains(function.as_str()) => {
                let Some(count) = arguments(rest) else { continue };
                let schema = schema.first().map_or(database, String::as_str);
                let list: Vec<String> = (0..count).map(|at| format!("p{at} INT")).collect();
                let body = format!("({}) RETURNS INT DETERMINISTIC RETURN 0", list.join(","));
                let name = format!("{}.{}", quoted(schema), quoted(function));
                found.extend([of_database(schema), StandIn::new("FUNCTION", name, &body)]);
            }
            _ => {}
        }
    }
    found
}

/// The databases and names of the sequences that a table's `definition` in `database` uses.
pub(super) fn sequences(definition: &[u8], database: &str) -> Vec<(String, String)> {
    let tokens: Vec<Token<'_>> = Lexer::logged(definition).collect();
    let used = |at: usize| match &tokens[at..] {
        [function, ..] if !["NEXTVAL", "LASTVAL", "SETVAL"].iter().any(|one| function.is(one)) => {
            None
        }
        [
            _,
            Token::Symbol(b'('),
            Token::Name(schema),
            Token::Symbol(b'.'),
            Token::Name(name),
            ..,
        ] => Some((unquoted(schema), unquoted(name))),
        [_, Token::Symbol(b'('), Token::Name(name), ..] => {
            Some((database.to_owned(), unquoted(name)))
        }
        _ => None,
    };
    (0..tokens.len()).filter_map(used).collect()
}

/// The dropped sequences that tables still use, after their databases if those are gone too.
pub(super) fn for_sequences(catalog: &Catalog) -> Vec<StandIn> {
    let mut missing: BTreeSet<(String, String)> = catalog
        .tables
        .iter()
        .flat_map(|table| sequences(&table.definition.0, &table.database))
        .filter(|(database, _)| !SYSTEM_DATABASES.contains(&format!("'{database}'")))
        .collect();
    for table in &catalog.tables {
        missing.remove(&(table.database.clone(), table.name.clone()));
    }
    let mut databases: BTreeSet<&String> = missing.iter().map(|(database, _)| database).collect();
    databases.retain(|name| {
        *name != "plimsoll" && catalog.databases.iter().all(|one| one.name != **name)
    });
    let sequence = |(database, name): &(String, String)| {
        StandIn::new("SEQUENCE", format!("{}.{}", quoted(database), quoted(name)), "")
    };
    let databases = databases.iter().map(|name| StandIn::new("DATABASE", quoted(name), ""));
    databases.chain(missing.iter().map(sequence)).collect()
}

/// The column in each table with this name or alias.
fn columns(all: &[Reference<'_>], table: &str, column: &str) -> Vec<StandIn> {
    let stand_in = |Reference { parts, rest }: &Reference<'_>| {
        let [schema, name] = &parts[..] else { return None };
        let has_alias = matches!(rest, [Token::Name(alias), ..] if unquoted(alias) == table);
        let (object, column) = (format!("{}.{}", quoted(schema), quoted(name)), quoted(column));
        (name == table || has_alias).then(|| StandIn {
            create: format!("ALTER TABLE {object} ADD {column} INT"),
            remove: format!("ALTER TABLE {object} DROP {column}"),
            object,
        })
    };
    all.iter().filter_map(stand_in).collect()
}
