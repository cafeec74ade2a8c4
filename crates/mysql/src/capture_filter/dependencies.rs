//! The ways in which a write to one database can change another without a row event.
//!
//! Nothing is ever removed, so the result holds for every position from the server's definitions on, also for DDL
//! that is read twice. Names are in lower case. Both can only make the filter keep more.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::reach::names;
use crate::lexer::Lexer;
use crate::sql::Cursor;

/// A database, and a table, view or routine.
type Name = (String, String);

/// What CREATE or ALTER may be about, after attributes such as DEFINER.
const OBJECTS: &str = "TABLE|TRIGGER|VIEW|FUNCTION|PROCEDURE|PACKAGE|EVENT|INDEX|DATABASE|SCHEMA";

/// Those of a whole server: any table may be renamed into the chosen database, or become its parent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependencies {
    /// The child and the parent of each foreign key that cascades or sets NULL.
    keys: BTreeSet<(Name, Name)>,
    /// Each view, routine and table with a trigger, with each database that its text may name.
    programs: BTreeSet<(Name, String)>,
    /// They were read with the privileges that show every key and program.
    #[serde(default)]
    pub is_complete: bool,
}

/// What can change one database.
#[derive(Debug)]
pub(super) struct Influence {
    /// The tables whose changes cascade to it, also through others.
    parents: BTreeSet<Name>,
    programs: BTreeSet<Name>,
}

fn in_database(database: &str, (qualifier, name): (Option<String>, String)) -> Name {
    (qualifier.as_deref().unwrap_or(database).to_lowercase(), name.to_lowercase())
}

fn take_name(database: &str, sql: &mut Cursor<'_>) -> Option<Name> {
    Some(in_database(database, sql.qualified_name()?))
}

impl Dependencies {
    /// From the result of `SHOW CREATE TABLE`.
    pub fn add_table(&mut self, database: &str, definition: &str) {
        self.follow(database, Cursor::new(Lexer::logged(definition.as_bytes())));
    }

    /// From the body of a view or routine `name`, or of a trigger on the table `name`.
    pub fn add_program(&mut self, database: &str, name: &str, body: &str) {
        let name = (database.to_lowercase(), name.to_lowercase());
        self.program(name, Cursor::new(Lexer::logged(body.as_bytes())));
    }

    /// Takes any statement, with its default database. Returns whether it has added something.
    pub(super) fn follow(&mut self, database: &str, mut sql: Cursor<'_>) -> bool {
        let before = (self.keys.len(), self.programs.len());
        sql.skip_prefix();
        if sql.eat("RENAME TABLE|TABLES") {
            self.renames(database, &mut sql);
        } else if sql.eat("CREATE|ALTER") {
            self.definition(database, sql);
        }
        before != (self.keys.len(), self.programs.len())
    }

    fn renames(&mut self, database: &str, sql: &mut Cursor<'_>) -> Option<()> {
        sql.eat("IF EXISTS");
        loop {
            let old = take_name(database, sql)?;
            sql.skip_past("TO");
            self.rename(&old, &take_name(database, sql)?);
            sql.expect_symbol(b',')?;
        }
    }

    /// Foreign keys, in both directions, and triggers move with a table.
    fn rename(&mut self, old: &Name, new: &Name) {
        let renamed = |name: &Name| if name == old { new.clone() } else { name.clone() };
        let keys = self.keys.iter().filter(|(child, parent)| child == old || parent == old);
        let keys: Vec<_> = keys.map(|(child, parent)| (renamed(child), renamed(parent))).collect();
        let programs = self.programs.iter().filter(|(name, _)| name == old);
        let programs: Vec<_> = programs.map(|(_, named)| (new.clone(), named.clone())).collect();
        self.keys.extend(keys);
        self.programs.extend(programs);
    }

    fn definition(&mut self, database: &str, mut sql: Cursor<'_>) -> Option<()> {
        while !sql.is(OBJECTS) {
            sql.advance()?;
        }
        let object = sql.advance()?;
        if object.is_any(&["EVENT", "INDEX", "DATABASE", "SCHEMA"]) {
            return None;
        } else if object.is("PACKAGE") {
            sql.eat("BODY");
        }
        sql.eat_any(&["IF NOT EXISTS", "IF EXISTS"]);
        let mut name = take_name(database, &mut sql)?;
        if object.is("TABLE") {
            self.table(database, &name, sql);
            return Some(());
        } else if object.is("TRIGGER") {
            sql.skip_past("ON");
            name = take_name(&name.0, &mut sql)?;
        }
        self.program(name, sql);
        Some(())
    }

    /// The rest of CREATE TABLE or ALTER TABLE. A parent without a database is in its child's.
    fn table(&mut self, database: &str, name: &Name, mut sql: Cursor<'_>) {
        let (mut parent, mut new_name) = (None, None);
        while sql.token().is_some() {
            if sql.eat("REFERENCES") {
                parent = take_name(&name.0, &mut sql);
            } else if sql.eat("ON DELETE|UPDATE CASCADE|SET") {
                self.keys.extend(parent.clone().map(|parent| (name.clone(), parent)));
            } else if !sql.is("RENAME COLUMN|INDEX|KEY") && sql.eat("RENAME") {
                sql.eat("TO|AS");
                sql.eat_symbol(b'=');
                new_name = take_name(database, &mut sql);
            } else {
                sql.advance();
            }
        }
        if let Some(new_name) = new_name {
            self.rename(name, &new_name);
        }
    }

    /// Any name without a database may be one in its own.
    fn program(&mut self, name: Name, body: Cursor<'_>) {
        let qualifiers = names(body).filter_map(|(qualifier, _)| qualifier);
        let named = qualifiers.map(|it| it.to_lowercase()).chain([name.0.clone()]);
        self.programs.extend(named.map(|database| (name.clone(), database)));
    }

    pub(super) fn influence_on(&self, database: &str) -> Influence {
        let (database, mut parents) = (database.to_lowercase(), BTreeSet::<Name>::new());
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for (child, parent) in &self.keys {
                if (child.0 == database || parents.contains(child)) && !parents.contains(parent) {
                    has_grown |= parents.insert(parent.clone());
                }
            }
        }
        // A program counts if it names a database with anything that counts.
        let mut databases: BTreeSet<String> = parents.iter().map(|name| name.0.clone()).collect();
        databases.insert(database);
        let (mut programs, mut has_grown) = (BTreeSet::<Name>::new(), true);
        while std::mem::take(&mut has_grown) {
            for (name, named) in &self.programs {
                if databases.contains(named) && programs.insert(name.clone()) {
                    has_grown |= databases.insert(name.0.clone());
                }
            }
        }
        Influence { parents, programs }
    }
}

impl Influence {
    pub fn has_parent(&self, database: &str, table: &str) -> bool {
        !self.parents.is_empty()
            && self.parents.contains(&(database.to_lowercase(), table.to_lowercase()))
    }

    /// Whether DML with this default database may run one of the programs, or cascade from one of the parents.
    pub fn is_set_off_by(&self, database: &str, sql: Cursor<'_>) -> bool {
        let may_cascade =
            sql.upcoming().any(|token| token.is_any(&["UPDATE", "DELETE", "REPLACE"]));
        names(sql).any(|(qualifier, name)| {
            // The qualifier may be one of MariaDB's packages.
            let package = qualifier.clone().map(|package| in_database(database, (None, package)));
            let name = in_database(database, (qualifier, name));
            self.programs.contains(&name)
                || package.is_some_and(|package| self.programs.contains(&package))
                || may_cascade && self.parents.contains(&name)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sql(text: &str) -> Cursor<'_> {
        Cursor::new(Lexer::logged(text.as_bytes()))
    }

    fn influence(statements: &[&str]) -> Influence {
        let mut dependencies = Dependencies::default();
        for text in statements {
            dependencies.follow("hr", sql(text));
        }
        dependencies.influence_on("Shop")
    }

    #[test]
    fn parents_are_followed_through_keys_and_renames() {
        let found = influence(&[
            "CREATE TABLE p (id INT, g INT REFERENCES `far`.`G` (id) ON UPDATE SET NULL)",
            "CREATE TABLE idle (p INT, FOREIGN KEY (p) REFERENCES unused (id) ON DELETE CASCADE)",
            "CREATE TABLE c (FOREIGN KEY (a) REFERENCES strict (id) ON DELETE RESTRICT, \
             FOREIGN KEY (b) REFERENCES p (id) ON UPDATE NO ACTION ON DELETE CASCADE)",
            "ALTER TABLE c RENAME COLUMN a TO b, RENAME TO shop.c",
            "RENAME TABLE x TO y, p WAIT 1 TO old.p",
        ]);
        let parents: Vec<_> = found.parents.iter().map(|it| format!("{}.{}", it.0, it.1)).collect();
        assert_eq!(parents, ["far.g", "hr.p", "old.p"]);
    }

    #[test]
    fn statements_set_off_programs_and_cascades() {
        let found = influence(&[
            "CREATE DEFINER=`u`@`h` TRIGGER a AFTER INSERT ON t FOR EACH ROW DELETE FROM shop.t",
            "CREATE FUNCTION far.f() RETURNS INT BEGIN INSERT INTO hr.t VALUES (1); RETURN 1; END",
            "CREATE TRIGGER own.a AFTER INSERT ON t FOR EACH ROW DELETE FROM u",
            "ALTER TABLE shop.c ADD FOREIGN KEY (p) REFERENCES up.p (id) ON DELETE CASCADE",
        ]);
        for (text, expected) in [
            ("INSERT INTO T VALUES (1)", true),
            ("SELECT `far`.`f`()", true),
            ("DELETE FROM up.p", true),
            ("INSERT INTO up.p VALUES (1)", false),
            ("INSERT INTO own.t VALUES (1)", false),
            ("UPDATE u SET a = 't'", false),
        ] {
            assert_eq!(found.is_set_off_by("hr", sql(text)), expected, "{text}");
        }
    }
}
