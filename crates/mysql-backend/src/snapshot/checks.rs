//! What is selected besides a table's values, so that a copy has exactly the same ones. Pure.

use serde::{Deserialize, Serialize};

use super::quoted;
use super::table::Table;

/// Further values of each row, after the columns: one for each of `json`, then the checksum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// The positions of MySQL's JSON columns. The further value lists what the text does not preserve, or is NULL.
    pub json: Vec<usize>,
    /// An expression for a row's checksum, if the target computes any of its values.
    pub checksum: Option<String>,
}

impl Checks {
    pub(super) fn of(table: &Table) -> Checks {
        let is_json = |at: &usize| table.columns[*at].data_type == "json";
        let json: Vec<usize> = (0..table.columns.len()).filter(is_json).collect();
        let values = table.columns.iter().map(|column| &column.expression);
        let parts: Vec<String> = values
            .chain(&table.stored_generated)
            .map(|value| format!(",IFNULL(CRC32({value}),'-')"))
            .collect();
        let computed = table.generated || !json.is_empty();
        let checksum = computed.then(|| format!("CRC32(CONCAT_WS(',',0{}))", parts.concat()));
        Checks { json, checksum }
    }

    pub(super) fn expressions(&self, table: &Table) -> Vec<String> {
        let columns = self.json.iter().filter_map(|at| table.columns.get(*at));
        let names = columns.map(|column| format!("{}.{}", table.quoted(), quoted(&column.name)));
        names.map(|name| lost_in_text(&name)).chain(self.checksum.clone()).collect()
    }
}

/// `[[number, type, text], …]` for the scalars that parse to another type or value: DECIMAL, temporal and binary values,
/// integers of the other signedness, and doubles that MySQL's parser rounds wrongly. `seed::json` explains the number.
fn lost_in_text(column: &str) -> String {
    let parsed = "CAST(CAST(node.v AS CHAR) AS JSON)";
    format!(
        "(SELECT JSON_ARRAYAGG(JSON_ARRAY(node.n,JSON_TYPE(node.v),CAST(node.v AS CHAR))) \
         FROM JSON_TABLE(JSON_EXTRACT({column},'$','$**.*','$**[*]'),'$[*]' \
         COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) node \
         WHERE JSON_TYPE(node.v) NOT IN ('OBJECT','ARRAY','STRING','BOOLEAN','NULL') \
         AND (JSON_TYPE(node.v)<>JSON_TYPE({parsed}) OR node.v<>{parsed}))"
    )
}
