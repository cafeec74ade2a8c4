//! A column's definition.

use std::collections::BTreeSet;

use super::Cursor;
use super::data_type::{DataType, data_type};
use super::formula::formula;
use super::key::{self, IndexSpec, Key};
use super::literal;
use crate::schema::collated::Collated;
use crate::schema::defaults::{self, DefaultSpec, Literal};
use crate::schema::session::{Session, mode};
use crate::schema::{Column, Doubt, Formula, Generated, IndexKind, Kind, Table, charset, labels};

/// Functions that give another result each time. Only MariaDB's virtual columns can have them. These need no parentheses.
#[rustfmt::skip]
const CLOCKS: &[&str] = &[
    "CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP", "LOCALTIME", "LOCALTIMESTAMP", "UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP",
];
const VOLATILE: &[&str] =
    &["NOW", "CURDATE", "CURTIME", "SYSDATE", "RAND", "UUID", "UUID_SHORT", "CONNECTION_ID"];

#[derive(Debug, Clone)]
pub struct ColumnSpec {
    pub name: String,
    pub data_type: DataType,
    /// `None` if neither NULL nor NOT NULL is stated.
    pub nullable: Option<bool>,
    pub auto_increment: bool,
    pub generated: Option<Generated>,
    /// The names in a generated column's expression, in lower case.
    pub inputs: BTreeSet<String>,
    formula: Option<Formula>,
    volatile: bool,
    uses_time_zone: bool,
    /// After COLLATE, in lower case.
    collation: Option<String>,
    /// `BINARY`, which stands for the binary collation of its character set.
    has_binary_collation: bool,
    pub default: Option<DefaultSpec>,
    pub on_update_now: bool,
    /// Those that are declared with the column.
    pub keys: Vec<Key>,
    /// `WITH SYSTEM VERSIONING`.
    pub versioned: bool,
    /// `AS ROW END`.
    pub row_end: bool,
    /// What is not certain about it.
    doubt: Option<(Doubt, &'static str)>,
}

impl ColumnSpec {
    /// That of the column's text or labels in this table.
    fn collated(&self, session: &Session, table: &Table) -> Collated {
        let own = self.data_type.charset.as_deref();
        let charset = own.unwrap_or(&table.charset);
        match self.collation.as_deref() {
            None if self.has_binary_collation => {
                Collated::new(session, charset, Some(&format!("{charset}_bin")))
            }
            None if own.is_none() => Collated::of_table(table),
            named => Collated::new(session, charset, named),
        }
    }

    /// The column with the defaults of this table.
    pub fn resolve(&self, session: &Session, table: &Table) -> Column {
        let (kind, details) = self.data_type.resolve(&table.charset);
        let is_text = matches!(kind, Kind::Text { .. });
        let Collated { charset, collation } = self.collated(session, table);
        let legacy = session.legacy_timestamps && matches!(kind, Kind::Timestamp(_));
        let mut column = Column {
            name: self.name.clone(),
            kind,
            nullable: self.nullable.unwrap_or(!legacy || self.generated.is_some()),
            auto_increment: self.auto_increment,
            generated: self.generated,
            default: None,
            on_update_now: self.on_update_now,
            details,
            inputs: self.inputs.clone(),
            formula: self.formula.clone(),
            volatile: self.volatile,
            uses_time_zone: self.uses_time_zone,
            collation: collation.filter(|_| is_text),
            is_row_end: self.row_end,
            is_implicit: false,
            labels: None,
        };
        if !self.data_type.labels.is_empty() {
            labels::define(session, &mut column, &charset, &self.data_type.labels);
        }
        column.default = self.default.as_ref().and_then(|d| defaults::shown(session, &column, d));
        column
    }

    /// Makes `table` stale if the server may have made something else of it than [`ColumnSpec::resolve`].
    pub fn note_doubts(&self, table: &mut Table) {
        let charset = self.data_type.charset.as_deref().unwrap_or(&table.charset);
        let labels_differ = match &self.data_type.kind {
            Kind::Enum(labels) | Kind::Set(labels) => {
                self.data_type.uncertain_labels
                    || charset == "binary"
                    || !labels.iter().all(|label| charset::holds(charset, label))
            }
            _ => false,
        };
        let is_text = matches!(self.data_type.kind, Kind::Text { .. });
        let doubts = [
            self.doubt,
            labels_differ.then_some((Doubt::Rows, "has labels that the server may have converted")),
            (is_text && charset.is_empty())
                .then_some((Doubt::Columns, "has an unknown character set")),
            self.data_type.is_short_year.then_some((Doubt::Rows, "is a YEAR(2)")),
        ];
        for (doubt, why) in doubts.into_iter().flatten() {
            table.make_stale(doubt, format!("column {} {why}", self.name));
        }
    }

    fn add_index(&mut self, kind: IndexKind) {
        // A column has one key of its own at most.
        let own = self.keys.iter_mut().find_map(|key| match key {
            Key::Index(index) => Some(index),
            _ => None,
        });
        match own {
            Some(index) if kind == IndexKind::Primary => index.kind = kind,
            Some(_) => {}
            None => self.keys.push(Key::Index(IndexSpec::on(kind, vec![self.name.clone()]))),
        }
    }

    fn make_serial(&mut self) {
        (self.nullable, self.auto_increment) = (Some(false), true);
        self.add_index(IndexKind::Unique);
    }
}

/// A column's name, possibly after that of its table. Under `SET STATEMENT sql_mode`, a quoted name can look like a string.
pub fn column_name(sql: &mut Cursor<'_>) -> Option<String> {
    sql.eat_symbol(b'.');
    let mut name = sql.name_or_string()?;
    while sql.eat_symbol(b'.') {
        name = sql.name_or_string()?;
    }
    Some(name)
}

pub fn column(sql: &mut Cursor<'_>, session: &Session) -> Option<ColumnSpec> {
    let name = column_name(sql)?;
    let (serial, is_json) = (sql.is("SERIAL"), sql.is("JSON"));
    let other_types = session.mariadb && session.has(mode::ORACLE | mode::MAXDB);
    let mut spec = ColumnSpec {
        name,
        data_type: data_type(sql, session)?,
        nullable: None,
        auto_increment: false,
        generated: None,
        inputs: BTreeSet::new(),
        formula: None,
        volatile: false,
        uses_time_zone: false,
        collation: None,
        has_binary_collation: session.mariadb && is_json,
        default: None,
        on_update_now: false,
        keys: Vec::new(),
        versioned: false,
        row_end: false,
        doubt: other_types.then_some((Doubt::Rows, "is defined under sql_mode ORACLE or MAXDB")),
    };
    if serial {
        spec.make_serial();
    }
    while !sql.at_item_end() && !sql.is_any(&["FIRST", "AFTER", "PARTITION", "REMOVE"]) {
        let known = value_attribute(sql, session, &mut spec)
            || sql.attempt(|sql| key_attribute(sql, session, &mut spec)).is_some()
            || sql.attempt(|sql| charset_attribute(sql, &mut spec)).is_some()
            || sql.attempt(|sql| generation(sql, session, &mut spec)).is_some()
            || sql.attempt(storage_attribute).is_some();
        if !known {
            spec.doubt = Some((Doubt::Keys, "has an attribute that is not understood"));
            sql.skip();
        }
    }
    Some(spec)
}

fn value_attribute(sql: &mut Cursor<'_>, session: &Session, spec: &mut ColumnSpec) -> bool {
    if sql.eat("NOT NULL") {
        sql.eat("ENABLE");
        spec.nullable = Some(false);
    } else if sql.eat("NULL") {
        if spec.auto_increment {
            spec.doubt = Some((Doubt::Keys, "is AUTO_INCREMENT and NULL"));
        }
        spec.nullable = Some(true);
    } else if sql.eat("DEFAULT") {
        spec.default = Some(literal::default(sql, session));
    } else if sql.eat("ON UPDATE") {
        spec.on_update_now = literal::now(sql).is_some();
    } else if sql.eat("AUTO_INCREMENT") {
        // SHOW CREATE TABLE states NOT NULL wherever it holds.
        spec.nullable = if session.from_show_create { spec.nullable } else { Some(false) };
        spec.auto_increment = true;
    } else if sql.eat("SERIAL DEFAULT VALUE") {
        spec.make_serial();
    } else if sql.eat("WITH SYSTEM VERSIONING") {
        spec.versioned = true;
    } else {
        return false;
    }
    if spec.auto_increment {
        spec.default.take_if(|default| default.literal == Literal::Null);
    }
    true
}

fn key_attribute(sql: &mut Cursor<'_>, session: &Session, spec: &mut ColumnSpec) -> Option<()> {
    if sql.eat_any(&["PRIMARY KEY", "KEY"]) {
        spec.add_index(IndexKind::Primary);
        return Some(());
    }
    if sql.eat_any(&["UNIQUE KEY", "UNIQUE"]) {
        spec.add_index(IndexKind::Unique);
        return Some(());
    }
    let name = key::constraint_name(sql);
    if sql.eat("CHECK") {
        // MariaDB shows JSON so. A check of the column's own replaces that one.
        let mut inside = sql.ahead();
        let is_json =
            inside.eat("JSON_VALID") && inside.tuple(Cursor::name).is_some() && inside.at(b')');
        spec.data_type.details.json =
            is_json && session.mariadb && matches!(spec.data_type.kind, Kind::Text { .. });
        sql.skip();
        spec.keys.push(Key::Check(name));
        return Some(());
    }
    let foreign = key::references(sql, name, None, vec![spec.name.clone()])?;
    // MySQL ignores REFERENCES after a column before version 9.
    if session.mariadb || session.version >= 90_000 {
        spec.keys.push(Key::Foreign(foreign));
    } else if session.version == 0 {
        spec.doubt = Some((Doubt::Keys, "has REFERENCES, which only some versions of MySQL honor"));
    }
    Some(())
}

fn charset_attribute(sql: &mut Cursor<'_>, spec: &mut ColumnSpec) -> Option<()> {
    let charset = &mut spec.data_type.charset;
    if sql.eat_any(&["CHARACTER SET", "CHAR SET", "CHARSET"]) {
        *charset = Some(charset::canonical(&sql.name_or_string()?));
    } else if sql.eat("COLLATE") {
        let name = spec.collation.insert(sql.name_or_string()?.to_ascii_lowercase());
        *charset = charset.take().or(charset::of_collation(name));
    } else if sql.eat("BINARY") {
        spec.has_binary_collation = true;
    } else {
        let shorthands = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];
        *charset = Some(shorthands.iter().find(|(word, _)| sql.eat(word))?.1.to_owned());
    }
    Some(())
}

fn generation(sql: &mut Cursor<'_>, session: &Session, spec: &mut ColumnSpec) -> Option<()> {
    sql.eat("GENERATED ALWAYS");
    sql.expect("AS")?;
    if sql.eat("ROW") {
        (spec.nullable, spec.row_end) = (Some(false), sql.is("END"));
        return sql.eat_any(&["START", "END"]).then_some(());
    }
    let (mut inside, start) = (sql.clone(), sql.offset());
    let formula = formula(&mut sql.clone(), session);
    sql.skip();
    while inside.offset() < sql.offset() {
        let is_call = inside.ahead().at(b'(');
        spec.volatile |= inside.is_any(CLOCKS)
            || is_call && inside.is_any(VOLATILE)
            || is_call && inside.is("UNIX_TIMESTAMP") && inside.ahead().ahead().at(b')');
        match inside.name() {
            Some(name) if !inside.at(b'(') => drop(spec.inputs.insert(name.to_lowercase())),
            Some(_) => {}
            None => _ = inside.advance(),
        }
    }
    let text = String::from_utf8_lossy(sql.since(start)).to_lowercase();
    spec.uses_time_zone =
        ["from_unixtime", "unix_timestamp", "time_zone"].iter().any(|word| text.contains(word));
    let stored = sql.eat_any(&["STORED", "PERSISTENT"]);
    sql.eat("VIRTUAL");
    spec.formula = formula.filter(|_| !stored);
    spec.generated = Some(if stored { Generated::Stored } else { Generated::Virtual });
    Some(())
}

/// One that has no effect on values.
fn storage_attribute(sql: &mut Cursor<'_>) -> Option<()> {
    if sql.eat_any(&["COMMENT", "COLUMN_FORMAT", "STORAGE", "SRID"])
        || sql.ahead().at(b'=') && sql.name().is_some() && sql.eat_symbol(b'=')
        || sql.eat_any(&["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"])
    {
        return sql.name_or_string().map(drop);
    }
    let flags = ["VISIBLE", "INVISIBLE", "COMPRESSED", "NOT SECONDARY", "ENFORCED", "NOT ENFORCED"];
    (sql.eat_any(&flags) || sql.eat("WITHOUT SYSTEM VERSIONING")).then_some(())
}
