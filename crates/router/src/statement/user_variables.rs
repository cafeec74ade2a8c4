//! The user variables whose earlier values a packet reads. Pure.

use plimsoll_mysql::lexer::Token;

use super::Facts;
use super::set::user_variable_name;
use super::tokens::Tokens;

/// Whether the packet reads a user variable that is not `known`, before it has assigned it.
pub fn reads_unknown_variable(sql: &[u8], facts: &Facts, known: impl Fn(&str) -> bool) -> bool {
    let (mut tokens, mut assigned) = (Tokens::new(sql, facts), Vec::new());
    while tokens.begin_statement() {
        let is_set = tokens.peek().is_some_and(|first| first.is("SET"));
        let (mut before, mut after_into, mut targets) = (Token::Symbol(b' '), false, Vec::new());
        while let Some(token) = tokens.take() {
            // Not `@@name`, and not `'user'@'host'`.
            if token == Token::Symbol(b'@')
                && !tokens.is_next(b'@')
                && !matches!(before, Token::Symbol(b'@') | Token::Text(_) | Token::Name(_))
                && let Some(name) = user_variable_name(tokens.ahead())
            {
                let in_list = before.is_any(&["SET", "INTO"]) || before == Token::Symbol(b',');
                let is_target = match tokens.ahead().nth(1) {
                    Some(Token::Assign) => true,
                    Some(Token::Symbol(b'=')) => is_set && in_list,
                    _ => after_into && in_list,
                };
                if is_target {
                    targets.push(name);
                } else if !known(&name) && !assigned.contains(&name) {
                    return true;
                }
            }
            after_into =
                token.is("INTO") && tokens.is_next(b'@') || after_into && !token.is("FROM");
            before = token;
        }
        assigned.append(&mut targets);
    }
    false
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::server::Family;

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
            ("SHOW GRANTS FOR 'u'@'x'", false),
        ] {
            let facts = Facts::new(Family::Mysql);
            let reads = reads_unknown_variable(sql.as_bytes(), &facts, |name| name == "known");
            assert_eq!(reads, expected, "{sql}");
        }
    }
}
