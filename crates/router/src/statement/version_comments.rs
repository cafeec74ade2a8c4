//! Version comments such as `/*!40101 SET NAMES utf8 */`, which dump files and older drivers send.

use std::borrow::Cow;

use plimsoll_mysql::lexer::{Doubt, Token};
use plimsoll_mysql::server::Flavor;

use super::facts::Facts;

/// Every supported server of the flavor is at least this version.
const OLDEST_MYSQL: u32 = 80_000;
const OLDEST_MARIADB: u32 = 100_600;
/// MariaDB skips `/*!` comments from this MySQL version on.
const MYSQL_ONLY: u32 = 50_700;

/// The SQL with the markers of version comments replaced by spaces, and skipped comments removed. Stops at the
/// first comment that depends on the server's exact version, which then remains unclear.
pub fn unwrap<'a>(sql: &'a [u8], facts: &Facts) -> Cow<'a, [u8]> {
    let (mut plain, mut rest) = (Vec::new(), sql);
    while let Some((before, runs, after)) = first_comment(rest, facts) {
        plain.extend([before, b" ", runs, b" "].concat());
        rest = after;
    }
    if plain.is_empty() { Cow::Borrowed(sql) } else { Cow::Owned([&plain, rest].concat()) }
}

/// What precedes the first version comment, the part of it that runs, and what follows it.
fn first_comment<'a>(sql: &'a [u8], facts: &Facts) -> Option<(&'a [u8], &'a [u8], &'a [u8])> {
    if !sql.contains(&b'!') {
        return None;
    }
    let mut tokens = facts.tokens(sql);
    while tokens.token()? != Token::Unclear(Doubt::ExecutableComment) {
        tokens.advance();
    }
    let (before, comment) = sql.split_at_checked(tokens.offset())?;
    let (mariadb_only, comment) = match comment {
        [b'/', b'*', b'!', rest @ ..] => (false, rest),
        [b'/', b'*', b'M', b'!', rest @ ..] => (true, rest),
        _ => return None,
    };
    let digits = comment.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (version, comment) = comment.split_at(digits);
    let version = match (digits, facts.flavor) {
        (0, _) => 0,
        (5, _) | (6, Flavor::Mariadb) => std::str::from_utf8(version).ok()?.parse().ok()?,
        (6, Flavor::Mysql) if mariadb_only => 0,
        _ => return None,
    };
    let runs = match facts.flavor {
        Flavor::Mysql if mariadb_only => false,
        Flavor::Mysql if version <= OLDEST_MYSQL => true,
        Flavor::Mariadb if !mariadb_only && (MYSQL_ONLY..100_000).contains(&version) => false,
        Flavor::Mariadb if version <= OLDEST_MARIADB => true,
        _ => return None,
    };
    let end = comment.windows(2).position(|pair| pair == b"*/")?;
    let (body, after) = (&comment[..end], &comment[end + 2..]);
    // A nested comment or an open string would move the comment's end.
    let nested = body.contains(&b'#') || body.windows(2).any(|pair| pair == b"/*" || pair == b"--");
    let open = facts.tokens(body).upcoming().any(|token| matches!(token, Token::Unclear(_)));
    (!nested && !open).then_some((before, if runs { body } else { &[] }, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_with_a_certain_fate_are_unwrapped() {
        for (sql, mysql, mariadb) in [
            ("/*!40101 SET a=1 */; /*! DO 1*/", Some("SET a=1 ; DO 1"), Some("SET a=1 ; DO 1")),
            ("SET a=1 /*!50700 ,b=2 */", Some("SET a=1 ,b=2"), Some("SET a=1")),
            ("DO /*M!100100 2 + */ 1", Some("DO 1"), Some("DO 2 + 1")),
            ("DO /*!80400 2 + */ 1", None, Some("DO 1")),
            ("DO /*!110800 2 + */ 1", None, None),
            ("DO '/*! 1 */'", None, None),
            ("/*! SET @a='*/' */", None, None),
            ("/*! DO /* 1 */ 2 */", None, None),
            ("/*!40101 DO 1", None, None),
        ] {
            for (flavor, expected) in [(Flavor::Mysql, mysql), (Flavor::Mariadb, mariadb)] {
                let plain = unwrap(sql.as_bytes(), &Facts::new(flavor));
                let plain = String::from_utf8_lossy(&plain);
                let words: Vec<&str> = plain.split_whitespace().collect();
                assert_eq!(words.join(" "), expected.unwrap_or(sql), "{flavor}");
            }
        }
    }
}
