//! Gives the source's rows to the converter, to find the values at which the agent would stop.

use std::collections::BTreeMap;

use plimsoll_mysql_backend::doctor::Finding;
use plimsoll_mysql_backend::feed::snapshot::export::{Choice, Export};
use plimsoll_mysql_backend::seed::{Download, Rows};
use plimsoll_node::explain::Code;

use super::tables::Replicated;
use super::wrong;
use crate::Error;
use crate::apply::binding::Binding;
use crate::convert::{Converter, Unfit};
use crate::layout::{Selection, Type};
use crate::schema::Kind;

/// The values of one column that do not fit.
struct Misfits {
    count: u64,
    key: String,
    sample: Unfit,
}

pub(super) struct Reading<'a> {
    pub export: &'a Export,
    pub selection: &'a Selection,
    pub max_rate: Option<u64>,
}

/// Whether some value of the source's type does not fit.
fn can_be_unfit(kind: &Kind, stored: Type) -> bool {
    match (kind, stored) {
        // The definition shows `?` for a character that it cannot print.
        (Kind::Enum(labels) | Kind::Set(labels), _) => {
            labels.iter().any(|label| !label.is_ascii() || label.contains(['\0', '?']))
        }
        (_, Type::Bytea | Type::Numeric(None)) => false,
        (Kind::Text { .. } | Kind::Binary { .. }, _) => true,
        (_, Type::Text) => false,
        (Kind::Date | Kind::Datetime(_) | Kind::Json, _) => true,
        _ => stored != Type::of(kind),
    }
}

fn suspects(Replicated { table, layout, .. }: &Replicated) -> Vec<usize> {
    (0..table.columns.len())
        .filter(|at| can_be_unfit(&table.columns[*at].kind, layout.columns[*at].kind))
        .collect()
}

fn finding(Replicated { table, layout, .. }: &Replicated, at: usize, misfits: &Misfits) -> Finding {
    let (Misfits { count, key, sample }, column) =
        (misfits, format!("{}.{}", table.name, table.columns[at].name));
    let (stored, rows) = (layout.columns[at].kind, if *count == 1 { "row" } else { "rows" });
    let what = format!(
        "column {column}: {stored} cannot hold the value of {count} {rows}, such as {} in row ({key})",
        sample.why
    );
    let fix = match sample.better {
        Some(better) => format!(
            "under [agent.postgres.types], add {} = \"{better}\"",
            serde_json::Value::from(column)
        ),
        None => format!(
            "add {} to agent.postgres.exclude",
            serde_json::Value::from(table.name.to_string())
        ),
    };
    wrong("values", what).by_hand(fix).code(Code::POSTGRES_VALUE)
}

impl Reading<'_> {
    /// Reads only the tables that have a column whose values may not fit. What was found before an error is kept.
    pub async fn check(
        &self,
        mut download: Download,
        tables: &[Replicated],
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        let tables: Vec<&Replicated> =
            tables.iter().filter(|one| !suspects(one).is_empty()).collect();
        let (mut found, mut count) = (BTreeMap::new(), 0);
        let read = async {
            let chosen = tables.iter().map(|one| one.exported).collect();
            download
                .choose(&Choice { tables: chosen, max_rate: self.max_rate, from: None })
                .await?;
            while let Some(rows) = download.next().await? {
                let table = tables.get(rows.table).ok_or_else(|| download.unexpected())?;
                self.batch(table, &rows, found.entry(rows.table).or_default())?;
                count += rows.count;
            }
            Ok::<(), Error>(())
        };
        let read = read.await;
        for (table, columns) in &found {
            findings
                .extend(columns.iter().map(|(at, misfits)| finding(tables[*table], *at, misfits)));
        }
        if read.is_ok() && found.values().all(BTreeMap::is_empty) {
            let replaced = if self.selection.replaces { " or are replaced" } else { "" };
            let what = format!(
                "all values fit{replaced}; {count} rows of {} tables had to be read",
                tables.len()
            );
            findings.push(Finding::good("values", what));
        }
        read
    }

    fn batch(
        &self,
        one: &Replicated,
        rows: &Rows,
        found: &mut BTreeMap<usize, Misfits>,
    ) -> Result<(), Error> {
        let Replicated { exported, table, layout } = one;
        let unreadable =
            |why: &str| Error::Refused(format!("table {} cannot be read: {why}", table.name));
        let reader = self
            .export
            .reader(&self.export.tables[*exported])
            .map_err(|error| unreadable(&error.to_string()))?;
        let reader = reader.with_bytes(|column| self.selection.stores_bytes(&table.name, column));
        let binding = Binding::by_name(table, reader.table()).map_err(|why| unreadable(&why))?;
        let (converter, suspects, mut cell) =
            (Converter { table, layout, selection: self.selection }, suspects(one), Vec::new());
        for selected in rows.values() {
            let row = reader
                .row(selected)
                .map_err(|column| unreadable(&format!("a value of {column} is malformed")))?;
            let values = binding.values(&row).ok_or_else(|| unreadable("a row lacks columns"))?;
            for &at in &suspects {
                cell.clear();
                let Err(unfit) = converter.cell(at, values[at], &mut cell) else { continue };
                if self.selection.replaces && converter.replaced(at, values[at], &mut cell) {
                    continue;
                }
                // The sample is the value that needs the most: the advice must hold for all.
                let need =
                    |unfit: &Unfit| (unfit.better.is_none(), unfit.better == Some(Type::Bytea));
                let misfits = found.entry(at).or_insert_with(|| Misfits {
                    count: 0,
                    key: converter.key(&values),
                    sample: unfit.clone(),
                });
                misfits.count += 1;
                if need(&unfit) > need(&misfits.sample) {
                    (misfits.key, misfits.sample) = (converter.key(&values), unfit);
                }
            }
        }
        Ok(())
    }
}
