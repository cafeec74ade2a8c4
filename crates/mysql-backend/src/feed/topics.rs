//! The name of a table's Kafka topic, and which tables cannot have one.

use std::collections::HashMap;

use plimsoll_node::explain::{Code, Coded};

use super::{ColumnList, Definitions, Tables};
use crate::schema::{Ddl, Effect, IndexKind, Table, TableName};

/// Kafka's limit.
const NAME_MAX: usize = 249;
const LEAVE_OUT: &str = "with --tables, and pass --change-filters if the feed has run before";

/// Whether a topic's name may have it.
pub fn is_legal(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// As in Debezium, `_` replaces each character that Kafka does not allow.
pub fn name(prefix: &str, database: &str, table: &str) -> String {
    let all = [prefix, ".", database, ".", table].into_iter().flat_map(str::chars);
    all.map(|character| if is_legal(character) { character } else { '_' }).take(NAME_MAX).collect()
}

/// The refusal of two tables, each as `database.table`, that have the same [`name`].
pub fn collision(one: &str, other: &str) -> Coded {
    let text = format!(
        "the tables {one} and {other} would share a topic. Leave one of them out {LEAVE_OUT}"
    );
    Coded::new(Code::TOPIC_NAME, text)
}

/// Whether [`check`] may fail after it, and not before.
pub(super) fn may_be_affected_by(ddl: &Ddl) -> bool {
    ddl.moves_rows() || matches!(ddl.effect, Effect::Create(_) | Effect::CreateLike(_))
}

/// Without a key, the messages of one row have no order.
fn check_key(table: &Table, excluded: &ColumnList) -> Result<(), Coded> {
    let hidden = excluded.of(&table.name.database, &table.name.name);
    let primary = table.indexes.iter().filter(|index| index.kind == IndexKind::Primary);
    let mut columns = primary.flat_map(|index| &index.columns);
    let Some(column) = columns.find(|name| hidden.iter().any(|it| it.matches_in_any_case(name)))
    else {
        return Ok(());
    };
    let text = format!(
        "column {column} of {} is excluded, but is part of its messages' key. Take it out of --exclude-columns, or \
         leave the table out {LEAVE_OUT}",
        table.name
    );
    Err(Coded::new(Code::FEED_FILTER, text))
}

/// Blocks its thread.
///
/// # Errors
/// Two selected tables would share a topic, or one would lose its key.
pub fn check(
    tables: &Tables,
    excluded: &ColumnList,
    definitions: &Definitions,
) -> Result<(), Coded> {
    let checked = definitions.in_recorded(|tracked| {
        let mut topics = HashMap::new();
        for table in tracked.names().filter(|it| tables.wants_name(&it.database, &it.name)) {
            if let Some(other) = topics.insert(name("", &table.database, &table.name), table) {
                return Err(collision(&other.to_string(), &table.to_string()));
            }
        }
        let is_filtered = |it: &&TableName| !excluded.of(&it.database, &it.name).is_empty();
        for name in Vec::from_iter(topics.into_values().filter(is_filtered).cloned()) {
            tracked.table(&name).map_or(Ok(()), |table| check_key(&table, excluded))?;
        }
        Ok(())
    });
    checked.unwrap_or(Ok(()))
}
