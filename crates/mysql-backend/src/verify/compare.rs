//! Finds the objects that only one server has, or that are defined differently. [pure]

use std::collections::BTreeMap;

use plimsoll_mysql::lexer::{Lexer, Token};
use serde::Serialize;

use super::across_versions;
use super::message::{Catalog, Object, ObjectKind};

/// An object that is not the same at source and replica.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ObjectDifference {
    pub kind: ObjectKind,
    /// Its full name.
    pub name: String,
    #[serde(flatten)]
    pub presence: Presence,
}

/// How an object differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "difference", rename_all = "snake_case")]
pub enum Presence {
    /// The replica does not have it.
    Missing,
    /// Only the replica has it.
    Extra,
    /// Both have it, with different definitions. Holds the first line that differs.
    Defined {
        /// At the source.
        source: String,
        /// At the replica.
        replica: String,
    },
}

/// A placeholder in a catalog for the objects of a kind that the account may not see. They are not compared.
pub(super) fn hidden(kind: ObjectKind) -> Object {
    Object { kind, name: String::new(), definition: "hidden".to_owned() }
}

/// The kinds of objects that [`compare`] leaves out, because the source's account may not see them.
pub fn unseen(source: &Catalog) -> Vec<ObjectKind> {
    source.objects.iter().filter(|one| **one == hidden(one.kind)).map(|one| one.kind).collect()
}

/// Every difference of definition, in the order of kinds and names.
pub fn compare(source: &Catalog, replica: &Catalog) -> Vec<ObjectDifference> {
    let marker = across_versions::marker();
    let is_old = source.objects.contains(&marker);
    let unseen = unseen(source);
    let is_compared = |&(kind, name): &(ObjectKind, &str), _: &mut &str| {
        !name.is_empty() && !unseen.contains(&kind)
    };
    let (mut source, mut replica) = (named(source), named(replica));
    source.retain(is_compared);
    replica.retain(is_compared);
    let mut found = Vec::new();
    let all = source.keys().chain(replica.keys().filter(|name| !source.contains_key(*name)));
    for &(kind, name) in all {
        let presence = match (source.get(&(kind, name)), replica.get(&(kind, name))) {
            (Some(here), Some(there)) if here == there || same_program(kind, here, there) => {
                continue;
            }
            (Some(here), Some(there)) if kind == ObjectKind::View && same_view(here, there) => {
                continue;
            }
            (Some(here), Some(there)) if is_old && across_versions::is_same(kind, here, there) => {
                continue;
            }
            (Some(here), Some(there)) => first_line(here, there),
            (Some(_), None) => Presence::Missing,
            (None, _) => Presence::Extra,
        };
        found.push(ObjectDifference { kind, name: name.to_owned(), presence });
    }
    found.sort();
    found
}

/// MySQL keeps the semicolon after a program that was created among other statements. A copy of it has none.
fn same_program(kind: ObjectKind, source: &str, replica: &str) -> bool {
    let plain = |definition: &str| definition.replace(";\n", "\n");
    matches!(kind, ObjectKind::Routine | ObjectKind::Trigger | ObjectKind::Event)
        && plain(source) == plain(replica)
}

/// A view that is created from another's SHOW CREATE VIEW shows `from a join b join c` as `from ((a join b) join c)`.
fn same_view(source: &str, replica: &str) -> bool {
    let plain = |definition| without_column_databases(&without_join_parentheses(definition));
    plain(source) == plain(replica)
}

/// A column is shown with its database if it is a table's, but not if it is a view's. That only tells tables of the same name apart.
fn without_column_databases<'a>(tokens: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let (mut kept, mut rest) = (Vec::new(), tokens);
    while let [first, after @ ..] = rest {
        rest = match after {
            [b".", table, b".", ..]
                if !tokens
                    .windows(3)
                    .any(|name| name[0] != *first && name[1] == b"." && name[2] == *table) =>
            {
                &after[1..]
            }
            _ => {
                kept.push(*first);
                after
            }
        };
    }
    kept
}

/// The tokens, without the parentheses that open a FROM clause and are not a subquery's. They change no meaning.
fn without_join_parentheses(definition: &str) -> Vec<&[u8]> {
    let sql = definition.as_bytes();
    let mut lexer = Lexer::logged(sql);
    let tokens: Vec<_> = std::iter::from_fn(|| Some((lexer.next()?, lexer.span()))).collect();
    let (mut kept, mut omitted, mut after_from) = (Vec::new(), Vec::new(), false);
    for (at, (token, span)) in tokens.iter().enumerate() {
        let omit = match token {
            Token::Unclear(_) => return vec![sql],
            Token::Symbol(b'(') => {
                let subquery = tokens
                    .get(at + 1)
                    .is_some_and(|(next, _)| next.is_any(&["SELECT", "WITH", "VALUES"]));
                omitted.push(after_from && !subquery);
                after_from && !subquery
            }
            Token::Symbol(b')') => omitted.pop().unwrap_or(false),
            _ => false,
        };
        after_from = token.is("FROM") || after_from && omit;
        kept.extend((!omit).then(|| &sql[span.clone()]));
    }
    kept
}

fn named(catalog: &Catalog) -> BTreeMap<(ObjectKind, &str), &str> {
    let objects = catalog.objects.iter();
    objects.map(|object| ((object.kind, &*object.name), &*object.definition)).collect()
}

fn first_line(source: &str, replica: &str) -> Presence {
    let (mut here, mut there) = (source.lines(), replica.lines());
    loop {
        let (one, other) = (here.next(), there.next());
        if one != other || one.is_none() {
            let shown = |line: Option<&str>| line.unwrap_or("(end)").trim().to_owned();
            return Presence::Defined { source: shown(one), replica: shown(other) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_columns_database_counts_only_where_it_names_the_table() {
        assert!(same_view("select `a`.`t`.`c` from `a`.`t`", "select `t`.`c` from `a`.`t`"));
        assert!(!same_view("select `a`.`t`.`c` from `a`.`t`", "select `b`.`t`.`c` from `b`.`t`"));
        let of = |database| format!("select `{database}`.`t`.`c` from `a`.`t` join `b`.`t`");
        assert!(!same_view(&of("a"), &of("b")));
    }

    #[test]
    fn views_may_differ_in_redundant_parentheses_around_joins_only() {
        assert!(same_view(
            "select 1 from `a` join `b` join `c`",
            "select 1 from ((`a` join `b`) join `c`)"
        ));
        for (one, other) in [
            ("select (1 + 2) * 3 from `a`", "select 1 + 2 * 3 from `a`"),
            (
                "select 1 from `a` left join (`b` join `c`)",
                "select 1 from (`a` left join `b`) join `c`",
            ),
            ("select 'from (a)'", "select 'from a'"),
        ] {
            assert!(!same_view(one, other), "{one}");
        }
    }

    fn catalog(objects: &[(ObjectKind, &str, &str)]) -> Catalog {
        let one = |&(kind, name, definition): &(ObjectKind, &str, &str)| crate::verify::Object {
            kind,
            name: name.to_owned(),
            definition: definition.to_owned(),
        };
        Catalog { objects: objects.iter().map(one).collect(), tables: Vec::new() }
    }

    #[test]
    fn missing_extra_and_otherwise_defined_are_told_apart() {
        use ObjectKind::{Table, View};
        let source =
            catalog(&[(Table, "a.t", "x\n y\nz"), (Table, "a.u", "u"), (View, "a.v", "v")]);
        let replica =
            catalog(&[(Table, "a.t", "x\n w\nz"), (View, "a.v", "v"), (View, "a.w", "w")]);
        let found = compare(&source, &replica);
        let names: Vec<&str> = found.iter().map(|found| found.name.as_str()).collect();
        assert_eq!(names, ["a.t", "a.u", "a.w"]);
        let lines = Presence::Defined { source: "y".into(), replica: "w".into() };
        assert_eq!(found[0].presence, lines);
        assert_eq!(found[1].presence, Presence::Missing);
        assert_eq!(found[2].presence, Presence::Extra);
        assert_eq!(compare(&source, &source), []);
    }
}
