//! Compares a definition at MySQL 5.7 with one at MySQL 8 or later, which prints the same thing differently. Pure.

use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::mysql_5_7::without_removed_modes;

use super::message::{Object, ObjectKind};

/// MySQL 8 prints no display width for them.
const WITH_WIDTH: [&str; 6] = ["tinyint", "smallint", "mediumint", "int", "bigint", "year"];

/// An entry that marks a catalog as MySQL 5.7's. No database has this name.
pub(super) fn marker() -> Object {
    Object { kind: ObjectKind::Database, name: String::new(), definition: "MySQL 5.7".to_owned() }
}

pub(super) fn is_same(kind: ObjectKind, old: &str, new: &str) -> bool {
    match kind {
        // Each version rewrites a view's query in its own way, so only the attributes after it are compared.
        ObjectKind::View => {
            let attributes = |text: &str| text.rsplit('\n').take(5).map(words).collect::<Vec<_>>();
            attributes(old) == attributes(new)
        }
        ObjectKind::Table => table(old) == table(new),
        _ => {
            let plain = |text: &str| {
                let lines: Vec<String> = text.lines().map(without_removed_modes).collect();
                words(&lines.join("\n").replace(";\n", "\n"))
            };
            plain(old) == plain(new)
        }
    }
}

/// For the fuzzer.
pub fn fuzz_definition(text: &str) {
    for kind in [ObjectKind::Table, ObjectKind::View, ObjectKind::Routine] {
        assert!(is_same(kind, text, text));
    }
}

/// The tokens, with names and keywords in one spelling, and without display widths.
fn words(sql: &str) -> Vec<String> {
    let (mut lexer, mut all) = (Lexer::logged(sql.as_bytes()), Vec::<String>::new());
    while let Some(token) = lexer.next() {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        all.push(match token {
            Token::Word(word) | Token::Name(word) => match text(word).to_lowercase() {
                word if word == "utf8" || word.starts_with("utf8_") => {
                    word.replacen("utf8", "utf8mb3", 1)
                }
                word => word,
            },
            Token::Unclear(_) => text(&sql.as_bytes()[lexer.span().start..]),
            _ => text(&sql.as_bytes()[lexer.span()]),
        });
        let plain: Vec<&str> = all.iter().rev().take(4).map(String::as_str).collect();
        match plain[..] {
            [")", _, "(", name] if WITH_WIDTH.contains(&name) => all.truncate(all.len() - 3),
            // The default of foreign keys, of which each version omits another name.
            ["restrict", "delete" | "update", "on", ..] => all.truncate(all.len() - 3),
            ["action", "no", "delete" | "update", "on"] => all.truncate(all.len() - 4),
            // The character set of a literal.
            [literal, name, ..] if literal.starts_with('\'') && name.starts_with('_') => {
                all.remove(all.len() - 2);
            }
            _ => {}
        }
    }
    all
}

/// The other words, and the collation.
type Line = (Vec<String>, Option<String>);

/// The lines, without the table's own collation, and that.
fn table(definition: &str) -> (Vec<Line>, Option<String>) {
    let (body, options) = definition.rsplit_once("\n) ").unwrap_or((definition, ""));
    let mut lines: Vec<_> =
        body.lines().chain([options]).map(|line| split_collation(words(line))).collect();
    let default = lines.last().and_then(|(_, collation)| collation.clone());
    for (_, collation) in &mut lines {
        collation.take_if(|own| Some(&*own) == default.as_ref());
    }
    (lines, default)
}

/// A collation that was its character set's default in MySQL 5.7 is named by the character set.
fn split_collation(words: Vec<String>) -> Line {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (mut kept, mut collation, mut rest) = (Vec::new(), None, &words[..]);
    loop {
        rest = match rest {
            ["character", "set", name, after @ ..]
            | ["charset" | "collate", "=", name, after @ ..]
            | ["collate", name, after @ ..] => {
                let charset = name.split('_').next().unwrap_or(name);
                let is_default = name.strip_prefix(charset) == Some(default_suffix(charset));
                collation = Some(if is_default { charset } else { name }.to_owned());
                after
            }
            // Each version prints the expression in its own way. The column's values are compared.
            ["generated", "always", "as", after @ ..] => {
                let end = after.iter().rposition(|word| ["virtual", "stored"].contains(word));
                &after[end.unwrap_or(0)..]
            }
            [word, after @ ..] => {
                kept.push((*word).to_owned());
                after
            }
            [] => return (kept, collation),
        };
    }
}

fn default_suffix(charset: &str) -> &'static str {
    match charset {
        "big5" | "gb2312" | "gbk" | "gb18030" => "_chinese_ci",
        "cp932" | "eucjpms" | "sjis" | "ujis" => "_japanese_ci",
        "latin1" | "dec8" | "swe7" => "_swedish_ci",
        "euckr" => "_korean_ci",
        "hp8" => "_english_ci",
        "latin5" => "_turkish_ci",
        "tis620" => "_thai_ci",
        _ => "_general_ci",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_or_collation_that_differs_is_found() {
        let old = "CREATE TABLE `t` (\n  `a` int(11),\n  `b` text CHARACTER SET utf8\n) DEFAULT CHARSET=utf8mb4";
        let new = "CREATE TABLE `t` (\n  `a` int,\n  `b` text CHARACTER SET utf8mb3 COLLATE utf8mb3_general_ci\n) \
                   DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci";
        assert!(is_same(ObjectKind::Table, old, new));
        for (from, to) in
            [("mb4_general", "mb4_0900_ai"), ("mb3_general", "mb3_unicode"), (" int", " bigint")]
        {
            assert!(!is_same(ObjectKind::Table, old, &new.replace(from, to)), "{to}");
        }
    }
}
