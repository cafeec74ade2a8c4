//! Tells the kinds of statements apart. `None` means that a statement is not understood.

use plimsoll_mysql::changes::statement::changes_rows;

use super::edit::Edit;
use super::parse::{self, Alteration, Cursor, Dropped, TableSyntax};
use super::session::Session;
use super::tables::{self, Creation};
use super::{Doubt, alter, databases, dml};
use crate::apply::sql::statement::Statement;

/// First words of statements that change no table.
#[rustfmt::skip]
const HARMLESS: &[&str] = &[
    "GRANT", "REVOKE", "RENAME USER", "SET PASSWORD", "SET DEFAULT ROLE", "SET ROLE", "FLUSH",
    "ANALYZE", "OPTIMIZE", "CHECK", "INSTALL", "UNINSTALL", "BEGIN", "START TRANSACTION", "COMMIT",
    "ROLLBACK", "SAVEPOINT", "RELEASE", "XA",
];

/// What can be created, altered and dropped without an effect on tables.
#[rustfmt::skip]
const OTHER_OBJECTS: &[&str] = &[
    "USER", "ROLE", "SERVER", "TABLESPACE", "UNDO TABLESPACE", "LOGFILE GROUP", "INSTANCE",
    "SPATIAL REFERENCE", "RESOURCE GROUP", "LIBRARY", "MASKING POLICY",
];

const PROGRAMS: &[&str] = &["TRIGGER", "FUNCTION", "PROCEDURE", "PACKAGE", "EVENT"];

pub fn follow(edit: &mut Edit<'_>, session: &Session, text: &str) {
    let changes_rows = changes_rows(session.lexer(text));
    let mut sql = Cursor::new(session.lexer(text));
    sql.skip_prefix();
    if changes_rows && !sql.is("CREATE") {
        return dml::follow(edit, session, &sql);
    }
    if changes_rows {
        dml::follow_functions(edit, session, &sql);
    }
    if sql.at_end() || sql.is_any(HARMLESS) {
        return;
    }
    if definition(edit, session, &session.statement(text), changes_rows).is_none() {
        let reason = match session.error {
            0 => "a statement is not understood".to_owned(),
            error => format!("a statement ended with error {error} at the source"),
        };
        make_named_tables_stale(edit, session, sql, &reason);
        edit.set_incomplete(reason);
    }
}

fn make_named_tables_stale(
    edit: &mut Edit<'_>,
    session: &Session,
    mut sql: Cursor<'_>,
    reason: &str,
) {
    while sql.token().is_some() {
        if let Some(name) = sql.clone().table_name(session) {
            edit.make_stale(&name, Doubt::Columns, reason);
        }
        sql.advance();
        // The second part of `db.t` is not a table of the default database.
        if sql.eat_symbol(b'.') {
            sql.advance();
        }
    }
}

fn definition(
    edit: &mut Edit<'_>,
    session: &Session,
    head: &Statement<'_>,
    selects: bool,
) -> Option<()> {
    let verbs = ["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "REPAIR"];
    let verb = verbs.into_iter().find(|&verb| head.is(head.verb, &[verb]))?;
    let (replace, temporary) = (head.has_modifier("REPLACE"), head.has_modifier("TEMPORARY"));
    let sql = &mut head.cursor(head.object);
    if matches!(verb, "CREATE" | "ALTER" | "DROP") {
        while sql.eat("JSON|RELATIONAL|DUALITY|MATERIALIZED") {}
        if sql.is_any(OTHER_OBJECTS) || verb != "CREATE" && sql.is_any(PROGRAMS) {
            return Some(());
        } else if sql.is_any(PROGRAMS) {
            return create_program(edit, session, sql);
        } else if sql.eat("VIEW") {
            return view(edit, session, sql, verb == "DROP");
        } else if sql.eat_any(&["DATABASE", "SCHEMA"]) {
            return match verb {
                "CREATE" => databases::create(edit, session, sql, replace),
                "ALTER" => databases::alter(edit, session, sql),
                _ => databases::drop(edit, session, sql),
            };
        }
    }
    // It is not known how far the statement got.
    if session.error != 0 {
        return None;
    }
    match verb {
        "TRUNCATE" => return tables::truncate(edit, session, sql),
        "REPAIR" => return tables::repair(edit, session, sql),
        _ => {}
    }
    let sequence = sql.eat("SEQUENCE");
    if !sequence && !sql.eat_any(&["TABLE", "TABLES"]) {
        return index(edit, session, sql, verb, replace);
    }
    match verb {
        "CREATE" => {
            tables::create(edit, session, sql, Creation { replace, temporary, sequence, selects })
        }
        "DROP" => tables::drop(edit, session, sql, temporary, sequence),
        "RENAME" => tables::rename_statement(edit, session, sql),
        _ if sequence => tables::alter_sequence(edit, session, sql),
        _ => {
            let if_exists = sql.eat("IF EXISTS") || session.if_exists;
            let name = sql.table_name(session)?;
            let mut clauses = parse::alteration(sql, session);
            if head.has_modifier("IGNORE") {
                clauses
                    .doubts
                    .insert(0, (Doubt::Rows, "ALTER IGNORE TABLE may delete or change rows"));
            }
            alter::follow(edit, session, &name, &clauses, if_exists);
            Some(())
        }
    }
}

fn index(
    edit: &mut Edit<'_>,
    session: &Session,
    sql: &mut Cursor<'_>,
    verb: &str,
    replace: bool,
) -> Option<()> {
    let (table, clauses) = if verb == "DROP" && sql.eat("INDEX") {
        let if_exists = sql.eat("IF EXISTS");
        let drops = vec![(Dropped::Index, sql.name()?, if_exists)];
        sql.expect("ON")?;
        (sql.table_name(session)?, Alteration { drops, ..Alteration::default() })
    } else if verb == "CREATE" && (sql.is("INDEX") || sql.ahead().is("INDEX")) {
        parse::create_index(sql, session, replace)?
    } else {
        return None;
    };
    alter::follow(edit, session, &table, &clauses, session.if_exists);
    Some(())
}

fn view(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>, dropped: bool) -> Option<()> {
    sql.eat_any(&["IF EXISTS", "IF NOT EXISTS"]);
    for name in sql.list(|sql| sql.table_name(session))? {
        if dropped {
            edit.schema.context.views.remove(&name);
        } else if edit.table(&name).is_none() {
            edit.schema.context.views.insert(name);
        }
    }
    Some(())
}

fn create_program(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    // The word may be in a string that is run as a statement.
    let sets_savepoint = sql.rest().windows(9).any(|it| it.eq_ignore_ascii_case(b"SAVEPOINT"));
    edit.schema.context.programs_set_savepoints |= sets_savepoint;
    if sql.eat("TRIGGER") {
        sql.eat("IF NOT EXISTS");
        let (trigger_database, _) = sql.qualified_name()?;
        while !sql.eat("ON") {
            sql.token()?;
            sql.advance();
        }
        let (database, name) = sql.qualified_name()?;
        let name = session.table_name(database.or(trigger_database).as_deref(), &name);
        if edit.resolves(&name, false) || edit.table(&name).is_some() {
            edit.table_mut(&name)?.has_triggers = true;
        }
        return Some(());
    }
    // A package has several functions.
    while sql.token().is_some() {
        if sql.eat("FUNCTION") {
            sql.eat("IF NOT EXISTS");
            let name = sql.qualified_name().map(|(_, name)| name.to_lowercase());
            edit.schema.context.functions.extend(name);
        } else {
            sql.advance();
        }
    }
    Some(())
}
