//! Converts a logged statement to Unicode.
//!
//! A statement is logged in the client's character set, with two exceptions. A literal with an
//! introducer, such as `_utf8mb4'é'`, is in that character set. And what the server writes itself is
//! UTF-8, although the event still names the client's character set.

use wal::TransactionClass;

use super::Dialect;
use super::legacy_charset::{characters, decode_legacy};
use crate::binlog::{Event, EventFlags, QueryEvent, StatusVars};
use crate::charset::Charset;
use crate::flavor::Flavor;
use crate::lexer::{Lexer, Token};

/// Flag of a QUERY event: the statement may depend on its connection, as through a temporary table.
pub const THREAD_SPECIFIC: EventFlags = EventFlags(0x4);

/// How MySQL starts the account statements that it rewrites for the binlog.
const REWRITTEN: [&str; 4] = ["CREATE USER ", "ALTER USER ", "GRANT ", "SET PASSWORD "];

/// The statement of `query`, which is the content of `event`. Invalid bytes become U+FFFD.
pub(crate) fn decode(
    event: &Event,
    query: &QueryEvent<'_>,
    class: TransactionClass,
    dialect: Dialect,
) -> String {
    let session = query.session().unwrap_or_default();
    let client = session.charset.and_then(|charset| Charset::of_collation(charset.client.into()));
    let Some(client) = client.or(Charset::named(b"utf8mb4")) else { return String::new() };
    // CREATE TABLE … SELECT, and CREATE TABLE … LIKE a temporary table, are logged as SHOW CREATE TABLE.
    let generated = class == TransactionClass::CreateSelect
        || event.header.flags.has(THREAD_SPECIFIC) && query.text.starts_with(b"CREATE TABLE ")
        || !dialect.mariadb && REWRITTEN.iter().any(|one| query.text.starts_with(one.as_bytes()));
    match std::str::from_utf8(query.text) {
        Ok(text) if generated || client.is_utf8() => text.to_owned(),
        _ => convert(query.text, client, &session, dialect.mariadb),
    }
}

fn convert(sql: &[u8], client: Charset, session: &StatusVars<'_>, mariadb: bool) -> String {
    let header = sql.get(..header_len(sql, mariadb)).and_then(|part| str::from_utf8(part).ok());
    let mut text = header.unwrap_or_default().to_owned();
    let sql = sql.get(text.len()..).unwrap_or_default();
    let flavor = if mariadb { Flavor::Mariadb } else { Flavor::Mysql };
    let mut lexer = Lexer::in_session(sql, session, flavor);
    let (mut done, mut introducer) = (0, None);
    while let Some(token) = lexer.next() {
        if let Token::Text(quoted) | Token::Name(quoted) = token {
            let end = lexer.at().saturating_sub(1);
            let start = end.saturating_sub(quoted.len());
            push_unquoted(&mut text, client, sql.get(done..start).unwrap_or_default());
            push(&mut text, introducer.unwrap_or(client), sql.get(start..end).unwrap_or_default());
            done = end;
        }
        introducer = match token {
            Token::Word([b'_', name @ ..]) => Charset::named(name),
            _ => None,
        };
    }
    push_unquoted(&mut text, client, sql.get(done..).unwrap_or_default());
    text
}

/// Length of what the server wrote at the start of a view or stored program: the definer, and on MySQL
/// also the name of a view or routine.
fn header_len(sql: &[u8], mariadb: bool) -> usize {
    let mut lexer = Lexer::logged(sql);
    let (mut has_definer, mut is_view) = (false, false);
    while let Some(token) = lexer.next() {
        has_definer |= token == Token::Word(b"DEFINER");
        is_view |= token.is("VIEW");
        if token.is_any(&["AS", "TRIGGER", "EVENT", "TABLE"])
            || token == Token::Symbol(b'(') && !is_view
            || mariadb && token.is_any(&["VIEW", "PROCEDURE", "FUNCTION", "PACKAGE"])
        {
            return if has_definer { lexer.at() } else { 0 };
        }
    }
    0
}

/// Outside quotes ASCII is syntax, even in swe7, which has letters in the place of some symbols.
fn push_unquoted(text: &mut String, charset: Charset, bytes: &[u8]) {
    match str::from_utf8(bytes) {
        Ok(ascii) if ascii.is_ascii() => text.push_str(ascii),
        _ => push(text, charset, bytes),
    }
}

fn push(text: &mut String, charset: Charset, bytes: &[u8]) {
    if charset.is_utf8() || charset.is_binary() {
        return text.push_str(&String::from_utf8_lossy(bytes));
    }
    let exact = |bytes| charset.text(bytes).or_else(|| decode_legacy(charset.name(), bytes));
    match exact(bytes) {
        Some(whole) => text.push_str(&whole),
        None => text.extend(
            characters(charset.name(), bytes).map(|code| exact(code).unwrap_or("\u{fffd}".into())),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::QueryCharset;

    #[test]
    fn each_part_is_read_in_its_character_set() {
        for (client, sql, expected) in [
            ("latin1", &b"DROP TABLE `\xc3\xa9`, \xe9"[..], "DROP TABLE `Ã©`, é"),
            ("sjis", b"'\x95\x5c' _utf8'\xc3\xa9' `\x81\x60`", "'表' _utf8'é' `\u{301c}`"),
            (
                "utf8mb4",
                b"'\xc3\xa9' _LATIN1 '\xe9' _binary'\xff'",
                "'é' _LATIN1 'é' _binary'\u{fffd}'",
            ),
            ("cp1251", b"'\xe0\x98", "'а\u{fffd}"),
            ("swe7", b"`a{`@'['", "`aä`@'Ä'"),
            (
                "cp1251",
                b"CREATE DEFINER=`\xd0\x94`@`%` PROCEDURE `\xd0\x94`() SELECT '\xe0'",
                "CREATE DEFINER=`Д`@`%` PROCEDURE `Д`() SELECT 'а'",
            ),
        ] {
            let client = Charset::named(client.as_bytes()).unwrap();
            let id = (1..100).find(|&id| Charset::of_collation(id.into()) == Some(client)).unwrap();
            let charset = Some(QueryCharset { client: id, connection: id, server: id });
            let session = StatusVars { charset, ..StatusVars::default() };
            assert_eq!(convert(sql, client, &session, false), expected);
        }
    }
}
