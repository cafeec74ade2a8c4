//! Keeps passwords and password hashes out of what is shown of a statement. [pure]
//!
//! It hides everything after the keyword that introduces a credential. It does not parse quotes, so no
//! `sql_mode` or character set can mislead it; at worst it hides too much.

use plimsoll_mysql::changes::credentials;
use plimsoll_mysql::lexer::Lexer;

const HIDDEN: &str = "<hidden>";

/// The statement up to its first credential; `None` if it has none.
pub(super) fn hide_credentials(sql: &str) -> Option<String> {
    let (mut end, mut set, mut server) = (0, false, false);
    for word in sql.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty()) {
        end += sql[end..].find(word)? + word.len();
        let is = |keyword: &str| word.eq_ignore_ascii_case(keyword);
        if is("IDENTIFIED") || server && is("OPTIONS") {
            return Some(format!("{} {HIDDEN}", &sql[..end]));
        }
        if set && is("PASSWORD") {
            // SET PASSWORD FOR account = …
            let value = sql[end..].find('=').map_or(end, |at| end + at + 1);
            return Some(format!("{} {HIDDEN}", &sql[..value]));
        }
        (set, server) = (is("SET"), server || is("SERVER"));
    }
    // Connection strings in table options.
    let shown = credentials::hide_with(sql, Lexer::logged(sql.as_bytes()));
    (shown != sql).then(|| shown.into_owned())
}

/// A syntax error's message without the part of the statement that it quotes.
pub(super) fn without_quote(message: &str) -> String {
    format!("{}{HIDDEN}", message.split('\'').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden() {
        for (sql, shown) in [
            (
                "CREATE USER 'ü'@'%' identified BY 'x', v IDENTIFIED BY 'y'",
                "CREATE USER 'ü'@'%' identified",
            ),
            ("ALTER USER u/*!80000IDENTIFIED WITH p AS 0x24*/", "ALTER USER u/*!80000IDENTIFIED"),
            ("SET PASSWORD FOR 'u'@'%'='*AB='", "SET PASSWORD FOR 'u'@'%'="),
            (
                "CREATE SERVER s FOREIGN DATA WRAPPER w OPTIONS (PASSWORD 'x')",
                "CREATE SERVER s FOREIGN DATA WRAPPER w OPTIONS",
            ),
        ] {
            assert_eq!(hide_credentials(sql), Some(format!("{shown} <hidden>")));
        }
        assert_eq!(hide_credentials("CREATE TABLE t (password TEXT, options SET('a'))"), None);
        assert_eq!(without_quote("syntax near 'AS '*AB'' at line 1"), "syntax near <hidden>");
    }
}
