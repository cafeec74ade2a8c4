//! The user variables whose earlier values a packet reads. Pure.

use std::collections::BTreeSet;

use plimsoll_mysql::lexer::Token;

use super::Facts;
use super::set::user_variable_name;
use super::tokens::Tokens;

/// Whether the packet reads a user variable that is not `known`, and that it does not assign itself.
pub fn reads_unknown_variable(sql: &[u8], facts: &Facts, known: impl Fn(&str) -> bool) -> bool {
    let (mut tokens, mut assigned) = (facts.tokens(sql), BTreeSet::new());
    while tokens.begin_statement() {
        let is_set = tokens.is("SET");
        let (read, targets) = variables(&mut tokens, is_set);
        // `SET @a = @a + 1` needs the earlier value. A query may initialize its counter in a derived table.
        let is_own = |name: &String| assigned.contains(name) || !is_set && targets.contains(name);
        if read.iter().any(|name| !known(name) && !is_own(name)) {
            return true;
        }
        assigned.extend(targets);
    }
    false
}

/// The variables that one statement reads, and those that it assigns.
fn variables(tokens: &mut Tokens<'_>, is_set: bool) -> (BTreeSet<String>, BTreeSet<String>) {
    let only_assigns = tokens.is_any(&["GET", "LOAD"]);
    let (mut read, mut targets) = (BTreeSet::new(), BTreeSet::new());
    let (mut before, mut after_into) = (Token::Symbol(b' '), false);
    loop {
        let adjacent = tokens.offset() == tokens.previous_end();
        let Some(token) = tokens.take() else { return (read, targets) };
        // `@@name`, or `user@host`.
        let is_other = match before {
            Token::Symbol(b'@') | Token::Text(_) | Token::Name(_) => true,
            Token::Word(_) => adjacent && !before.is_any(&["SELECT", "SET", "INTO"]),
            _ => false,
        };
        if token == Token::Symbol(b'@')
            && !is_other
            && let Some(name) = user_variable_name(tokens.upcoming())
        {
            let in_list = before.is_any(&["SET", "INTO"]) || before == Token::Symbol(b',');
            let is_target = match tokens.upcoming().nth(1) {
                Some(Token::Assign) => true,
                Some(Token::Symbol(b'=')) => is_set && in_list,
                _ => after_into && in_list,
            };
            let list = if is_target || only_assigns { &mut targets } else { &mut read };
            list.insert(name);
        }
        after_into = token.is("INTO") && tokens.at(b'@') || after_into && !token.is("FROM");
        before = token;
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::server::Flavor;

    use super::*;

    #[test]
    fn only_a_read_of_an_unknown_variable_counts() {
        for (sql, expected) in [
            ("SELECT @x", true),
            ("SET @x = @x + 1", true),
            ("INSERT INTO t VALUES (1, @x)", true),
            ("SELECT 1 FROM t WHERE 0 OR @x = 1", true),
            ("SELECT @known, @@x, '@x'", false),
            ("SET @x = 1, @y := 2; SELECT @x, @y", false),
            ("SELECT 1, 2 INTO @x, @y FROM t", false),
            ("SHOW GRANTS FOR 'u'@'x'; SHOW GRANTS FOR u@x", false),
            ("SELECT @x := @x + 1 FROM t, (SELECT @x := 0) d", false),
            ("LOAD DATA INFILE 'f' INTO TABLE t (@x) SET c = @x", false),
        ] {
            let facts = Facts::new(Flavor::Mysql);
            let reads = reads_unknown_variable(sql.as_bytes(), &facts, |name| name == "known");
            assert_eq!(reads, expected, "{sql}");
        }
    }
}
