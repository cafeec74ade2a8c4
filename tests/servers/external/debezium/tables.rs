//! Generated tables of every type that Debezium's MySQL connector knows, and their changes.

use super::differences::MISREAD;
use crate::servers::changes::random_columns::{Charset, Column, Kind};
use crate::servers::changes::random_tables;
use crate::support::random::Choices;

const WIDE_TABLES: usize = 8;
const ROWS: u64 = 6;

/// Keys and types that the generator lacks. Each has the columns `id` and `v`, and a value for the latter.
const FIXED: [(&str, &str, &str); 10] = [
    ("no_key", "id INT, v INT DEFAULT 7", "NULL"),
    ("nullable_key", "id INT, v BOOL, UNIQUE (id)", "2"),
    ("unique_key", "id INT NOT NULL, v INT, UNIQUE (v), UNIQUE (id)", "NULL"),
    (
        "prefix_key",
        "id INT NOT NULL, v TEXT CHARSET utf8mb4 NOT NULL, UNIQUE (v(9), id)",
        "'é🚢\"/\\n\\Z\\\\u'",
    ),
    ("`a double é$`", "id INT, v DOUBLE, PRIMARY KEY (v, id)", "1.5e7"),
    ("float_key", "id INT, v FLOAT, PRIMARY KEY (id, v)", "1e-4"),
    ("rounded", "id INT PRIMARY KEY, v FLOAT(7,3)", "1.234"),
    ("points", "id INT PRIMARY KEY, v POINT", "ST_GeomFromText('POINT(1.5 2)', 4326)"),
    ("zero_date", "id INT PRIMARY KEY, v DATETIME NOT NULL", "0"),
    ("documents", "id INT PRIMARY KEY, v JSON", r#"'{"a b": [1, 2.5, "\\" ", null], "c": {}}'"#),
];

pub struct Table {
    pub name: String,
    /// Besides `id`.
    pub columns: Vec<(String, Column)>,
    key: &'static str,
}

/// Tables of all kinds, and one with each kind in its key.
pub fn generate(choices: &mut Choices, kinds: &[Kind], charsets: &[Charset]) -> Vec<Table> {
    let mut kinds = kinds.to_vec();
    kinds.retain(|kind| !matches!(kind, Kind::Uuid | Kind::Inet(_) | Kind::Compressed(_)));
    let mut tables = Vec::new();
    for number in 0..WIDE_TABLES {
        let random_tables::Table { name, columns } =
            random_tables::Table::new(choices, number, &kinds, charsets);
        tables.push(Table { name, columns, key: "id" });
    }
    // Where Debezium makes one value of two, it sees no change of the key. The other tables have such values.
    let mut charsets = charsets.to_vec();
    charsets.retain(|charset| !MISREAD.contains(&charset.name.as_str()));
    for kind in kinds {
        let charset = choices.one_of(&charsets);
        let mut column = Column::new(choices, kind, &charset);
        let can_be_key = match kind {
            Kind::Text(_, most) | Kind::Bytes(_, most) => {
                most > 0 && !column.definition.contains("(0)")
            }
            // Java has other digits for some numbers, so fixed tables have these.
            Kind::Float(_) => false,
            _ => !matches!(kind, Kind::Json | Kind::Geometry | Kind::Vector | Kind::Generated(_)),
        };
        if can_be_key {
            column.definition =
                column.definition.replace(" NULL", "").replace('👍', "u").replace('👎', "d")
                    + " NOT NULL";
            column.is_nullable = false;
            let (name, columns) = (format!("t{}", tables.len()), vec![("k".to_owned(), column)]);
            tables.push(Table { name, columns, key: "k, id" });
        }
    }
    tables
}

/// The statements before the snapshot, and those after it.
pub fn statements(choices: &mut Choices, tables: &[Table]) -> [Vec<String>; 2] {
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let mut add = |name: &str, body: &str, values: &mut dyn FnMut() -> String| {
        before.push(format!("CREATE TABLE {name} ({body})"));
        let mut insert = |id| format!("INSERT INTO {name} SET id = {id}, {}", values());
        before.extend((0..ROWS).map(&mut insert));
        after.extend((ROWS..2 * ROWS).map(&mut insert));
        after.extend((0..ROWS).map(|id| format!("UPDATE {name} SET {} WHERE id = {id}", values())));
        after.push(format!("UPDATE {name} SET id = id + 30 WHERE id % 3 = 0 ORDER BY id"));
        after.push(format!("DELETE FROM {name} WHERE id % 2 = 0 ORDER BY id"));
    };
    for Table { name, columns, key } in tables {
        let body: String =
            columns.iter().map(|(name, it)| format!("{name} {}, ", it.definition)).collect();
        let mut values = || {
            let all = columns.iter().map(|(name, it)| format!("{name} = {}", value(choices, it)));
            all.collect::<Vec<_>>().join(", ")
        };
        add(name, &format!("{body}id INT, PRIMARY KEY ({key})"), &mut values);
    }
    for (name, body, value) in FIXED {
        add(name, body, &mut || format!("v = {value}"));
    }
    [before, after]
}

/// A date with the month or day 0 stops the feed, so it becomes the zero date.
fn value(choices: &mut Choices, column: &Column) -> String {
    let value = column.value(choices);
    let is_date = matches!(column.kind, Kind::Date | Kind::DateTime(_));
    match is_date {
        true if value.contains("-00") => "0".to_owned(),
        // In a key, Debezium takes the year 0 for the zero date.
        true if !column.is_nullable => value.replace("'0000", "'0001"),
        // A negative one can round to -0, which MariaDB pads to a text that Debezium's driver cannot read.
        false
            if matches!(column.kind, Kind::Float(_)) && column.definition.contains("ZEROFILL") =>
        {
            value.trim_start_matches('-').to_owned()
        }
        _ => value,
    }
}
