//! CREATE, DROP, RENAME, TRUNCATE and REPAIR of tables. `None` means that the statement is not understood.

use std::collections::BTreeMap;

use super::edit::Edit;
use super::parse::{self, Cursor, TableSyntax};
use super::session::Session;
use super::{Doubt, Table, TableName, create, engine, is_system_database};

/// The words between CREATE and the table's name.
#[derive(Debug, Clone, Copy)]
pub struct Creation {
    pub replace: bool,
    pub temporary: bool,
    pub sequence: bool,
    /// CREATE TABLE … SELECT in statement format.
    pub selects: bool,
}

pub fn create(
    edit: &mut Edit<'_>,
    session: &Session,
    sql: &mut Cursor<'_>,
    how: Creation,
) -> Option<()> {
    let if_not_exists = sql.eat("IF NOT EXISTS");
    let name = sql.table_name(session)?;
    if how.temporary {
        edit.schema.context.temporary_tables.push(name);
        return Some(());
    }
    let exists = edit.table(&name).is_some() || edit.schema.context.views.contains(&name);
    if is_system_database(&name.database) || exists && if_not_exists {
        return Some(());
    }
    if exists && !how.replace {
        edit.set_misjudged(format!("table {name} was thought to exist already"));
    }
    let table = if how.sequence {
        create::sequence(name, parse::sequence_type(sql, session))
    } else if how.selects {
        create::unknown(name, "CREATE TABLE … SELECT was logged without its rows")
    } else if sql.is("LIKE") || sql.at(b'(') && sql.ahead().is("LIKE") {
        sql.eat_symbol(b'(');
        sql.advance();
        like(edit, name, &sql.table_name(session)?)
    } else if let Some(body) = parse::table_body(sql, session) {
        create::table(edit.schema, session, name, body)
    } else {
        create::unknown(name, "its CREATE TABLE is not understood")
    };
    edit.schema.context.views.remove(&table.name);
    edit.create(table);
    Some(())
}

/// It has the doubts of its model.
pub fn like(edit: &mut Edit<'_>, name: TableName, model: &TableName) -> Table {
    let resolves = edit.resolves(model, false);
    match edit.table(model).filter(|model| resolves && !model.doubts(Doubt::Columns)) {
        Some(model) => Table {
            name,
            foreign_keys: Vec::new(),
            has_triggers: false,
            stale: model
                .stale
                .as_ref()
                .map(|_| format!("it is created like {}, which is stale", model.name)),
            lost: None,
            ..model.clone()
        },
        None => create::unknown(
            name,
            format!("it is created like {model}, whose definition is not known"),
        ),
    }
}

pub fn alter_sequence(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    sql.eat("IF EXISTS");
    let name = sql.table_name(session)?;
    if let Some(kind) = parse::sequence_type(sql, session)
        && edit.resolves(&name, true)
    {
        edit.table_mut(&name)?.columns = create::sequence(name.clone(), Some(kind)).columns;
    }
    Some(())
}

pub fn drop(
    edit: &mut Edit<'_>,
    session: &Session,
    sql: &mut Cursor<'_>,
    temporary: bool,
    sequence: bool,
) -> Option<()> {
    let if_exists = sql.eat("IF EXISTS") || session.if_exists;
    for name in sql.list(|sql| sql.table_name(session))? {
        if temporary {
            // IF EXISTS is logged even by a session that has no such table, so a name that hides a table stays.
            let hides = edit.table(&name).is_some();
            let all = &mut edit.schema.context.temporary_tables;
            if let Some(position) = all.iter().position(|one| *one == name && !(hides && if_exists))
            {
                all.swap_remove(position);
            }
        } else if let Some(table) = edit.table(&name) {
            // The server logs temporary tables in a statement of their own.
            if !sequence || table.without_rows.as_deref() == Some("SEQUENCE") {
                edit.remove(&name);
            }
        } else {
            edit.resolves(&name, if_exists);
        }
    }
    Some(())
}

pub fn rename_statement(
    edit: &mut Edit<'_>,
    session: &Session,
    sql: &mut Cursor<'_>,
) -> Option<()> {
    let if_exists = sql.eat("IF EXISTS") || session.if_exists;
    renamed_pairs(session, sql).map(|pairs| rename(edit, &pairs, if_exists))
}

pub fn renamed_pairs(
    session: &Session,
    sql: &mut Cursor<'_>,
) -> Option<Vec<(TableName, TableName)>> {
    let pairs = sql.list(|sql| {
        let from = sql.table_name(session)?;
        sql.skip_wait();
        sql.expect("TO")?;
        Some((from, sql.table_name(session)?))
    })?;
    sql.at_end().then_some(pairs)
}

/// Renames tables and views, one after another.
pub fn rename(edit: &mut Edit<'_>, pairs: &[(TableName, TableName)], if_exists: bool) {
    let mut renamed = Vec::new();
    for (from, to) in pairs {
        let resolves = edit.resolves(from, if_exists);
        let context = &mut edit.schema.context;
        if resolves {
            edit.rename(from, to);
            renamed.push((from, to));
        } else if let Some(name) = context.temporary_tables.iter_mut().find(|name| *name == from) {
            *name = to.clone();
        } else if context.views.remove(from) {
            context.views.insert(to.clone());
        } else if is_system_database(&from.database) {
            if !is_system_database(&to.database) {
                edit.create(create::unknown(to.clone(), format!("it was {from}")));
            }
            renamed.push((from, to));
        } else if context.is_ahead && !context.views.contains(to) {
            edit.create(create::unknown(
                to.clone(),
                "it was renamed while the definitions were read",
            ));
        }
    }
    // Where a reference to each name ends up.
    let mut ends: BTreeMap<&TableName, &TableName> = BTreeMap::new();
    for (from, to) in renamed.into_iter().rev() {
        ends.insert(from, ends.get(to).copied().unwrap_or(to));
    }
    let is_child =
        |table: &Table| table.foreign_keys.iter().any(|key| ends.contains_key(&key.parent));
    for child in edit.names_where(is_child) {
        for key in edit.table_mut(&child).into_iter().flat_map(|child| &mut child.foreign_keys) {
            if let Some(&end) = ends.get(&key.parent) {
                key.parent = end.clone();
            }
        }
    }
}

pub fn truncate(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    sql.eat("TABLE");
    let name = sql.table_name(session)?;
    if edit.resolves(&name, session.if_exists) {
        edit.empty(&name)?;
        if edit.table(&name)?.engine == engine::MERGE {
            let reason = format!("it may be part of the MERGE table {name}, which was truncated");
            edit.make_stale_where(|table| table.engine == "myisam", Doubt::Rows, &reason);
        }
    }
    Some(())
}

pub fn repair(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    if sql.eat("VIEW") {
        return Some(());
    }
    sql.eat_any(&["TABLE", "TABLES"]).then_some(())?;
    for name in sql.list(|sql| sql.table_name(session))? {
        // InnoDB does not repair tables.
        if edit.table(&name).is_some_and(|table| table.engine != engine::INNODB) {
            edit.make_stale(&name, Doubt::Rows, "REPAIR TABLE may remove rows");
        }
    }
    Some(())
}
