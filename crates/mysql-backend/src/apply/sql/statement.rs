//! The kind of statement in a QUERY event, and the positions of its parts. Pure.
//!
//! A server has already accepted the text, so this follows only the head of the grammar and validates nothing.

use std::ops::Range;

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::changes::statement::changes_rows;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::sql::{Cursor, Spanned};

/// Flag of a QUERY event: its database is the statement's object, which may not exist, and not a default.
const SUPPRESS_USE: u16 = 0x8;
/// More names than any statement's objects need; the body of a procedure may have many words.
const NAMES_MAX: usize = 300;
/// The longest identifier of either flavor, in bytes of utf8.
const NAME_LEN_MAX: usize = 256;

/// The `CREATE`, `ALTER` or `DROP` statements that create, change or remove objects.
pub(crate) const DEFINING: [&str; 3] = ["CREATE", "ALTER", "DROP"];
pub(crate) const DATABASE: [&str; 2] = ["DATABASE", "SCHEMA"];
/// Single words that may stand between the verb and the kind of object.
const MODIFIERS: [&str; 6] = ["OR", "REPLACE", "TEMPORARY", "ONLINE", "IGNORE", "AGGREGATE"];

/// A possibly qualified name, in the statement's character set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Name {
    pub database: Option<Vec<u8>>,
    pub name: Vec<u8>,
    /// Its tokens.
    pub at: Range<usize>,
}

/// What a GRANT or REVOKE is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Granted {
    /// Privileges on an object, which may be `*`.
    Privileges(Name),
    Proxy,
    /// A single role.
    Role(Vec<u8>),
}

/// A logged statement. Positions are indexes of its tokens, comments left out.
#[derive(Debug)]
pub struct Statement<'a> {
    pub(crate) sql: &'a [u8],
    pub(crate) flavor: Flavor,
    /// At the start of the text.
    lexer: Lexer<'a>,
    tokens: Vec<Spanned<'a>>,
    /// The first keyword, after MariaDB's `SET STATEMENT ... FOR`.
    pub(crate) verb: usize,
    /// The account after `DEFINER =`.
    pub(crate) definer: Option<Range<usize>>,
    /// The keyword for the kind of object, such as TABLE.
    pub(crate) object: usize,
}

impl<'a> Statement<'a> {
    /// Reads `sql` as the server did in that session.
    pub fn new(sql: &'a [u8], session: &StatusVars<'_>, flavor: Flavor) -> Statement<'a> {
        let lexer = Lexer::in_session(sql, session, flavor);
        let mut rest = Cursor::new(lexer.clone());
        let (mut tokens, mut head) = (Vec::new(), rest.clone());
        head.skip_prefix();
        while let (span, Some(token)) = (rest.span(), rest.advance()) {
            tokens.push((token, span));
        }
        let verb = tokens.partition_point(|(_, span)| span.start < head.offset());
        let mut statement =
            Statement { sql, flavor, lexer, tokens, verb, definer: None, object: 0 };
        statement.find_object();
        statement
    }

    fn find_object(&mut self) {
        self.object = self.verb + 1;
        while self.is(self.verb, &DEFINING) {
            let at = self.object;
            if self.is(at, &MODIFIERS) {
                self.object += 1;
            } else if self.is(at, &["ALGORITHM"]) || self.are(at, &["SQL", "SECURITY"]) {
                self.object += 3;
            } else if self.is(at, &["DEFINER"]) {
                self.object = self.account_end(at + 2);
                self.definer = Some(at + 2..self.object);
            } else {
                break;
            }
        }
    }

    /// The number of tokens, without a final semicolon.
    pub(crate) fn len(&self) -> usize {
        (0..self.tokens.len()).rfind(|&at| !self.is_symbol(at, b';')).map_or(0, |last| last + 1)
    }

    /// A cursor at this token.
    pub(crate) fn cursor(&self, at: usize) -> Cursor<'a> {
        let mut cursor = Cursor::new(self.lexer.clone());
        (0..at).for_each(|_| _ = cursor.advance());
        cursor
    }

    /// The bytes of the text that these tokens cover.
    pub(crate) fn span(&self, tokens: Range<usize>) -> Range<usize> {
        match self.tokens.get(tokens) {
            Some([(_, only)]) => only.clone(),
            Some([(_, first), .., (_, last)]) => first.start..last.end,
            _ => self.sql.len()..self.sql.len(),
        }
    }

    /// Whether the token is one of these keywords.
    pub(crate) fn is(&self, at: usize, keywords: &[&str]) -> bool {
        self.tokens.get(at).is_some_and(|(token, _)| token.is_any(keywords))
    }

    /// Whether these keywords follow each other from `at` on.
    pub(crate) fn are(&self, at: usize, keywords: &[&str]) -> bool {
        keywords.iter().zip(at..).all(|(keyword, at)| self.is(at, &[keyword]))
    }

    pub(crate) fn is_symbol(&self, at: usize, symbol: u8) -> bool {
        self.tokens.get(at).is_some_and(|(token, _)| *token == Token::Symbol(symbol))
    }

    /// Whether the token is one of these reserved words. After `.` or `@` the same word is a name.
    pub(crate) fn is_reserved(&self, at: usize, keywords: &[&str]) -> bool {
        let follows = |symbol| at > 0 && self.is_symbol(at - 1, symbol);
        self.is(at, keywords) && !follows(b'.') && !follows(b'@')
    }

    /// The next of these reserved words outside parentheses.
    pub(crate) fn find(&self, from: usize, keywords: &[&str]) -> Option<usize> {
        let mut depth = 0;
        (from..self.tokens.len())
            .find(|&at| self.tokens[at].0.nest(&mut depth) == 0 && self.is_reserved(at, keywords))
    }

    /// The token without quotes and escapes.
    pub(crate) fn value(&self, at: usize) -> Vec<u8> {
        self.lexer.unquote(self.span(at..at + 1))
    }

    /// The token after `user`, `user@host` or `CURRENT_USER()`.
    pub(crate) fn account_end(&self, at: usize) -> usize {
        if self.is_symbol(at + 1, b'(') {
            return at + 3;
        }
        if !self.is_symbol(at + 1, b'@') {
            return at + 1;
        }
        // A host without quotes may have dots.
        let mut end = at + 3;
        while self.is_symbol(end, b'.') {
            end += 2;
        }
        end
    }

    pub(crate) fn name(&self, at: usize) -> Name {
        match self.is_symbol(at + 1, b'.') {
            // MariaDB reads `.t` as `t`.
            _ if self.is_symbol(at, b'.') => {
                Name { database: None, name: self.value(at + 1), at: at..at + 2 }
            }
            true => {
                Name { database: Some(self.value(at)), name: self.value(at + 2), at: at..at + 3 }
            }
            false => Name { database: None, name: self.value(at), at: at..at + 1 },
        }
    }

    /// The name of the first object, after `IF [NOT] EXISTS`.
    pub(crate) fn object_name(&self) -> Name {
        let mut at = self.object + 1;
        at += usize::from(self.are(self.object, &["PACKAGE", "BODY"]));
        if self.is(at, &["IF"]) {
            at += 2 + usize::from(self.is(at + 1, &["NOT"]));
        }
        self.name(at)
    }

    /// Whether it has one of these verbs and one of these kinds of object.
    pub(crate) fn does(&self, verbs: &[&str], objects: &[&str]) -> bool {
        self.is(self.verb, verbs) && self.is(self.object, objects)
    }

    /// Whether this word stands between the verb and the kind of object.
    pub(crate) fn has_modifier(&self, word: &str) -> bool {
        let end = self.definer.as_ref().map_or(self.object, |definer| definer.start);
        (self.verb..end).any(|at| self.is(at, &[word]))
    }

    /// Whether it changes accounts, roles or privileges.
    pub(crate) fn is_about_accounts(&self) -> bool {
        self.is(self.verb, &["GRANT", "REVOKE"])
            || self.does(&["CREATE", "ALTER", "DROP", "RENAME"], &["USER", "ROLE"])
            || self.does(&["SET"], &["PASSWORD"])
            || self.are(self.verb, &["SET", "DEFAULT", "ROLE"])
    }

    /// `None` for other statements, for `REVOKE ALL, GRANT OPTION` and for a list of roles.
    pub(crate) fn granted(&self) -> Option<Granted> {
        if !self.is(self.verb, &["GRANT", "REVOKE"]) {
            return None;
        }
        let end = self.find(self.verb, &["ON", "TO", "FROM"])?;
        if !self.is(end, &["ON"]) {
            let option = self.are(self.object, &["ADMIN", "OPTION", "FOR"]);
            let role = self.object + if option { 3 } else { 0 };
            return (role + 1 == end).then(|| Granted::Role(self.value(role)));
        }
        if self.is(end - 1, &["PROXY"]) {
            return Some(Granted::Proxy);
        }
        let last = self.find(end, &["TO", "FROM"])? - 1;
        let qualified = self.is_symbol(last - 1, b'.');
        Some(Granted::Privileges(self.name(if qualified { last - 2 } else { last })))
    }

    /// Every name that the statement may refer to: its words and quoted names, in its character set. Extra names are
    /// harmless, but missing ones are not.
    pub(crate) fn names(&self) -> impl Iterator<Item = Vec<u8>> {
        let tokens = self.tokens.iter();
        let names = tokens.filter(|(token, _)| matches!(token, Token::Word(_) | Token::Name(_)));
        let names = names.map(|(_, span)| self.lexer.unquote(span.clone()));
        names.filter(|name| !name.is_empty() && name.len() <= NAME_LEN_MAX).take(NAMES_MAX)
    }

    /// Whether the statement changes rows: DML, or CREATE TABLE ... SELECT in statement format.
    pub(crate) fn changes_rows(&self) -> bool {
        changes_rows(self.lexer.clone())
    }

    /// The name of the first object, as it is written.
    pub(crate) fn object_text(&self) -> &[u8] {
        self.sql.get(self.span(self.object_name().at)).unwrap_or_default()
    }

    /// Whether the event's database, or its lack of one, is the default database. `flags` are the event's.
    ///
    /// ALTER DATABASE may omit the name, yet both flavors log it with [`SUPPRESS_USE`].
    pub(crate) fn uses_database(&self, flags: u16) -> bool {
        flags & SUPPRESS_USE == 0 || self.does(&["ALTER"], &DATABASE)
    }

    /// Whether it creates, changes or drops a trigger or a scheduled event.
    pub(crate) fn is_about_triggers(&self) -> bool {
        self.does(&DEFINING, &["TRIGGER", "EVENT"])
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use plimsoll_mysql::binlog::QueryCharset;

    use super::*;

    pub fn read(sql: &str) -> Statement<'_> {
        Statement::new(sql.as_bytes(), &StatusVars::default(), Flavor::Mariadb)
    }

    fn names(sql: &[u8], sql_mode: u64, client: u16, flavor: Flavor) -> Vec<Vec<u8>> {
        let charset = Some(QueryCharset { client, connection: client, server: 45 });
        let session = StatusVars { sql_mode: Some(sql_mode), charset, ..StatusVars::default() };
        Statement::new(sql, &session, flavor).names().collect()
    }

    #[test]
    fn names_follow_sql_mode_and_character_set() {
        let (utf8, latin1, sjis, gbk, big5) = (45, 8, 13, 28, 1);
        type Case<'a> = (&'a [u8], u64, u16, &'a [&'a [u8]]);
        let cases: [Case<'_>; 10] = [
            (b"`d``1`.t2 'x y' \"q\" /* z */ -- w\n--\tv\n# u\ne", 0, utf8, &[b"d`1", b"t2", b"e"]),
            (b"\"q\"\"\\\" a", 4, utf8, &[b"q\"\\", b"a"]),
            (b"'\\' a '' b", 1 << 20, utf8, &[b"a", b"b"]),
            (b"'\\' a ' b", 0, utf8, &[b"b"]),
            (b"[a]]b] c", 1 << 10, utf8, &[b"a]b", b"c"]),
            (b"'\x95\\' `\x95`` \x95\\a", 0, sjis, &[b"\x95`", b"\x95\\a"]),
            (b"'\xbf\\' a", 0, gbk, &[b"a"]),
            (b"'\xb3\\' a", 0, big5, &[b"a"]),
            (b"a\xa0\xe9", 0, latin1, &[b"a", b"\xe9"]),
            (b"d.1e5, d.2fa", 0, utf8, &[b"d", b"1e5", b"d", b"2fa"]),
        ];
        for (sql, mode, client, expected) in cases {
            assert_eq!(
                names(sql, mode, client, Flavor::Mariadb),
                expected,
                "{}",
                sql.escape_ascii()
            );
        }
    }

    #[test]
    fn executable_comments_depend_on_the_flavor() {
        let sql = b"/*!50001a*/ /*+ 'h' */ /*M!100100 b */ /*!80016 c */ /*!3d*/ /* 99999 e */";
        assert_eq!(names(sql, 0, 45, Flavor::Mariadb), [&b"a"[..], b"b", b"3d"]);
        assert_eq!(names(sql, 0, 45, Flavor::Mysql), [&b"a"[..], b"c", b"3d"]);
    }

    #[test]
    fn statements_that_change_rows_are_known() {
        for (sql, changes) in [
            ("insert into t values (1)", true),
            ("/* hint */ UPDATE t SET a=1", true),
            ("SET STATEMENT max_statement_time=(1) FOR DELETE FROM t", true),
            ("create table t as select * from u", true),
            ("create table view as select 1", true),
            ("create table if not exists t (select 1)", true),
            ("create table t (a int default 1 comment 'select')", false),
            ("create table `select` (a int)", false),
            ("create table d.select (a int)", false),
            ("create view v as select * from t", false),
            (
                "CREATE ALGORITHM=MERGE DEFINER=`r`@`h` SQL SECURITY DEFINER VIEW v AS SELECT 1",
                false,
            ),
            ("CREATE DEFINER=`r`@`h` TRIGGER t BEFORE INSERT ON t FOR EACH ROW SELECT 1", false),
            (
                "CREATE DEFINER=`r`@`h` PROCEDURE p() BEGIN CREATE TEMPORARY TABLE x SELECT 1; END",
                false,
            ),
            ("alter table t add b int", false),
            ("TRUNCATE TABLE t", false),
            ("grant select on *.* to u", false),
            ("", false),
        ] {
            assert_eq!(read(sql).changes_rows(), changes, "{sql}");
        }
    }

    #[test]
    fn alter_database_uses_the_default_database() {
        for (sql, uses) in [
            ("alter database character set cp1251", true),
            ("--\tit's\n/*!40100 ALTER SCHEMA COLLATE latin1_bin */", true),
            ("SET STATEMENT lock_wait_timeout=1 FOR ALTER DATABASE COMMENT 'x'", true),
            ("CREATE DATABASE d COMMENT 'alter database'", false),
            ("DROP DATABASE d", false),
        ] {
            assert_eq!(read(sql).uses_database(SUPPRESS_USE), uses, "{sql}");
        }
    }

    #[test]
    fn triggers_and_events_are_known_by_position() {
        for (sql, about) in [
            (
                "create definer=`r`@`h` trigger t before insert on table_t for each row set @a=1",
                true,
            ),
            ("CREATE OR REPLACE TRIGGER t AFTER DELETE ON x FOR EACH ROW SET @a=1", true),
            ("drop trigger if exists t", true),
            ("CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO SELECT 1", true),
            ("alter definer=view@10.0.0.1 event e enable", true),
            ("create table event (trigger_at int)", false),
            ("create index event on t (a)", false),
            ("create user event", false),
            ("create definer=event@h procedure event() select 1", false),
            ("grant trigger, event on *.* to u", false),
        ] {
            assert_eq!(read(sql).is_about_triggers(), about, "{sql}");
        }
    }

    #[test]
    fn grants_name_their_object() {
        let on = |database: Option<&str>, name: &str, at| {
            Some(Granted::Privileges(Name {
                database: database.map(Into::into),
                name: name.into(),
                at,
            }))
        };
        for (sql, granted) in [
            ("GRANT 'it''s\\n' TO u", Some(Granted::Role(b"it's\n".to_vec()))),
            ("REVOKE ADMIN OPTION FOR admin FROM u", Some(Granted::Role(b"admin".to_vec()))),
            ("grant proxy on a@h to b", Some(Granted::Proxy)),
            ("grant proxy to b", Some(Granted::Role(b"proxy".to_vec()))),
            ("GRANT SELECT (`on`) ON TABLE d.to TO u", on(Some("d"), "to", 7..10)),
            ("REVOKE SELECT ON * FROM u", on(None, "*", 3..4)),
            ("REVOKE ALL, GRANT OPTION FROM u", None),
        ] {
            assert_eq!(read(sql).granted(), granted, "{sql}");
        }
    }
}
