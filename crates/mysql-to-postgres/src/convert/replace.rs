//! What `unfit_values = "replace"` stores, and the count of such values.

use std::collections::BTreeMap;

use plimsoll_mysql::changes::Value;

use crate::layout::Type;
use crate::schema::{Kind, TableName};

/// NUL becomes U+FFFD, and a date that does not exist the zero date.
pub(super) fn replacement(value: &Value, kind: &Kind, to: Type) -> Option<Value> {
    let text = match (value, kind) {
        (Value::Text(_), Kind::Date | Kind::Datetime(_)) => {
            return Some(Value::text("0000-00-00"));
        }
        (Value::Text(text), _) => text.to_string(),
        (Value::Document(document), _) => document.to_string(),
        _ => return None,
    };
    Some(Value::text(match to {
        // An escaped backslash may be followed by `u0000`.
        Type::Jsonb => text
            .split(r"\\")
            .map(|part| part.replace(r"\u0000", r"\ufffd"))
            .collect::<Vec<_>>()
            .join(r"\\"),
        _ => text.replace('\0', "\u{fffd}"),
    }))
}

/// The replaced values of one column.
#[derive(Debug, Default)]
pub struct Replaced {
    pub count: i64,
    /// The last one's row.
    pub key: String,
    /// What was wrong with it.
    pub why: String,
}

/// By table and column.
#[derive(Debug, Default)]
pub struct Replacements(pub BTreeMap<(TableName, String), Replaced>);

impl Replacements {
    /// `later` were made after these.
    pub fn add(&mut self, later: Replacements) {
        for (column, later) in later.0 {
            let own = self.0.entry(column).or_default();
            *own = Replaced { count: own.count + later.count, ..later };
        }
    }

    pub(super) fn note(&mut self, (table, column): (&TableName, &str), key: String, why: String) {
        let own = self.0.entry((table.clone(), column.to_owned())).or_default();
        *own = Replaced { count: own.count + 1, key, why };
    }
}
