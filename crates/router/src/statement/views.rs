//! The views that only the source can answer for: their definition, or that of a view in it, is no plain read. Pure.
//!
//! A MariaDB table with virtual columns counts as a view that selects their expressions.
//!
//! A name counts wherever it stands and whatever its database is, so too many reads may go to the source.

use std::collections::HashMap;

use plimsoll_mysql::lexer::Token;
use plimsoll_mysql::server::Flavor;

use super::read_only::{Usage, usage};
use super::{Destination, Facts, Trace, Why, classify};

/// What a read of such a view needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hidden {
    trace: Trace,
    /// As [`Usage::SourceOnly`].
    source_only: bool,
}

impl Hidden {
    /// For any read while a replica's views are not known.
    pub const UNKNOWN: Hidden = Hidden { trace: Trace::None, source_only: true };

    fn of(definition: &[u8], facts: &Facts) -> Option<Hidden> {
        let trace = match classify(definition, facts).map(|verdict| verdict.destination) {
            Ok(Destination::Read) => return None,
            Ok(Destination::Source { trace, .. }) => trace,
            _ => Trace::None,
        };
        Some(Hidden {
            trace,
            source_only: !matches!(
                usage(definition, facts),
                Usage::Portable { user_variables: false }
            ),
        })
    }

    fn and(self, other: Hidden) -> Hidden {
        Hidden {
            trace: self.trace.max(other.trace),
            source_only: self.source_only || other.source_only,
        }
    }

    /// Where the read runs. The router does not read the definition for what it leaves, so the server is asked.
    pub fn destination(self) -> Destination {
        match self.trace {
            Trace::None => Destination::Source { why: Why::Server, trace: Trace::None },
            _ => Destination::Source { why: Why::Function, trace: Trace::Unknown },
        }
    }

    /// What the read is to a read-only transaction.
    pub fn usage(self) -> Usage {
        if self.source_only { Usage::SourceOnly } else { Usage::Portable { user_variables: false } }
    }
}

/// By [`key`].
#[derive(Debug, Default)]
pub struct Views(HashMap<Vec<u8>, Hidden>);

/// The same for every spelling of a name. Clients differ in their character set, so all names beyond ASCII share one.
fn key(name: &[u8]) -> Vec<u8> {
    match name.is_ascii() {
        true => {
            name.iter().filter(|byte| !b"`\"".contains(byte)).map(u8::to_ascii_lowercase).collect()
        }
        false => vec![0x80],
    }
}

impl Views {
    /// From the name and the definition of each view, as a replica's agent lists them.
    pub fn of(all: &[(String, String)], flavor: Flavor) -> Views {
        let (facts, mut views) = (Facts::new(flavor), Views::default());
        loop {
            let mut changed = false;
            for (name, definition) in all {
                let (name, definition) = (key(name.as_bytes()), definition.as_bytes());
                let known = views.0.get(&name).copied();
                let found =
                    [known, Hidden::of(definition, &facts), views.named_in(definition, &facts)];
                let found = found.into_iter().flatten().reduce(Hidden::and);
                changed |= found != known;
                views.0.extend(found.map(|found| (name, found)));
            }
            if !changed {
                return views;
            }
        }
    }

    /// Whether every view is a plain read.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `None` if `sql` names none of them.
    pub(crate) fn named_in(&self, sql: &[u8], facts: &Facts) -> Option<Hidden> {
        let (mut tokens, mut found) = (facts.tokens(sql), None::<Hidden>);
        while let Some(token) = tokens.advance() {
            if let Token::Word(name) | Token::Name(name) = token
                && let Some(view) = self.0.get(&key(name))
            {
                found = Some(found.map_or(*view, |before| before.and(*view)));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_found_through_other_views_and_however_it_is_spelled() {
        let all = [
            ("outer", "select `inner`.`id` AS `id` from `d`.`inner`"),
            (
                "inner",
                "select `d`.`t`.`id` AS `id` from `d`.`t` where `d`.`t`.`id` = last_insert_id()",
            ),
            ("plain", "select count(0) AS `n` from `d`.`t`"),
            ("a`b", "select `d`.`f`() AS `one`"),
            ("zo\u{eb}", "select connection_id() AS `id`"),
            ("computed", "select `a` DIV 2,decode_histogram(`a`,@`x`)"),
        ];
        let all = all.map(|(name, definition)| (name.to_owned(), definition.to_owned()));
        let (views, facts) = (Views::of(&all, Flavor::Mysql), Facts::new(Flavor::Mysql));
        let usage = |sql: &str| views.named_in(sql.as_bytes(), &facts).map(Hidden::usage);
        for sql in [
            "SELECT * FROM d.`Outer`",
            "SELECT 1; TABLE `inner`",
            "SELECT * FROM zo\u{eb}",
            "TABLE computed",
        ] {
            assert_eq!(usage(sql), Some(Usage::SourceOnly), "{sql}");
        }
        assert_eq!(usage("SELECT * FROM `a``b`"), Some(Usage::Portable { user_variables: false }));
        assert_eq!(usage("SELECT 'outer' FROM plain, t"), None);
    }
}
