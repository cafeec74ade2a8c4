//! The source's views, routines, triggers and events. None is translated.

use std::collections::BTreeSet;

use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::feed::{Ask, HIDDEN_OBJECTS, Question};

use super::omissions::Omission;
use crate::store::Catalog;

const DUMP: &str = "`mysqldump --no-data --routines --events --triggers` with an administrator's account shows them";

#[derive(Default)]
pub(super) struct Objects {
    found: Vec<Omission>,
    /// The databases about which the source has not answered.
    unanswered: BTreeSet<String>,
    /// What may be missing.
    pub warnings: Vec<String>,
}

impl Objects {
    /// Without `ask`, the source is known not to answer.
    pub async fn read(ask: Option<Ask>, databases: &BTreeSet<String>) -> Objects {
        let mut all = Objects::default();
        for database in databases {
            let (ask, question) = (ask.clone(), Question::Objects(database.clone()));
            match tokio::task::spawn_blocking(move || ask?(&question)).await {
                Ok(Some(answer)) => all.add(database, &answer.rows),
                _ => {
                    all.unanswered.insert(database.clone());
                    all.warnings.push(format!(
                        "the source has not sent the views, triggers, routines and events of {database}. {DUMP}"
                    ));
                }
            }
        }
        all
    }

    fn add(&mut self, database: &str, rows: &[Vec<String>]) {
        let (mut hidden, mut unreadable) = (Vec::new(), BTreeSet::new());
        for [keyword, name, sql] in rows.iter().filter_map(|row| row.first_chunk::<3>()) {
            if keyword == HIDDEN_OBJECTS {
                let on = if name == "SELECT" { " on *.*" } else { "" };
                hidden.push(format!("{} (it lacks {name}{on})", kind(name)));
                continue;
            }
            let one = Omission::new(kind(keyword), format!("{database}.{name}"));
            if sql.is_empty() {
                unreadable.insert(one.kind);
            }
            self.found.push(one.defined(sql.clone()));
        }
        if !hidden.is_empty() {
            self.warnings.push(format!(
                "the source's account cannot see these in {database}, so the list may lack some: {}. {DUMP}",
                hidden.join(", ")
            ));
        }
        if !unreadable.is_empty() {
            self.warnings.push(format!(
                "the source's account cannot read the definitions of some {} in {database}. {DUMP}",
                Vec::from_iter(unreadable).join(" and ")
            ));
        }
    }

    /// Where the source has not answered, the names that the snapshot or the followed definitions have.
    pub fn omissions(&self, catalog: &Catalog, export: Option<&Export>) -> Vec<Omission> {
        let (mut all, context) = (self.found.clone(), &catalog.schema.context);
        let views = context.views.iter().filter(|name| self.unanswered.contains(&name.database));
        all.extend(views.map(|name| Omission::new(kind("VIEW"), name)));
        let tables = catalog.schema.tables.values();
        let tables =
            tables.filter(|it| it.has_triggers && self.unanswered.contains(&it.name.database));
        all.extend(tables.map(|table| Omission::new("triggers of tables", &table.name)));
        if !self.unanswered.is_empty() {
            let routines = export.map_or_else(
                || context.functions.iter().cloned().collect(),
                |export| export.routines.clone(),
            );
            all.extend(routines.into_iter().map(|name| Omission::new(kind("FUNCTION"), name)));
        }
        all
    }
}

/// By an object's keyword, or by the privilege that shows it.
fn kind(keyword: &str) -> &'static str {
    match keyword {
        "VIEW" => "views",
        "TRIGGER" => "triggers",
        "EVENT" => "events",
        _ => "stored routines",
    }
}
