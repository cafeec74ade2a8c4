//! Finds the definers as which a statement may write, through triggers, routines and views. Pure.
//!
//! It compares words and parses nothing, so it may find too many.

use std::collections::{BTreeMap, BTreeSet};

use super::Summary;

/// What is compared of a name: its first word, in lower case. All non-ASCII words are equal, because a statement
/// and the catalog may use different character sets.
pub type Key = String;

fn words(text: &str) -> impl Iterator<Item = Key> {
    let separates = |it: char| it.is_ascii() && !it.is_ascii_alphanumeric() && it != '_';
    let fold =
        |word: &str| if word.is_ascii() { word.to_ascii_lowercase() } else { "?".to_owned() };
    text.split(separates).filter(|word| !word.is_empty()).map(fold)
}

pub fn key(name: &[u8]) -> Key {
    words(&String::from_utf8_lossy(name)).next().unwrap_or_default()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Trigger,
    Routine,
    View,
}

/// A stored program or a view.
#[derive(Debug)]
pub struct Program {
    kind: Kind,
    /// `user@host`; `None` with SQL SECURITY INVOKER.
    definer: Option<String>,
    words: BTreeSet<Key>,
    writes: bool,
}

impl Program {
    pub fn new(kind: Kind, definer: Option<String>, body: &str) -> Program {
        // These two are string functions.
        let body = body.to_ascii_lowercase().replace("replace(", "(").replace("insert(", "(");
        // The empty key is that of names without letters or digits.
        let words: BTreeSet<Key> = words(&body).chain([Key::new()]).collect();
        let writes = kind != Kind::View
            && ["insert", "update", "delete", "replace"].iter().any(|&verb| words.contains(verb));
        Program { kind, definer, words, writes }
    }
}

/// A database's programs by name. A trigger is under the name of its table.
pub type Programs = BTreeMap<Key, Vec<Program>>;

/// Every database, and its programs if they have been read.
pub type Catalog = BTreeMap<Key, Option<Programs>>;

/// The definers of all programs that the statements may run, if any of these writes. `Err` names a database whose
/// programs must be read first.
pub fn definers(catalog: &Catalog, statements: &Summary) -> Result<BTreeSet<String>, Key> {
    // Database, name, and whether its rows may change.
    let mut open: Vec<(Key, Key, bool)> = Vec::new();
    let qualifiers: BTreeSet<Key> = statements.names.iter().map(|it| key(&it.database)).collect();
    for database in qualifiers.iter().filter(|&database| catalog.contains_key(database)) {
        // A qualifier may be a package of the default database.
        open.extend(qualifiers.iter().map(|package| (database.clone(), package.clone(), false)));
    }
    for (names, changed) in [(&statements.names, false), (&statements.changed, true)] {
        open.extend(names.iter().map(|it| (key(&it.database), key(&it.table), changed)));
    }
    let (mut seen, mut found, mut writes) = (BTreeSet::new(), BTreeSet::new(), false);
    while let Some((database, name, changed)) = open.pop() {
        let Some(programs) = catalog.get(&database) else { continue };
        let Some(programs) = programs else { return Err(database) };
        let Some(named) = programs.get(&name) else { continue };
        if !seen.insert((database.clone(), name, changed)) {
            continue;
        }
        for program in named.iter().filter(|it| changed || it.kind != Kind::Trigger) {
            found.extend(program.definer.clone());
            writes |= program.writes;
            let changes = program.writes || changed && program.kind == Kind::View;
            let others = program.words.iter().filter(|&word| catalog.contains_key(word));
            for database in others.chain([&database]) {
                open.extend(program.words.iter().map(|it| (database.clone(), it.clone(), changes)));
            }
        }
    }
    Ok(if writes { found } else { BTreeSet::new() })
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::binlog::StatusVars;
    use plimsoll_mysql::server::Flavor;

    use super::super::text::Text;
    use super::*;

    #[test]
    fn definers_of_statements() {
        let mut catalog = Catalog::from([("unread".to_owned(), None)]);
        for (database, name, kind, definer, body) in [
            ("d", "t", Kind::Trigger, Some("a"), "CALL e.`Log it`(NEW.id)"),
            ("d", "quiet", Kind::Trigger, Some("b"), "SET NEW.s = REPLACE(NEW.s, 'x', 'y')"),
            ("d", "größe", Kind::Trigger, Some("c"), "DELETE FROM x"),
            ("d", "v", Kind::View, None, "select `d`.`t`.`id` from `d`.`t`"),
            ("d", "pack", Kind::Routine, Some("p"), "AS FUNCTION f ... UPDATE x SET n = 1"),
            ("e", "log it", Kind::Routine, None, "INSERT INTO audit VALUES ('it's')"),
            ("e", "audit", Kind::Trigger, Some("n"), "UPDATE audit2 SET n = n + 1"),
        ] {
            let programs = catalog.entry(database.to_owned()).or_default().get_or_insert_default();
            let program = Program::new(kind, definer.map(str::to_owned), body);
            programs.entry(key(name.as_bytes())).or_default().push(program);
        }
        for (sql, expected) in [
            (&b"INSERT INTO T VALUES (1)"[..], Ok("a n")),
            (b"UPDATE x JOIN v SET id = 2", Ok("a n")),
            (b"REPLACE INTO sums SELECT COUNT(*) FROM t JOIN v", Ok("")),
            (b"LOAD DATA INFILE 'f' INTO TABLE `gr\xF6\xDFe`", Ok("c")),
            (b"INSERT INTO quiet VALUES (1)", Ok("")),
            (b"SELECT pack.f()", Ok("p")),
            (b"DELETE FROM unread.t", Err("unread")),
        ] {
            let text = Text::new(sql, b"d", &StatusVars::default(), Flavor::Mariadb);
            let mut summary = Summary::default();
            text.clone().add_names(&mut summary.names);
            text.add_changed(&mut summary.changed);
            let found = definers(&catalog, &summary).map(|all| Vec::from_iter(all).join(" "));
            assert_eq!(
                found.as_deref().map_err(String::as_str),
                expected,
                "{}",
                sql.escape_ascii()
            );
        }
    }
}
