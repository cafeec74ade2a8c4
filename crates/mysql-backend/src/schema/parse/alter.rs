//! The clauses of ALTER TABLE.

use super::column::{ColumnSpec, column, column_name};
use super::key::{self, Key};
use super::literal;
use super::{Cursor, Options, TableSyntax, charset_clause, partition};
use crate::schema::collation::Clause;
use crate::schema::defaults::DefaultSpec;
use crate::schema::partitions::Maintenance;
use crate::schema::session::Session;
use crate::schema::{Doubt, TableName};

/// The server does not run the clauses in order: each refers to the table as it was before the statement.
#[derive(Debug, Clone, Default)]
pub struct Alteration {
    /// In the order of the text, also from clauses whose rest is not understood.
    pub column_names: Vec<ColumnNames>,
    /// ADD, MODIFY and CHANGE.
    pub columns: Vec<ColumnChange>,
    /// Old name, new name, and IF EXISTS, as in the next.
    pub renamed_columns: Vec<(String, String, bool)>,
    pub renamed_indexes: Vec<(String, String, bool)>,
    pub defaults: Vec<(String, Option<DefaultSpec>)>,
    /// With the name, and IF EXISTS.
    pub drops: Vec<(Dropped, String, bool)>,
    pub keys: Vec<Key>,
    pub options: Options,
    /// `CONVERT TO CHARACTER SET`.
    pub convert_to: Vec<Clause>,
    pub rename_to: Option<TableName>,
    /// Another table that gives or takes rows.
    pub exchange: Option<(Exchange, TableName)>,
    pub partitions: Option<Maintenance>,
    /// `DROP SYSTEM VERSIONING`.
    pub drops_versioning: bool,
    /// What cannot be followed, and why.
    pub doubts: Vec<(Doubt, &'static str)>,
    /// A clause that is not understood may rename something.
    pub may_rename: bool,
    /// How many clauses and options there are.
    pub count: usize,
}

/// Of a column that is added, changed, renamed or dropped, in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnNames {
    pub old: Option<String>,
    pub new: Option<String>,
}

#[derive(Debug, Clone)]
pub struct ColumnChange {
    /// `None` for ADD.
    pub old_name: Option<String>,
    pub spec: ColumnSpec,
    pub position: Option<Position>,
    /// IF EXISTS or IF NOT EXISTS.
    pub conditional: bool,
}

#[derive(Debug, Clone)]
pub enum Position {
    First,
    After(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    Column,
    Index,
    ForeignKey,
    Check,
    Constraint,
}

/// What becomes of the other table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exchange {
    Swapped,
    Created,
    Absorbed,
}

/// Reads what follows the table's name. A clause that is not understood makes the result stale.
pub fn alteration(sql: &mut Cursor<'_>, session: &Session) -> Alteration {
    let mut all = Alteration::default();
    sql.skip_wait();
    while !sql.at_end() {
        if sql.eat_symbol(b',') {
            continue;
        }
        all.count += 1;
        if sql.attempt(|sql| all.clause(sql, session)).is_some() {
            continue;
        }
        let doubt = if may_change_columns(sql.clone()) { Doubt::Columns } else { Doubt::Keys };
        all.doubts.push((doubt, "a clause of ALTER TABLE is not understood"));
        all.may_rename |= sql.is_any(&["RENAME", "CHANGE", "EXCHANGE", "CONVERT"]);
        sql.skip();
        sql.skip_item();
    }
    all
}

/// Of a clause that is not understood. Table options can follow it without a comma.
fn may_change_columns(mut sql: Cursor<'_>) -> bool {
    let object = sql.ahead();
    if sql.is("ADD|DROP") {
        return !key::starts_key(&object) && !object.is("PARTITION");
    }
    if sql.is("MODIFY|CHANGE|RENAME|CONVERT") {
        return true;
    }
    while !sql.at_item_end() {
        if sql.is("CHARACTER|CHAR|CHARSET|COLLATE|VERSIONING|SEQUENCE") {
            return true;
        }
        sql.skip();
    }
    false
}

/// Reads what follows `CREATE [OR REPLACE]`.
pub fn create_index(
    sql: &mut Cursor<'_>,
    session: &Session,
    replace: bool,
) -> Option<(TableName, Alteration)> {
    let mut index = key::index_head(sql);
    sql.expect("ON")?;
    let table = sql.table_name(session)?;
    key::index_parts(sql, &mut index)?;
    let drops = index.name.iter().filter(|_| replace);
    let drops = drops.map(|name| (Dropped::Index, name.clone(), true)).collect();
    Some((table, Alteration { drops, keys: vec![Key::Index(index)], ..Alteration::default() }))
}

impl Alteration {
    fn note(&mut self, old: Option<&str>, new: Option<&str>) {
        let (old, new) = (old.map(str::to_lowercase), new.map(str::to_lowercase));
        self.column_names.push(ColumnNames { old, new });
    }

    fn clause(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<()> {
        if sql.attempt(|sql| self.partitions(sql, session)).is_some() {
            Some(())
        } else if sql.eat("ADD") {
            self.add(sql, session)
        } else if sql.eat("DROP") {
            self.drop(sql)
        } else if sql.is_any(&["MODIFY", "CHANGE"]) {
            let renames = sql.is("CHANGE");
            sql.advance();
            sql.eat("COLUMN");
            let conditional = sql.eat("IF EXISTS");
            let old_name = if renames { column_name(sql) } else { column_name(&mut sql.clone()) }?;
            self.column(sql, session, Some(old_name), conditional)
        } else if sql.eat("ALTER") {
            self.alter(sql, session)
        } else if sql.eat("RENAME") {
            self.rename(sql, session)
        } else if sql.eat("CONVERT TO") {
            self.convert_to = vec![charset_clause(sql)?];
            if sql.is("COLLATE") {
                self.convert_to.push(charset_clause(sql)?);
            }
            Some(())
        } else if sql.eat("ORDER BY") {
            sql.list(|sql| column_name(sql).map(|_| sql.eat_any(&["ASC", "DESC"]))).map(drop)
        } else {
            let keys = sql.eat_any(&["FORCE", "DISABLE|ENABLE KEYS", "WITH|WITHOUT VALIDATION"]);
            let other = sql.eat_any(&["SECONDARY_LOAD|SECONDARY_UNLOAD", "UPGRADE PARTITIONING"]);
            if keys || other { Some(()) } else { self.options.read(sql) }
        }
    }

    fn add(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<()> {
        if sql.eat("SYSTEM VERSIONING") {
            self.options.versioned = true;
            return Some(());
        }
        sql.eat("COLUMN");
        let conditional = sql.eat("IF NOT EXISTS");
        match sql.at(b'(') {
            true => self.add_list(sql, session, conditional),
            false => self.add_one(sql, session, conditional),
        }
    }

    /// Columns and keys in parentheses, as in CREATE TABLE. Reads all, but leaves `sql` at the first fault.
    pub fn add_list(
        &mut self,
        sql: &mut Cursor<'_>,
        session: &Session,
        conditional: bool,
    ) -> Option<()> {
        let mut unknown = None;
        let list = sql.tuple(|sql| {
            let start = sql.clone();
            if self.add_one(sql, session, conditional).is_none() || !sql.at_item_end() {
                unknown.get_or_insert(std::mem::replace(sql, start));
                sql.skip_item();
            }
            Some(())
        });
        let Some(unknown) = unknown else { return list.map(drop) };
        *sql = unknown;
        None
    }

    fn add_one(
        &mut self,
        sql: &mut Cursor<'_>,
        session: &Session,
        conditional: bool,
    ) -> Option<()> {
        match key::starts_key(sql) {
            true => key::key(sql).map(|key| self.keys.push(key)),
            false => self.column(sql, session, None, conditional),
        }
    }

    fn column(
        &mut self,
        sql: &mut Cursor<'_>,
        session: &Session,
        old_name: Option<String>,
        conditional: bool,
    ) -> Option<()> {
        let name = column_name(&mut sql.clone())?;
        self.note(old_name.as_deref().or(conditional.then_some(name.as_str())), Some(&name));
        let spec = column(sql, session)?;
        let position = match sql.eat("AFTER") {
            true => Some(Position::After(sql.name()?)),
            false => sql.eat("FIRST").then_some(Position::First),
        };
        self.keys.extend(spec.keys.iter().cloned());
        self.columns.push(ColumnChange { old_name, spec, position, conditional });
        Some(())
    }

    fn drop(&mut self, sql: &mut Cursor<'_>) -> Option<()> {
        if sql.eat("PRIMARY KEY") {
            self.drops.push((Dropped::Index, "PRIMARY".to_owned(), false));
            return Some(());
        }
        if sql.eat("SYSTEM VERSIONING") {
            self.drops_versioning = true;
            self.doubts.push((Doubt::Rows, "system versioning is dropped"));
            return Some(());
        }
        let what = match () {
            () if sql.is_any(&["PERIOD FOR", "PERIOD IF"]) => return None,
            () if sql.eat_any(&["INDEX", "KEY"]) => Dropped::Index,
            () if sql.eat("FOREIGN KEY") => Dropped::ForeignKey,
            () if sql.eat("CHECK") => Dropped::Check,
            () if sql.eat("CONSTRAINT") => Dropped::Constraint,
            () => {
                sql.eat("COLUMN");
                Dropped::Column
            }
        };
        let if_exists = sql.eat("IF EXISTS");
        let name = column_name(sql)?;
        if what == Dropped::Column {
            self.note(Some(&name), None);
        }
        self.drops.push((what, name, if_exists));
        sql.eat_any(&["RESTRICT", "CASCADE"]);
        Some(())
    }

    fn alter(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<()> {
        // Visibility or enforcement.
        if sql.eat_any(&["INDEX", "KEY", "CHECK", "CONSTRAINT"]) {
            sql.skip_item();
            return Some(());
        }
        sql.eat("COLUMN");
        sql.eat("IF EXISTS");
        let name = column_name(sql)?;
        if sql.eat("SET DEFAULT") {
            self.defaults.push((name, Some(literal::default(sql, session))));
        } else if sql.eat("DROP DEFAULT") {
            self.defaults.push((name, None));
        } else {
            sql.eat_any(&["SET VISIBLE", "SET INVISIBLE"]).then_some(())?;
        }
        Some(())
    }

    fn rename(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<()> {
        let is_column = sql.eat("COLUMN");
        if !is_column && !sql.eat_any(&["INDEX", "KEY"]) {
            let _ = sql.eat_any(&["TO", "AS"]) || sql.eat_symbol(b'=');
            self.rename_to = Some(sql.table_name(session)?);
            return Some(());
        }
        let if_exists = sql.eat("IF EXISTS");
        let old = column_name(sql)?;
        sql.expect("TO")?;
        let new = column_name(sql)?;
        if is_column {
            self.note(Some(&old), Some(&new));
        }
        let list = if is_column { &mut self.renamed_columns } else { &mut self.renamed_indexes };
        list.push((old, new, if_exists));
        Some(())
    }

    /// A clause on partitions or tablespaces. It is the statement's last.
    fn partitions(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<()> {
        if sql.eat_any(&["DISCARD TABLESPACE", "IMPORT TABLESPACE"]) {
            self.doubts.push((Doubt::Rows, "its tablespace is replaced"));
        } else if !sql.eat("COALESCE|OPTIMIZE|ANALYZE|CHECK PARTITION") {
            self.partitions = Some(self.maintenance(sql, session)?);
        }
        while !sql.at_end() {
            sql.skip();
        }
        Some(())
    }

    fn maintenance(&mut self, sql: &mut Cursor<'_>, session: &Session) -> Option<Maintenance> {
        let names = |sql: &mut Cursor<'_>| {
            sql.eat_any(&["NO_WRITE_TO_BINLOG", "LOCAL", "IF EXISTS"]);
            sql.list(Cursor::name)
        };
        Some(if sql.eat("PARTITION BY") {
            Maintenance::Replace(Some(partition::partitioning(sql, session)))
        } else if sql.eat("REMOVE PARTITIONING") {
            Maintenance::Replace(None)
        } else if sql.eat("ADD PARTITION") {
            sql.eat("IF NOT EXISTS");
            Maintenance::Add(if sql.eat("PARTITIONS") {
                Vec::new()
            } else {
                partition::definitions(sql, session)?
            })
        } else if sql.eat("REORGANIZE PARTITION") {
            let old = names(sql)?;
            sql.expect("INTO")?;
            Maintenance::Reorganize { old, new: partition::definitions(sql, session)? }
        } else if sql.eat("DROP PARTITION") {
            Maintenance::Drop(names(sql)?)
        } else if sql.eat("TRUNCATE PARTITION") {
            Maintenance::Truncate(if sql.eat("ALL") { None } else { Some(names(sql)?) })
        } else if sql.eat("EXCHANGE PARTITION") {
            sql.name()?;
            sql.expect("WITH TABLE")?;
            self.exchange = Some((Exchange::Swapped, sql.table_name(session)?));
            Maintenance::Exchange { validates: !sql.is("WITHOUT VALIDATION") }
        } else if sql.eat("CONVERT PARTITION") {
            let name = sql.name()?;
            sql.expect("TO TABLE")?;
            self.exchange = Some((Exchange::Created, sql.table_name(session)?));
            Maintenance::Drop(vec![name])
        } else if sql.eat("CONVERT TABLE") {
            self.exchange = Some((Exchange::Absorbed, sql.table_name(session)?));
            Maintenance::Unknown
        } else if sql.eat("IMPORT PARTITION") {
            Maintenance::Exchange { validates: false }
        } else {
            // REBUILD deletes the rows that fit no partition.
            sql.eat_any(&["REBUILD PARTITION", "REPAIR PARTITION", "DISCARD PARTITION"])
                .then_some(Maintenance::Exchange { validates: true })?
        })
    }
}
