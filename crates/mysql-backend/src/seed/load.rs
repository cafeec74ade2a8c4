//! The LOAD DATA statements for a batch of rows, and the query that proves a loaded table equal. Pure.

use std::fmt::Write;

use super::json;
use super::rows::{Rows, unescape};
use crate::snapshot::{Column, Error, Storage, Table, quoted};

/// Rows of one statement whose JSON values are rebuilt. The server searches a CASE from its start.
const REBUILT_ROWS: usize = 100;
/// Such a statement ends after so many bytes of SQL, far below any `max_allowed_packet` in use.
const REBUILT_BYTES: usize = 64 << 10;

/// For the types that read a binary string as something else than their text: the value of the variable `at`.
fn conversion(column: &Column, at: usize) -> Option<String> {
    match column.data_type.as_str() {
        "enum" | "set" => Some(format!("CAST(@v{at} AS UNSIGNED)")),
        "json" | "uuid" | "inet4" | "inet6" => Some(format!("CONVERT(@v{at} USING utf8mb4)")),
        _ => None,
    }
}

/// A LOAD DATA statement and its file.
#[derive(Debug, Default)]
pub(super) struct Statement {
    pub sql: String,
    pub text: Vec<u8>,
    pub rows: usize,
}

/// How a table is loaded, and what to expect of it.
#[derive(Debug)]
pub(super) struct Load {
    pub name: String,
    columns: Vec<Column>,
    /// As [`crate::snapshot::Checks::json`].
    json: Vec<usize>,
    /// The query for the sum of the rows' checksums.
    pub checksum: Option<String>,
    pub has_enum: bool,
    pub transactional: bool,
}

impl Load {
    pub fn of(table: &Table) -> Load {
        let (name, history) =
            (table.quoted(), if table.versioned { " FOR SYSTEM_TIME ALL" } else { "" });
        let sum = |checksum: &String| format!("SELECT SUM({checksum}) FROM {name}{history}");
        Load {
            checksum: table.checks.checksum.as_ref().map(sum),
            columns: table.columns.clone(),
            json: table.checks.json.clone(),
            has_enum: table.columns.iter().any(|column| column.data_type == "enum"),
            transactional: table.storage == Storage::Transactional,
            name,
        }
    }

    /// `cases`: empty, or for each JSON column its WHEN clauses. Then each line begins with its number.
    fn sql(&self, cases: &[String]) -> String {
        let (mut fields, mut assignments) = (Vec::new(), Vec::new());
        fields.extend((!cases.is_empty()).then(|| "@line".to_owned()));
        let has_set_clause = self.columns.iter().any(|column| conversion(column, 0).is_some());
        for (at, column) in self.columns.iter().enumerate() {
            // With a SET clause, a 0 is kept only if that clause assigns it.
            let assigned = (column.auto_increment && has_set_clause).then(|| format!("@v{at}"));
            let Some(mut value) = conversion(column, at).or(assigned) else {
                fields.push(quoted(&column.name));
                continue;
            };
            let is_it = |(json, clauses): &(&usize, &String)| **json == at && !clauses.is_empty();
            if let Some((_, clauses)) = self.json.iter().zip(cases).find(is_it) {
                value =
                    format!("CASE CAST(@line AS SIGNED){clauses} ELSE CAST({value} AS JSON) END");
            }
            fields.push(format!("@v{at}"));
            assignments.push(format!("{}={value}", quoted(&column.name)));
        }
        let further = self.json.len() + usize::from(self.checksum.is_some());
        fields.extend(vec!["@unused".to_owned(); further]);
        let set = if assignments.is_empty() { "" } else { " SET " };
        format!(
            "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {} CHARACTER SET binary ({}){set}{}",
            self.name,
            fields.join(","),
            assignments.join(",")
        )
    }

    /// One statement, and more for the rows whose JSON values are not preserved by their text.
    pub fn statements(&self, rows: Rows) -> Result<Vec<Statement>, Error> {
        let mut plain = Statement { sql: self.sql(&[]), ..Statement::default() };
        if self.json.is_empty() {
            return Ok(vec![Statement { text: rows.text, rows: rows.count, ..plain }]);
        }
        let (mut all, mut rebuilt) = (Vec::new(), Statement::default());
        let mut cases = vec![String::new(); self.json.len()];
        for line in rows.text.split_inclusive(|byte| *byte == b'\n') {
            let is_rebuilt = self.add_cases(line, rebuilt.rows, &mut cases)?;
            if is_rebuilt {
                rebuilt.text.extend_from_slice(format!("{}\t", rebuilt.rows).as_bytes());
            }
            let to = if is_rebuilt { &mut rebuilt } else { &mut plain };
            to.text.extend_from_slice(line);
            to.rows += 1;
            let bytes: usize = cases.iter().map(String::len).sum();
            if rebuilt.rows >= REBUILT_ROWS || bytes >= REBUILT_BYTES {
                all.push(Statement { sql: self.sql(&cases), ..std::mem::take(&mut rebuilt) });
                cases.fill(String::new());
            }
        }
        all.extend([Statement { sql: self.sql(&cases), ..rebuilt }, plain]);
        all.retain(|statement| statement.rows > 0);
        Ok(all)
    }

    /// Adds the WHEN clauses that the line with this number needs. Returns whether there are any.
    fn add_cases(&self, line: &[u8], number: usize, cases: &mut [String]) -> Result<bool, Error> {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b'\t').collect();
        let (lists, mut any) = (fields.iter().skip(self.columns.len()), false);
        for ((at, listed), clauses) in self.json.iter().zip(lists).zip(cases) {
            let (Some(column), Some(document)) = (self.columns.get(*at), fields.get(*at)) else {
                continue;
            };
            if *listed == b"\\N" {
                continue;
            }
            let arguments = json::replacements(&unescape(document), &unescape(listed));
            let arguments = arguments.map_err(|what| {
                self.refusal(&format!("its JSON column {} has {what}", quoted(&column.name)))
            })?;
            // Writing to a String cannot fail.
            let _ = write!(
                clauses,
                " WHEN {number} THEN JSON_REPLACE(CONVERT(@v{at} USING utf8mb4),{arguments})"
            );
            any = true;
        }
        Ok(any)
    }

    pub fn refusal(&self, why: &str) -> Error {
        let name = &self.name;
        Error::Refused(format!(
            "table {name} cannot be copied exactly: {why}. Restore a physical backup instead"
        ))
    }
}

/// The sum of the checksums, which end the lines.
pub(super) fn checksum(text: &[u8]) -> u128 {
    let last = |line: &[u8]| {
        std::str::from_utf8(line.rsplit(|byte| *byte == b'\t').next()?).ok()?.parse::<u32>().ok()
    };
    text.split(|byte| *byte == b'\n').filter_map(last).map(u128::from).sum()
}
