//! What a packet may do to the data: decides whether it is retried after a failover, and held in a switchover.

use plimsoll_mysql::lexer::Token;

use super::judge::READS;
use super::tokens::Scanner;
use super::words::{Call, call};
use super::{Facts, is_local};

/// They read no table of the application, unless their expressions do.
#[rustfmt::skip]
const HARMLESS: [&str; 12] = [
    "DEALLOCATE", "DESC", "DESCRIBE", "DO", "EXPLAIN", "GET", "PREPARE", "RELEASE", "ROLLBACK", "SAVEPOINT",
    "SHOW", "USE",
];

/// The default is a packet that concerns only its session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Impact {
    /// It may write, or change the server.
    pub writes: bool,
    /// It reads tables. One may be a view that calls a function that writes.
    pub tables: bool,
    /// It may commit the open transaction, or begin one.
    pub boundary: bool,
}

impl Impact {
    pub const WRITES: Impact = Impact { writes: true, tables: true, boundary: true };

    pub fn of(sql: &[u8], facts: &Facts) -> Impact {
        let (mut tokens, mut impact) = (facts.scanner(sql), Impact::default());
        loop {
            if !impact.add(&mut tokens, facts) {
                return Impact::WRITES;
            }
            if !tokens.next_statement() {
                return impact;
            }
        }
    }

    /// Whether it can run twice outside a transaction.
    pub fn is_repeatable(self) -> bool {
        !self.writes && !self.tables
    }

    /// Adds one statement. `false` if it may write.
    fn add(&mut self, tokens: &mut Scanner<'_>, facts: &Facts) -> bool {
        while tokens.eat_symbol(b'(') {}
        let Some(first) = tokens.take() else { return true };
        let begins = first.is("START") && tokens.eat("TRANSACTION")
            || first.is("BEGIN") && (tokens.at_end() || tokens.eat("WORK"));
        if begins || first.is_any(&["COMMIT", "LOCK", "UNLOCK"]) {
            self.boundary = true;
            return true;
        }
        if first.is("SET") && tokens.eat("STATEMENT") {
            return tokens.statement().any(|token| token.is("FOR"))
                && tokens.eat_any(&READS)
                && self.add_expressions(Token::Word(b"SELECT"), tokens, facts);
        }
        self.tables |= first.is_any(&["HANDLER", "TABLE"]);
        (first.is_any(&READS) || first.is_any(&HARMLESS) || first.is_any(&["HANDLER", "SET"]))
            && self.add_expressions(first, tokens, facts)
    }

    fn add_expressions(
        &mut self,
        first: Token<'_>,
        tokens: &mut Scanner<'_>,
        facts: &Facts,
    ) -> bool {
        let (mut before, mut in_from) = (first, false);
        let (sets, mut selects) = (first.is("SET"), !first.is_any(&["PREPARE", "SHOW"]));
        let (mut in_target, mut depth) = (sets, 0_usize);
        while let Some(token) = tokens.take() {
            let writes = match token {
                Token::Unclear(_) => true,
                Token::Word(_) if token.is_any(&["NEXTVAL", "SETVAL"]) => true,
                Token::Word(name) if tokens.at(b'(') => {
                    before == Token::Symbol(b'.') || call(name, facts.flavor) == Call::Unknown
                }
                Token::Name(_) => tokens.at(b'('),
                _ if token.is_any(&[
                    "DEFAULT",
                    "GLOBAL",
                    "PASSWORD",
                    "PERSIST",
                    "PERSIST_ONLY",
                ]) =>
                {
                    in_target && !before.is("NAMES")
                }
                _ if token.is("UPDATE") => !before.is("FOR"),
                _ if token.is("VALUE") => before.is("NEXT"),
                _ => token.is_any(&["DELETE", "DUMPFILE", "INSERT", "OUTFILE", "REPLACE"]),
            };
            if writes {
                return false;
            }
            token.nest(&mut depth);
            match token {
                Token::Symbol(b'=') | Token::Assign => in_target = false,
                Token::Symbol(b',') => in_target = sets && depth == 0,
                Token::Word(name) | Token::Name(name) if in_target => {
                    self.boundary |= name.eq_ignore_ascii_case(b"autocommit");
                }
                _ => {}
            }
            selects |= token.is("SELECT");
            let names_table = token.is_any(&["FROM", "JOIN", "STRAIGHT_JOIN", "TABLE"]);
            if selects && (names_table || in_from && token == Token::Symbol(b',')) {
                in_from = true;
                self.tables |= !is_system_table(tokens.clone());
            }
            in_from &= !(depth == 0 && token.is_any(&["GROUP", "LIMIT", "ORDER", "WHERE"]));
            before = token;
        }
        true
    }
}

fn is_system_table(mut tokens: Scanner<'_>) -> bool {
    tokens.eat("DUAL") || tokens.identifier().is_some_and(|name| is_local(&name)) && tokens.at(b'.')
}

/// Whether the packet is `SHOW [FULL] PROCESSLIST` and nothing else.
pub fn is_process_list(sql: &[u8], facts: &Facts) -> bool {
    let mut tokens = facts.scanner(sql);
    tokens.eat_any(&["SHOW PROCESSLIST", "SHOW FULL PROCESSLIST"]) && !tokens.next_statement()
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::server::Flavor;

    use super::*;

    #[test]
    fn every_statement_of_a_packet_counts() {
        let nothing = Impact::default();
        let (tables, boundary) =
            (Impact { tables: true, ..nothing }, Impact { boundary: true, ..nothing });
        for (expected, packets) in [
            (
                nothing,
                "/*!40101 SET NAMES utf8 */; USE d|SET a=CONCAT('', @@GLOBAL.a), b=DEFAULT|ROLLBACK",
            ),
            (
                nothing,
                "SHOW CREATE TABLE t|SELECT a, b FROM information_schema.tables ORDER BY a, b",
            ),
            (
                tables,
                "SELECT * FROM t FOR UPDATE|SET @a=(SELECT 1 FROM v)|SELECT 1 FROM mysql.user, v",
            ),
            (boundary, "BEGIN|SET @a=1, @@autocommit=1|DO 1; COMMIT"),
            (
                Impact::WRITES,
                "SELECT @a; DROP TABLE t|SET @a=f()|SET a=1, @@GLOBAL.b=2|DO NEXTVAL(s)",
            ),
            (
                Impact::WRITES,
                "BEGIN NOT ATOMIC END|SET STATEMENT a=1 FOR DROP TABLE t|SET PASSWORD='a'",
            ),
        ] {
            for sql in packets.split('|') {
                assert_eq!(
                    Impact::of(sql.as_bytes(), &Facts::new(Flavor::Mariadb)),
                    expected,
                    "{sql}"
                );
            }
        }
    }
}
