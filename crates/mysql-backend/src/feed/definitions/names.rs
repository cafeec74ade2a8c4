//! Names the columns of a table map that lacks them (I31).

use std::sync::Arc;

use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::{self, Detail};

use super::check::{Comparison, Difference, is_kept, is_same};
use super::lookup::{Lookup, has_names_of};
use super::tracked::UNKNOWN_CHARSET;
use super::{Question, Scope};
use crate::schema::{Kind, RowDefinition, Table, TableName, is_system_database};

const UNKNOWN: &str = "its definition at this position is not known";
const AMBIGUOUS: &str = "its definition is not what the logged DDL gives, as after DDL with sql_log_bin=0, and the row \
                         may have either";

/// Which definition a row has, where the table was changed without a statement in the log.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Followed,
    Later,
    Neither,
}

/// `fits` says whether the table map allows a definition. [pure]
fn choose(
    followed: &Table,
    difference: &Difference,
    is_inherited: bool,
    fits: impl Fn(&Table) -> bool,
) -> Choice {
    let Difference { table: later, is_next, is_older, changes_count, .. } = difference;
    match (fits(followed), (*is_next || *is_older) && fits(later)) {
        (false, true) => Choice::Later,
        (true, true) if *is_older || is_inherited || is_kept(followed, later) => Choice::Later,
        (true, false) if !*is_older && (*is_next || *changes_count) => Choice::Followed,
        _ => Choice::Neither,
    }
}

/// # Errors
/// Why the table map does not allow the definition.
fn fit(
    table: &Table,
    logged: &changes::Table,
    mariadb: bool,
) -> Result<(RowDefinition, Arc<Defined>), String> {
    let is_unknown =
        |kind: &Kind| matches!(kind, Kind::Text { charset, .. } if charset == UNKNOWN_CHARSET);
    let definition = RowDefinition::of(table, mariadb)
        .filter(|_| !table.columns.iter().any(|column| is_unknown(&column.kind)))
        .ok_or(UNKNOWN)?;
    definition.fit(logged).map(|defined| (definition, defined))
}

/// Whether even a table map with names does not say enough about the column's type on MariaDB.
fn needs_type(column: &changes::Column) -> bool {
    matches!(column.kind.code, 7 | 11 | 12)
        || matches!(&*column.sql_type(), "binary(4)" | "binary(16)")
}

impl Lookup {
    /// As [`changes::DeclaredColumns::define`]. A table that is not selected is read only for its cascades, and
    /// can do without names.
    pub fn define(
        &mut self,
        logged: &changes::Table,
        is_selected: bool,
    ) -> Result<Option<Arc<Defined>>, String> {
        if logged.detail == Detail::Full {
            self.check_types(logged);
            return Ok(None);
        }
        let name = self.fold(&logged.database, &logged.name);
        let known = self.named.get(&name).filter(|(id, _)| *id == logged.id());
        if let Some(Ok(defined)) = known.map(|(_, definition)| definition.fit(logged)) {
            return Ok(Some(defined));
        }
        // Unlogged DDL may have outdated it.
        self.server.forget(&Question::Definition(Scope::of(&name)));
        let may_stay_unnamed = !self.server.exists()
            || is_system_database(&name.database)
            || self.checker.ahead.is_before_log();
        let mariadb = self.tracked().context().mariadb;
        self.missed = false;
        let found = self.settle(&name, logged, !may_stay_unnamed);
        match found.and_then(|table| fit(&self.with_labels(table), logged, mariadb)) {
            Ok((definition, defined)) => {
                self.named.insert(name, (logged.id(), definition));
                Ok(Some(defined))
            }
            Err(_) if may_stay_unnamed || !is_selected && !self.missed => Ok(None),
            Err(why) => Err(format!(
                "a row of {0} without column names ({why}; to read the table again and go on, add \
                 --snapshot-tables {0} --allow-missing, or with --format sql start again with --snapshot)",
                logged.display()
            )),
        }
    }

    /// The definition that the rows of this table map have.
    fn settle(
        &mut self,
        name: &TableName,
        logged: &changes::Table,
        may_wait: bool,
    ) -> Result<Table, String> {
        let (id, has_server, tracked) = (logged.id(), self.server.exists(), self.tracked());
        let (mariadb, is_inherited) = (tracked.context().mariadb, tracked.is_inherited);
        // Only then is the source about to record the definitions.
        let may_wait = may_wait && (!tracked.is_recorded || tracked.has_doubts());
        let fits = |table: &Table| fit(table, logged, mariadb).is_ok();
        // What was learned from DDL alone needs a server to check it.
        let followed = tracked.table(name).filter(|_| has_server || tracked.is_recorded);
        let mut found = Err(UNKNOWN.to_owned());
        if let Some(followed) = followed {
            let comparison = self.compare(id, &followed);
            if let Comparison::Differs(difference) = comparison {
                return match choose(&followed, &difference, is_inherited, fits) {
                    Choice::Followed => {
                        self.checker.accept(id, &followed);
                        Ok(followed)
                    }
                    Choice::Later => {
                        self.checker.accept(id, &difference.table);
                        self.adopt(difference.table.clone(), difference.through);
                        Ok(difference.table)
                    }
                    Choice::Neither => {
                        self.missed = !difference.is_settled;
                        let misfit = fit(&followed, logged, mariadb).err();
                        Err(misfit.unwrap_or_else(|| AMBIGUOUS.to_owned()))
                    }
                };
            }
            found = fit(&followed, logged, mariadb).map(|_| followed);
            // After a failover, any server's definition takes precedence over an unchecked one.
            if found.is_ok() && !(is_inherited && matches!(comparison, Comparison::Unchecked)) {
                return found;
            }
        }
        let mut later = self.later(name, fits);
        if later.is_none() && found.is_err() && may_wait && self.await_record() {
            later = self.later(name, fits);
        }
        self.missed = later.is_none() && found.is_err() && self.server.is_unreachable();
        later.map_or(found, Ok)
    }

    /// With as many of its ENUM and SET labels as can be known.
    fn with_labels(&mut self, mut table: Table) -> Table {
        let unknown =
            |table: &Table| RowDefinition::of(table, false).map_or(0, |it| it.unknown_labels());
        loop {
            let count = unknown(&table);
            let is_better = |other: &Table| unknown(other) < count && is_same(&table, other);
            let better = if count > 0 { self.later(&table.name, is_better) } else { None };
            let Some(better) = better else { return table };
            table = better;
        }
    }

    /// Keeps [`Lookup::kind`] from answering with a type that unlogged DDL has changed.
    fn check_types(&mut self, logged: &changes::Table) {
        if !self.server.exists()
            || !logged.columns.iter().any(needs_type)
            || !self.tracked().context().mariadb
        {
            return;
        }
        let name = self.fold(&logged.database, &logged.name);
        let Some(followed) = self.tracked().table(&name) else { return };
        let Comparison::Differs(difference) = self.compare(logged.id(), &followed) else { return };
        if difference.is_next && has_names_of(&difference.table, logged) {
            self.checker.accept(logged.id(), &difference.table);
            self.adopt(difference.table, difference.through);
        } else {
            self.checker.accept(logged.id(), &followed);
        }
    }
}

#[cfg(test)]
mod tests {
    use wal::Lsn;

    use super::*;
    use crate::schema::{Context, read_definition};

    fn table(body: &str) -> Table {
        let sql = format!("CREATE TABLE t ({body}) DEFAULT CHARSET=utf8mb4");
        read_definition(&Context::default(), TableName::default(), sql.as_bytes()).unwrap()
    }

    #[test]
    fn a_row_that_fits_both_definitions_needs_evidence() {
        let followed = table("a int, b int");
        // The row has `count` columns.
        let choice = |later: &str, count: usize, (is_next, is_older), is_inherited| {
            let table = table(later);
            let changes_count = table.columns.len() != 2;
            let (through, is_settled) = (Lsn::FIRST, true);
            let difference =
                Difference { table, through, is_settled, is_next, is_older, changes_count };
            choose(&followed, &difference, is_inherited, |it: &Table| it.columns.len() == count)
        };
        let (swapped, wider) = ("b int, a int", "a int, b int, c int");
        assert_eq!(choice(swapped, 2, (true, false), false), Choice::Neither);
        assert_eq!(choice(swapped, 2, (false, false), false), Choice::Neither);
        assert_eq!(choice(swapped, 2, (true, true), false), Choice::Later);
        assert_eq!(choice(swapped, 2, (true, false), true), Choice::Later);
        assert_eq!(choice(wider, 2, (true, false), false), Choice::Followed);
        assert_eq!(choice(wider, 2, (false, false), false), Choice::Followed);
        assert_eq!(choice(wider, 3, (true, false), false), Choice::Later);
        assert_eq!(choice(wider, 3, (false, false), false), Choice::Neither);
    }
}
