//! The name of a table's Kafka topic, and which tables cannot have one.

use std::collections::{BTreeSet, HashMap};

use plimsoll_node::explain::{Code, Coded};

use super::{Definitions, ExcludedColumns, Tables};
use crate::schema::{Ddl, Effect, IndexKind, Table, TableName};

/// From this version on, MySQL logs the rows that a foreign key changes.
const LOGS_CASCADES: u32 = 90_600;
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

/// The refusal of tables whose rows a foreign key changes without row events.
pub fn cascade(tables: &str) -> Coded {
    let text = format!(
        "a foreign key with CASCADE or SET NULL changes rows of {tables} that the server does not log, so the \
         destination would keep old rows. Leave these tables out {LEAVE_OUT}"
    );
    Coded::new(Code::DESTINATION_STALE, text)
}

/// Whether [`check`] may fail after it, and not before.
pub(super) fn may_be_affected_by(ddl: &Ddl) -> bool {
    ddl.adds_cascade
        || ddl.moves_rows()
        || matches!(ddl.effect, Effect::Create(_) | Effect::CreateLike(_))
}

/// Without a key, the messages of one row have no order.
fn check_key(table: &Table, excluded: &ExcludedColumns) -> Result<(), Coded> {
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
/// Two selected tables would share a topic, one would lose its key, or a foreign key changes one without row events.
pub fn check(
    tables: &Tables,
    excluded: &ExcludedColumns,
    definitions: &Definitions,
) -> Result<(), Coded> {
    let hides_cascades = definitions.in_recorded(|tracked| {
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
        let context = tracked.context();
        Ok(context.mariadb || (1..LOGS_CASCADES).contains(&context.version))
    });
    if hides_cascades.transpose()? != Some(true) {
        return Ok(());
    }
    let keys = definitions.cascading_keys().unwrap_or_default();
    let children = keys.iter().map(|key| &key.child);
    let children = children.filter(|child| tables.wants_name(&child.database, &child.name));
    let children: BTreeSet<String> = children.map(ToString::to_string).collect();
    if children.is_empty() { Ok(()) } else { Err(cascade(&Vec::from_iter(children).join(", "))) }
}
