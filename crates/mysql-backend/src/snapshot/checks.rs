//! What is selected besides a table's values, so that a copy has exactly the same ones. Pure.

use super::quoted;
use super::table::{Checks, Table};

impl Checks {
    pub(super) fn of(table: &Table, is_mysql_5_7: bool) -> Checks {
        let is_json = |at: &usize| table.columns[*at].data_type == "json";
        let json: Vec<usize> = (0..table.columns.len()).filter(is_json).collect();
        let values = table.columns.iter().map(|column| &column.expression);
        let parts: Vec<String> = values
            .chain(&table.stored_generated)
            .map(|value| format!(",IFNULL(CRC32({value}),'-')"))
            .collect();
        let computed = table.generated || !json.is_empty();
        let checksum = computed.then(|| format!("CRC32(CONCAT_WS(',',0{}))", parts.concat()));
        Checks { json, checksum, is_mysql_5_7 }
    }

    pub(super) fn expressions(&self, table: &Table) -> Vec<String> {
        let columns = self.json.iter().filter_map(|at| table.columns.get(*at));
        let names = columns.map(|column| format!("{}.{}", table.quoted(), quoted(&column.name)));
        let lost = if self.is_mysql_5_7 { lost_without_json_table } else { lost_in_text };
        names.map(|name| lost(&name)).chain(self.checksum.clone()).collect()
    }
}

/// `[[number, type, text], …]` for the scalars that parse to another type or value: DECIMAL, temporal and binary values,
/// integers of the other signedness, and doubles that MySQL's parser rounds wrongly. `seed::json` explains the number.
fn lost_in_text(column: &str) -> String {
    format!(
        "(SELECT JSON_ARRAYAGG(JSON_ARRAY(node.n,JSON_TYPE(node.v),CAST(node.v AS CHAR))) \
         FROM JSON_TABLE({},'$[*]' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) node WHERE {})",
        nodes(column),
        is_lost("node.v")
    )
}

/// The same, but slow, and so only for a document whose value or text would change. One with more values than the
/// subquery has numbers gets a list that the target refuses.
fn lost_without_json_table(column: &str) -> String {
    let digits: Vec<String> = (0..10).map(|digit| format!("SELECT {digit} d")).collect();
    let (digits, nodes, parsed) = (digits.join(" UNION ALL "), nodes(column), reparsed(column));
    let value = format!("JSON_EXTRACT({nodes},CONCAT('$[',node.n-1,']'))");
    format!(
        "CASE WHEN {column} IS NULL OR {column}={parsed} AND CAST({column} AS BINARY)=CAST({parsed} AS BINARY) THEN NULL \
         WHEN JSON_LENGTH({nodes})>10000 THEN '' \
         ELSE (SELECT CONCAT('[',GROUP_CONCAT(JSON_ARRAY(node.n,JSON_TYPE({value}),CAST({value} AS CHAR))),']') \
         FROM (SELECT 1+a.d+10*b.d+100*c.d+1000*e.d n FROM ({digits}) a,({digits}) b,({digits}) c,({digits}) e) node \
         WHERE node.n<=JSON_LENGTH({nodes}) AND (JSON_TYPE({value})<>'DOUBLE' OR {value} RLIKE '[.e]') AND {}) END",
        is_lost(&value)
    )
}

/// The document and all values in it, as an array.
fn nodes(column: &str) -> String {
    format!("JSON_EXTRACT({column},'$','$**.*','$**[*]')")
}

fn reparsed(value: &str) -> String {
    format!("CAST(CAST({value} AS CHAR) AS JSON)")
}

fn is_lost(value: &str) -> String {
    let parsed = reparsed(value);
    format!(
        "JSON_TYPE({value}) NOT IN ('OBJECT','ARRAY','STRING','BOOLEAN','NULL') \
         AND (JSON_TYPE({value})<>JSON_TYPE({parsed}) OR {value}<>{parsed})"
    )
}
