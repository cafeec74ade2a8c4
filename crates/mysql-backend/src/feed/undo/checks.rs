//! What must hold at the server before an undo changes a row, and before it commits. Pure.

use std::collections::{BTreeSet, HashMap};

use plimsoll_mysql::changes::{Row, RowChange};
use plimsoll_mysql::server::quote;
use plimsoll_mysql::sql::quoted;
use ring::digest::{SHA256, digest};

use super::target::{Reference, Target, has_own_key};
use super::values::table_sql;
use super::{Format, Inverse};
use crate::catalog::only;

/// A condition, and what to say if it does not hold.
pub(super) struct Check {
    pub holds: String,
    pub conflict: String,
}

/// Stands for a condition on a table.
type Digest = [u8; 16];
/// The index of a step that has the row, and a number.
type Entries = HashMap<Digest, (usize, usize)>;

/// The net effect of a transaction, however often it has changed a row.
#[derive(Default)]
pub(super) struct Ledger {
    /// The after images that it has left, with how many equal ones.
    left: Entries,
    /// The before images that existed before it, the same.
    taken: Entries,
    /// The keys of before images that it has left without a row.
    vacated: Entries,
    /// The values that the undo gives a child or takes from a parent, with the index of the [`Reference`].
    referenced: Entries,
}

fn digest_of(target: &Target, condition: &str) -> Digest {
    let whole = digest(&SHA256, format!("{} {condition}", target.sql()).as_bytes());
    std::array::from_fn(|at| whole.as_ref()[at])
}

/// In the transaction's order.
fn sorted(entries: &Entries) -> impl Iterator<Item = (usize, usize)> + use<> {
    let mut all: Vec<_> = entries.values().copied().collect();
    all.sort_unstable();
    all.into_iter()
}

/// The image whose value may lack a parent after the undo, and the other one.
fn images<'a>(row: &'a RowChange, reference: &Reference) -> (Option<&'a Row>, Option<&'a Row>) {
    let (before, after) = (row.before.as_ref(), row.after.as_ref());
    if reference.is_child { (before, after) } else { (after, before) }
}

impl Ledger {
    /// Returns whether the change is one: a server may log an update that leaves the row as it was.
    pub fn add(&mut self, step: usize, target: &Target, row: &RowChange) -> bool {
        let digests = |columns: &[usize]| {
            let of = |image: &Row| digest_of(target, &target.has(image, columns));
            (row.before.as_ref().map(of), row.after.as_ref().map(of))
        };
        let (before, after) = digests(&target.stored);
        if before == after {
            return false;
        }
        if let Some(before) = before {
            match self.left.get_mut(&before) {
                Some((_, 1)) => drop(self.left.remove(&before)),
                Some((_, count)) => *count -= 1,
                None => self.taken.entry(before).or_insert((step, 0)).1 += 1,
            }
        }
        if let Some(after) = after {
            self.left.entry(after).or_insert((step, 0)).1 += 1;
        }
        if !target.key.is_empty() {
            let (before, after) = digests(&target.key);
            self.vacated.extend(before.map(|key| (key, (step, 0))));
            if let Some(key) = after {
                self.vacated.remove(&key);
            }
        }
        for (at, reference) in target.references.iter().enumerate() {
            if let (Some(image), other) = images(row, reference)
                && has_own_key(image, other, &reference.columns)
            {
                let values = format!("{at} {}", target.has(image, &reference.columns));
                self.referenced.entry(digest_of(target, &values)).or_insert((step, at));
            }
        }
        true
    }
}

/// It locks the rows, and the gaps where they would be.
fn count(target: &Target, row: &Row, columns: &[usize]) -> String {
    format!("(SELECT COUNT(*) FROM {} WHERE {} FOR UPDATE)", target.sql(), target.has(row, columns))
}

fn no_orphans(target: &Target, reference: &Reference, row: &Row) -> Check {
    let Reference { child, key, columns, .. } = reference;
    let exists = |table, names: &[String]| {
        let equals = |(name, own): (&String, &usize)| {
            format!("{}={}", quoted(name), target.literal(row, *own))
        };
        let all: Vec<_> = names.iter().zip(columns).map(equals).collect();
        format!(
            "EXISTS(SELECT 1 FROM {} WHERE {} LOCK IN SHARE MODE)",
            table_sql(table),
            all.join(" AND ")
        )
    };
    let (name, parent, values) = (&target.definition.name, &key.parent, target.shown(row, columns));
    Check {
        holds: format!(
            "({} OR NOT {})",
            exists(parent, &key.parent_columns),
            exists(child, &key.columns)
        ),
        conflict: match reference.is_child {
            true => format!("{name}: the parent of {values} is gone from {parent}"),
            false => format!("{name}: the row {values} now has children in {child}"),
        },
    }
}

/// A server lists a table's triggers only to an account with this privilege. Its roles do not show here.
fn sees_triggers(target: &Target) -> Check {
    let name = &target.definition.name;
    let scopes = [
        ("USER", "TRUE".to_owned()),
        ("SCHEMA", format!("{} LIKE TABLE_SCHEMA", quote(&name.database))),
        ("TABLE", only(&name.database, &name.name)),
    ];
    let granted = scopes.map(|(scope, condition)| {
        format!(
            "EXISTS(SELECT 1 FROM information_schema.{scope}_PRIVILEGES WHERE PRIVILEGE_TYPE='TRIGGER' AND \
             CAST(REPLACE(GRANTEE,'''','') AS BINARY)=CAST(CURRENT_USER() AS BINARY) AND {condition})"
        )
    });
    Check {
        holds: format!("({})", granted.join(" OR ")),
        conflict: format!(
            "{name} may have triggers that this account does not see: GRANT TRIGGER ON {} to the account itself",
            target.sql()
        ),
    }
}

impl Inverse {
    /// That the server takes the undo, and no DDL can run on its tables until it ends.
    pub(super) fn server_checks(&self) -> Vec<Check> {
        let check = |holds: &str, conflict: &str| Check {
            holds: holds.to_owned(),
            conflict: conflict.to_owned(),
        };
        let mut all = vec![check(
            "CAST(@@global.read_only AS CHAR) IN ('0','OFF')",
            "the server is read-only: run the script at the source",
        )];
        if self.mariadb && self.has_binlog() {
            all.push(check(
                "(@@slave_run_triggers_for_rbr='NO' AND @@slave_exec_mode='STRICT')",
                "BINLOG statements could fire triggers or replace rows: \
                 SET GLOBAL slave_run_triggers_for_rbr=NO, slave_exec_mode=STRICT",
            ));
        }
        all.extend(self.targets.iter().map(|target| Check {
            holds: format!("NOT EXISTS(SELECT 1 FROM {} WHERE FALSE FOR UPDATE)", target.sql()),
            conflict: format!("{} cannot be locked", target.definition.name),
        }));
        all
    }

    /// That the tables are as the log shows them. It may end too early, and lacks DDL with `sql_log_bin=0`.
    pub(super) fn table_checks(&self) -> Vec<Check> {
        let (mut all, mut keys, mut sides) = (Vec::new(), BTreeSet::new(), Vec::new());
        for target in &self.targets {
            let (name, columns) = (&target.definition.name, target.definition.columns.len());
            let (database, table) = (quote(&name.database), quote(&name.name));
            let only = only(&name.database, &name.name);
            all.push(Check {
                holds: format!(
                    "((SELECT COUNT(*) FROM information_schema.COLUMNS WHERE {only})={columns} AND \
                     EXISTS(SELECT 1 FROM information_schema.TABLES WHERE {only} AND \
                     TABLE_TYPE='BASE TABLE' AND LOWER(ENGINE)={}))",
                    quote(&target.definition.engine)
                ),
                conflict: format!("{name} has other columns or another engine than it had"),
            });
            if target.format == Format::Sql {
                all.push(sees_triggers(target));
                all.push(Check {
                    holds: format!(
                        "NOT EXISTS(SELECT 1 FROM information_schema.TRIGGERS WHERE \
                         EVENT_OBJECT_SCHEMA={database} AND EVENT_OBJECT_TABLE={table})"
                    ),
                    conflict: format!("{name} has triggers, which must not fire: print the script with --format binlog"),
                });
            }
            keys.extend(target.references.iter().map(|it| (&it.child, &it.key.name)));
            for (schema, column) in
                [("CONSTRAINT", "TABLE"), ("UNIQUE_CONSTRAINT", "REFERENCED_TABLE")]
            {
                sides.push(format!(
                    "CAST({schema}_SCHEMA AS BINARY)={database} AND CAST({column}_NAME AS BINARY)={table}"
                ));
            }
        }
        all.push(Check {
            holds: format!(
                "(SELECT COUNT(*) FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {})<={}",
                sides.join(" OR "),
                keys.len()
            ),
            conflict: "the tables have a foreign key that the log does not show: print the script \
                       again, from the log of a running agent"
                .to_owned(),
        });
        all
    }

    fn step(&self, at: usize) -> (&Target, &RowChange) {
        (&self.targets[self.steps[at].target], &self.steps[at].row)
    }

    /// That the rows are as the transaction has left them.
    pub(super) fn checks_before(&self) -> impl Iterator<Item = Check> {
        let left = sorted(&self.ledger.left).filter_map(|(at, equal)| {
            let (target, row) = self.step(at);
            let row = row.after.as_ref()?;
            Some(Check {
                holds: format!("{}>={equal}", count(target, row, &target.stored)),
                conflict: format!("{} has changed or is gone", target.row_name(row)),
            })
        });
        left.chain(sorted(&self.ledger.vacated).filter_map(|(at, _)| {
            let (target, row) = self.step(at);
            let row = row.before.as_ref()?;
            Some(Check {
                holds: format!("{}=0", count(target, row, &target.key)),
                conflict: format!("{} exists again", target.row_name(row)),
            })
        }))
    }

    /// That they are as they were before it, and that the foreign keys hold, which the server has not checked.
    pub(super) fn checks_after(&self) -> impl Iterator<Item = Check> {
        let taken = sorted(&self.ledger.taken).filter_map(|(at, equal)| {
            let (target, row) = self.step(at);
            let row = row.before.as_ref()?;
            let (relation, why) = match target.key.is_empty() && !self.options.allow_duplicates {
                true => (
                    "=",
                    "exists again, or cannot be stored as it was. If the transaction has left an equal row, \
                     print the script with --allow-duplicates",
                ),
                false => (">=", "cannot be stored as it was: print the script with --format binlog"),
            };
            Some(Check {
                holds: format!("{}{relation}{equal}", count(target, row, &target.on_disk(row))),
                conflict: format!("{} {why}", target.row_name(row)),
            })
        });
        taken.chain(sorted(&self.ledger.referenced).filter_map(|(at, reference)| {
            let (target, row) = self.step(at);
            let reference = &target.references[reference];
            Some(no_orphans(target, reference, images(row, reference).0?))
        }))
    }
}
