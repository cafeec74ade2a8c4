//! Indexes and constraints.

use super::Cursor;
use crate::schema::{Action, IndexKind};

const HASHED: &str = "USING|TYPE HASH";

#[derive(Debug, Clone)]
pub enum Key {
    Index(IndexSpec),
    Foreign(ForeignKeySpec),
    Check(Option<String>),
    /// `PERIOD FOR`, with its columns.
    Period(Vec<String>),
}

#[derive(Debug, Clone)]
pub struct IndexSpec {
    pub name: Option<String>,
    pub kind: IndexKind,
    pub columns: Vec<String>,
    /// Declared as PRIMARY KEY, even if it is of kind `Other`.
    pub primary: bool,
    pub partial: bool,
    /// `USING HASH`.
    pub hashed: bool,
    /// One of its parts is an expression.
    pub functional: bool,
    pub if_not_exists: bool,
}

impl IndexSpec {
    pub fn on(kind: IndexKind, columns: Vec<String>) -> IndexSpec {
        let [primary, partial, hashed, functional, if_not_exists] = [false; 5];
        IndexSpec { name: None, kind, columns, primary, partial, hashed, functional, if_not_exists }
    }
}

#[derive(Debug, Clone)]
pub struct ForeignKeySpec {
    /// After CONSTRAINT.
    pub name: Option<String>,
    /// After FOREIGN KEY.
    pub index_name: Option<String>,
    pub columns: Vec<String>,
    pub parent_database: Option<String>,
    pub parent: String,
    /// Empty if they are left to the server.
    pub parent_columns: Vec<String>,
    pub on_delete: Action,
    pub on_update: Action,
    pub if_not_exists: bool,
}

/// Whether a key follows rather than a column.
pub fn starts_key(sql: &Cursor<'_>) -> bool {
    const RESERVED: [&str; 9] = [
        "CONSTRAINT",
        "PRIMARY",
        "UNIQUE",
        "KEY",
        "INDEX",
        "FULLTEXT",
        "SPATIAL",
        "FOREIGN",
        "CHECK",
    ];
    // A column may be called `vector`.
    let vector =
        sql.is_any(&["VECTOR KEY", "VECTOR INDEX"]) || sql.is("VECTOR") && sql.ahead().at(b'(');
    sql.is_any(&RESERVED) || sql.is("PERIOD FOR|IF") || vector
}

/// `[CONSTRAINT [name]]`
pub fn constraint_name(sql: &mut Cursor<'_>) -> Option<String> {
    sql.expect("CONSTRAINT")?;
    sql.eat("IF NOT EXISTS");
    let unnamed = sql.is_any(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK", "REFERENCES"]);
    if unnamed { None } else { sql.name() }
}

pub fn key(sql: &mut Cursor<'_>) -> Option<Key> {
    if sql.eat("PERIOD FOR") {
        sql.name()?;
        return sql.tuple(Cursor::name).map(Key::Period);
    }
    let constraint = constraint_name(sql);
    if sql.eat("CHECK") {
        sql.skip_item();
        return Some(Key::Check(constraint));
    }
    if sql.eat("FOREIGN KEY") {
        let if_not_exists = sql.eat("IF NOT EXISTS");
        let index_name = sql.name();
        let columns = sql.tuple(Cursor::name)?;
        let foreign = references(sql, constraint, index_name, columns)?;
        return Some(Key::Foreign(ForeignKeySpec { if_not_exists, ..foreign }));
    }
    let mut index = index_head(sql);
    index.name = index.name.or(constraint);
    index_parts(sql, &mut index)?;
    Some(Key::Index(index))
}

/// From the kind of an index to its name and algorithm.
pub fn index_head(sql: &mut Cursor<'_>) -> IndexSpec {
    let kind = match () {
        () if sql.eat("PRIMARY") => IndexKind::Primary,
        () if sql.eat("UNIQUE") => IndexKind::Unique,
        () if sql.eat_any(&["FULLTEXT", "SPATIAL", "VECTOR"]) => IndexKind::Other,
        () => IndexKind::Plain,
    };
    sql.eat_any(&["KEY", "INDEX"]);
    let if_not_exists = sql.eat("IF NOT EXISTS");
    let name = if sql.is("USING") { None } else { sql.name() };
    let hashed = sql.is(HASHED);
    if sql.eat_any(&["USING", "TYPE"]) {
        sql.advance();
    }
    let primary = kind == IndexKind::Primary;
    IndexSpec { name, primary, hashed, if_not_exists, ..IndexSpec::on(kind, Vec::new()) }
}

/// The columns of an index, and its options.
pub fn index_parts(sql: &mut Cursor<'_>, index: &mut IndexSpec) -> Option<()> {
    sql.tuple(|sql| {
        if sql.at(b'(') {
            index.functional = true;
            index.kind = IndexKind::Other;
        } else {
            let name = sql.name()?;
            if sql.eat("WITHOUT OVERLAPS") {
                index.kind = IndexKind::Other;
            } else {
                index.columns.push(name);
            }
            index.partial |= sql.at(b'(') || sql.is("DESC");
        }
        sql.skip_item();
        Some(())
    })?;
    while !sql.at_item_end() {
        index.hashed |= sql.is(HASHED);
        sql.skip();
    }
    Some(())
}

pub fn references(
    sql: &mut Cursor<'_>,
    name: Option<String>,
    index_name: Option<String>,
    columns: Vec<String>,
) -> Option<ForeignKeySpec> {
    sql.expect("REFERENCES")?;
    let (parent_database, parent) = sql.qualified_name()?;
    let parent_columns = if sql.at(b'(') { sql.tuple(Cursor::name)? } else { Vec::new() };
    sql.eat_any(&["MATCH FULL", "MATCH PARTIAL", "MATCH SIMPLE"]);
    let (mut on_delete, mut on_update) = (Action::Restrict, Action::Restrict);
    loop {
        if sql.eat("ON DELETE") {
            on_delete = action(sql)?;
        } else if sql.eat("ON UPDATE") {
            on_update = action(sql)?;
        } else {
            break;
        }
    }
    Some(ForeignKeySpec {
        name,
        index_name,
        columns,
        parent_database,
        parent,
        parent_columns,
        on_delete,
        on_update,
        if_not_exists: false,
    })
}

fn action(sql: &mut Cursor<'_>) -> Option<Action> {
    match () {
        () if sql.eat("CASCADE") => Some(Action::Cascade),
        () if sql.eat("SET NULL") => Some(Action::SetNull),
        () => sql.eat_any(&["RESTRICT", "NO ACTION", "SET DEFAULT"]).then_some(Action::Restrict),
    }
}
