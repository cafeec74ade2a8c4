//! DML in statement format, which changes rows without row events.

use std::collections::{BTreeMap, BTreeSet};

use super::edit::Edit;
use super::parse::{Cursor, TableSyntax};
use super::session::{Session, mode};
use super::{Action, Context, Doubt, TableName, engine, is_system_database};

const REASON: &str = "a write was logged in statement format";

pub fn follow(edit: &mut Edit<'_>, session: &Session, sql: &Cursor<'_>) {
    follow_functions(edit, session, sql);
    let Some(targets) = targets(session, &mut sql.clone()) else {
        return make_all_stale(edit, "whose tables are not known");
    };
    let mut written = BTreeSet::new();
    for name in targets {
        let context = &edit.schema.context;
        let temporary = context.temporary_tables.contains(&name) && !context.views.contains(&name);
        match edit.table(&name) {
            Some(table) if table.has_triggers => {
                return make_all_stale(edit, &format!("on {name}, which may have triggers"));
            }
            Some(table) if table.engine != engine::MERGE => drop(written.insert(name)),
            None if temporary || is_system_database(&name.database) => {}
            _ => {
                edit.resolves(&name, false);
                return make_all_stale(edit, &format!("on {name}, which is not a plain table"));
            }
        }
    }
    if !sql.is("INSERT") || sql.clone().skip_past("ON DUPLICATE KEY") {
        add_cascades(edit, &mut written);
    }
    let has_triggers = |name| edit.table(name).is_some_and(|table| table.has_triggers);
    if session.cascades_fire_triggers && written.iter().any(has_triggers) {
        return make_all_stale(edit, "whose cascades may fire triggers");
    }
    for name in &written {
        if edit.table(name).is_some_and(|table| table.without_rows.is_none()) {
            edit.make_stale(name, Doubt::Rows, REASON);
        }
    }
}

/// A stored function may write to any table.
pub fn follow_functions(edit: &mut Edit<'_>, session: &Session, sql: &Cursor<'_>) {
    if may_call_function(&edit.schema.context, session, sql.clone()) {
        make_all_stale(edit, "which may call a stored function");
    }
}

fn make_all_stale(edit: &mut Edit<'_>, detail: &str) {
    edit.make_stale_where(
        |table| table.without_rows.is_none(),
        Doubt::Rows,
        &format!("{REASON}, {detail}"),
    );
}

fn may_call_function(context: &Context, session: &Session, mut sql: Cursor<'_>) -> bool {
    let needs_no_parentheses = session.mariadb && session.has(mode::ORACLE);
    while !context.functions.is_empty() && sql.token().is_some() {
        let Some((database, name)) = sql.attempt(Cursor::qualified_name) else {
            sql.advance();
            continue;
        };
        let calls = sql.at(b'(') || needs_no_parentheses;
        if calls && context.functions.contains(&name.to_lowercase())
            || context.views.contains(&session.table_name(database.as_deref(), &name))
        {
            return true;
        }
    }
    false
}

/// The tables that the statement may write to. `None` if they are not known.
fn targets(session: &Session, sql: &mut Cursor<'_>) -> Option<Vec<TableName>> {
    let verb =
        *["INSERT", "REPLACE", "LOAD", "UPDATE", "DELETE"].iter().find(|verb| sql.eat(verb))?;
    while sql.eat_any(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE"]) {}
    match verb {
        "UPDATE" => return table_references(session, sql),
        "DELETE" => {
            skip_past(sql, "FROM")?;
            // In `DELETE FROM a USING t AS a`, the tables come after USING.
            sql.attempt(|sql| {
                skip_past(sql, "USING")?;
                let join_columns = sql.at(b'(')
                    && String::from_utf8_lossy(sql.since(0)).to_uppercase().contains("JOIN");
                (!join_columns).then_some(())
            });
            return table_references(session, sql);
        }
        "LOAD" => skip_past(sql, "INTO TABLE")?,
        _ => drop(sql.eat("INTO")),
    }
    Some(vec![sql.table_name(session)?])
}

/// Moves past the next of these reserved words that is outside parentheses.
fn skip_past(sql: &mut Cursor<'_>, keywords: &str) -> Option<()> {
    while !sql.eat(keywords) {
        sql.token()?;
        sql.eat_symbol(b'.');
        sql.skip();
    }
    Some(())
}

fn table_references(session: &Session, sql: &mut Cursor<'_>) -> Option<Vec<TableName>> {
    let mut tables = vec![sql.table_name(session)?];
    while !sql.at_end() && !sql.is_any(&["SET", "WHERE", "ORDER", "LIMIT", "RETURNING"]) {
        if sql.eat_symbol(b',') || sql.eat_any(&["JOIN", "STRAIGHT_JOIN"]) {
            tables.push(sql.table_name(session)?);
        } else {
            // A reserved word is a name after a point, and part of an index hint after FOR.
            let _ = sql.eat_symbol(b'.') || sql.eat("FOR");
            sql.skip();
        }
    }
    Some(tables)
}

/// Adds the tables that foreign keys carry changes of `written` to.
fn add_cascades(edit: &Edit<'_>, written: &mut BTreeSet<TableName>) {
    let mut children: BTreeMap<&TableName, Vec<&TableName>> = BTreeMap::new();
    for table in edit.schema.tables.values() {
        for key in &table.foreign_keys {
            if key.on_delete != Action::Restrict || key.on_update != Action::Restrict {
                children.entry(&key.parent).or_default().push(&table.name);
            }
        }
    }
    let mut parents: Vec<TableName> = written.iter().cloned().collect();
    while let Some(parent) = parents.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            written.insert(child.clone());
            parents.push(child.clone());
        }
    }
}
