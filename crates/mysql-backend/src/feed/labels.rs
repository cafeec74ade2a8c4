//! Reads the ENUM and SET labels that SHOW CREATE TABLE may have altered, with only the privilege SELECT.

use plimsoll_mysql::changes::Label;
use plimsoll_mysql::server::version::is_mysql_5_7;
use plimsoll_mysql::server::{Error, Flavor, Row, Session, text};

use crate::schema::{self, Column, Context, IndexKind, Kind, StoredLabel, Table};
use crate::snapshot::{Blob, quoted};

/// What a printed label has in the place of a character.
const SUBSTITUTES: [char; 2] = ['?', char::REPLACEMENT_CHARACTER];
const LABELS_PER_QUERY: usize = 200;
/// A lock wait timeout, a deadlock and KILL QUERY. Another attempt can succeed.
const INTERRUPTED: [u16; 3] = [1205, 1213, 1317];
/// How long one search through a table's rows may take, and so keep DDL waiting.
const SEARCH_MILLIS: u32 = 200;

/// Those of the table with this SHOW CREATE TABLE. A label that the server does not tell is left out.
///
/// # Errors
/// The session has failed, or was interrupted.
pub(super) async fn read(
    session: &mut Session,
    (database, name): (&str, &str),
    definition: &[u8],
) -> Result<Vec<StoredLabel>, Error> {
    let mut stored = Vec::new();
    if !String::from_utf8_lossy(definition).contains(SUBSTITUTES) {
        return Ok(stored);
    }
    let context = Context { mariadb: session.flavor() == Flavor::Mariadb, ..Context::default() };
    let Ok(table) =
        schema::read_definition(&context, context.table_name(database, name), definition)
    else {
        return Ok(stored);
    };
    let from = format!("{}.{}", quoted(database), quoted(name));
    for column in &table.columns {
        let (Kind::Enum(shown) | Kind::Set(shown)) = &column.kind else { continue };
        let mut doubtful: Vec<usize> =
            (0..shown.len()).filter(|at| shown[*at].contains(SUBSTITUTES)).collect();
        let (mut found, has_queries) =
            (Vec::new(), !is_mysql_5_7(session.flavor(), session.version()));
        for positions in doubtful.chunks(LABELS_PER_QUERY).filter(|_| has_queries) {
            let query = if context.mariadb { by_variables } else { by_recursion };
            let rows = attempt(session, query(&from, column, positions)).await?;
            found.extend(rows.iter().flatten().filter_map(|row| label(column, row)));
        }
        if !context.mariadb {
            doubtful.retain(|at| found.iter().all(|one| one.position != *at));
            found.extend(search(session, (&table, &from), column, doubtful).await?);
        }
        stored.extend(found);
    }
    Ok(stored)
}

/// `None` if the server refuses it: the table may be gone or broken, which must not keep the others from being read.
async fn attempt(session: &mut Session, sql: String) -> Result<Option<Vec<Row>>, Error> {
    match session.rows(sql).await {
        Err(error) if error.number().is_some_and(|it| !INTERRUPTED.contains(&it)) => Ok(None),
        rows => rows.map(Some),
    }
}

/// From a row with the label's number, which counts from 1, and its bytes in hexadecimal.
fn label(column: &Column, row: &Row) -> Option<StoredLabel> {
    let position = text(row, 0).parse::<usize>().ok()?.checked_sub(1)?;
    let bytes = hex::decode(row.get(1)?.as_ref()?).ok()?;
    // No such label is a number. A server that does not keep the column's type would give one.
    let is_number = bytes.iter().all(|byte| *byte == 0 || byte.is_ascii_digit());
    (!is_number).then(|| StoredLabel { column: column.name.clone(), position, bytes: Blob(bytes) })
}

/// SQL for the number that the column stores for a label.
fn stored_number(column: &Column, at: usize) -> String {
    if matches!(column.kind, Kind::Set(_)) { format!("1<<{at}") } else { (at + 1).to_string() }
}

/// Variables of the column's type turn the numbers into labels. MariaDB's recursive queries keep only eight members of a SET.
fn by_variables(from: &str, column: &Column, positions: &[usize]) -> String {
    let name = quoted(&column.name);
    let (mut declarations, mut rows) = (Vec::new(), Vec::new());
    for &at in positions {
        let number = stored_number(column, at);
        declarations.push(format!("DECLARE v{at} TYPE OF {from}.{name} DEFAULT {number}"));
        rows.push(format!("SELECT {},HEX(v{at})", at + 1));
    }
    let (declarations, rows) = (declarations.join(";"), rows.join(" UNION ALL "));
    // Strict mode refuses a type with labels that are equal in its collation, as all emoji are in some.
    format!("SET STATEMENT sql_mode='' FOR BEGIN NOT ATOMIC {declarations};{rows};END")
}

/// The columns of a recursive query have the types of its first part, so the numbers of the second become labels. No row
/// of the table is read. MySQL 8 makes that column a VARCHAR, and gives the numbers back.
fn by_recursion(from: &str, column: &Column, positions: &[usize]) -> String {
    let row = |&at: &usize| format!("SELECT {} n,{} v", at + 1, stored_number(column, at));
    let numbers = positions.iter().map(row).collect::<Vec<_>>().join(" UNION ALL ");
    format!(
        "SELECT * FROM (WITH RECURSIVE labels(n,v) AS (SELECT CAST(0 AS UNSIGNED),t.{} FROM (SELECT 1) o \
         LEFT JOIN {from} t ON FALSE UNION ALL SELECT k.n,k.v FROM labels,({numbers}) k WHERE labels.n=0) \
         SELECT n,HEX(v) FROM labels) found",
        quoted(&column.name)
    )
}

/// Before version 9, MySQL shows a label only in a row that has it. In a large table, this looks at the first rows and
/// at the last.
async fn search(
    session: &mut Session,
    (table, from): (&Table, &str),
    column: &Column,
    mut missing: Vec<usize>,
) -> Result<Vec<StoredLabel>, Error> {
    let labels = schema::labels_of(column);
    missing.retain(|at| labels[*at] == Label::Unknown);
    // The text of a SET does not show where such a member is.
    if matches!(&column.kind, Kind::Set(all) if all.iter().any(String::is_empty)) {
        missing.clear();
    }
    let primary = table.indexes.iter().find(|index| index.kind == IndexKind::Primary);
    let mut backwards = primary.map(|index| {
        let parts = index.columns.iter().map(|name| format!("{} DESC", quoted(name)));
        format!("ORDER BY {}", parts.collect::<Vec<_>>().join(","))
    });
    let (mut order, mut found) = (String::new(), Vec::new());
    while !missing.is_empty() {
        let Some(rows) = attempt(session, by_row(from, column, &missing, &order)).await? else {
            let Some(next) = backwards.take() else { break };
            order = next;
            continue;
        };
        let one = rows.first().and_then(|row| label(column, row));
        let Some(one) = one.filter(|one| missing.contains(&one.position)) else { break };
        missing.retain(|at| *at != one.position);
        found.push(one);
    }
    Ok(found)
}

/// Selects one of the labels at `positions`.
fn by_row(from: &str, column: &Column, positions: &[usize], order: &str) -> String {
    let name = quoted(&column.name);
    let number = format!("CAST({name} AS UNSIGNED)");
    let numbers: Vec<String> = positions.iter().map(|&at| stored_number(column, at)).collect();
    let (list, condition) = if matches!(column.kind, Kind::Set(_)) {
        let wanted = format!("({number}&({}))", numbers.join("|"));
        // All bits up to the lowest wanted one.
        let through = format!("({wanted}^({wanted}-1))");
        let members = format!("SUBSTRING_INDEX({name},',',BIT_COUNT({number}&{through}))");
        (
            format!("BIT_COUNT({through}),HEX(SUBSTRING_INDEX({members},',',-1))"),
            format!("{wanted}>0"),
        )
    } else {
        (format!("{number},HEX({name})"), format!("{number} IN ({})", numbers.join(",")))
    };
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME({SEARCH_MILLIS}) */ {list} FROM {from} WHERE {condition} {order} LIMIT 1"
    )
}
