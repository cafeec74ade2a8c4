//! Random DDL on small tables whose values are at the limits of their types. The server refuses much of it.

use anyhow::{Result, ensure};
use plimsoll_mysql_backend::schema::Table;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::oracle::Oracle;

/// Types that convert into each other, with defaults and values for them.
#[rustfmt::skip]
const TYPES: &[(&[&str], &[&str])] = &[
    (&["TINYINT", "TINYINT UNSIGNED", "SMALLINT", "INT", "INT UNSIGNED", "BIGINT", "BIGINT UNSIGNED",
       "DECIMAL(5,2)", "DECIMAL(8,1)", "DECIMAL(22,3)", "DECIMAL(6,2) UNSIGNED"],
     &["0", "1", "-1", "'7'", "127", "255", "-128", "70000", "1.25", "4294967295", "TRUE", "0x10"]),
    (&["FLOAT", "DOUBLE", "DOUBLE(8,2)", "FLOAT(7,3)", "DOUBLE UNSIGNED"],
     &["0", "1.1", "-2.75", "1.5e3", "'0.3'", "12.37"]),
    (&["CHAR(3)", "CHAR(8)", "VARCHAR(3)", "VARCHAR(8)", "VARCHAR(300)", "TINYTEXT", "TEXT", "LONGTEXT",
       "VARCHAR(8) CHARSET latin1", "CHAR(8) CHARSET latin1", "TEXT CHARSET latin1", "VARCHAR(8) CHARSET utf8",
       "VARCHAR(8) CHARSET ascii", "ENUM('a','b')", "ENUM('a','b','é')", "ENUM('b','a')", "ENUM('A','c')"],
     &["''", "'a'", "'b'", "'é'", "'ab    '", "'abcdefg'", "'€ж'", "'a''\\\\'", "12", "('a')"]),
    (&["BINARY(2)", "BINARY(5)", "VARBINARY(2)", "VARBINARY(9)", "BLOB"], &["''", "'a'", "x'ff00'", "'abc '"]),
    (&["DATE", "DATETIME", "DATETIME(3)", "DATETIME(6)", "TIMESTAMP", "TIMESTAMP(3)"],
     &["'2020-02-29'", "'2021-03-04 05:06:07'", "'2021-03-04 05:06:07.891'", "0", "NOW()", "NOW(3)", "NOW(6)"]),
    (&["TIME", "TIME(2)", "YEAR"], &["'-100:00:01'", "'01:02:03.5'", "'2001'", "0"]),
    (&["BIT", "BIT(9)"], &["0", "b'1'", "257"]),
    (&["SET('a','b')", "SET('a','b','c')", "SET('b','a')"], &["''", "'b,a'", "'b'"]),
];
const TABLES: &[&str] = &["t", "u", "v"];
const COLUMNS: &[&str] = &["a", "b", "c", "d", "e", "f"];
const KEY_NAMES: &[&str] = &["k", "l", "m", "a", "b", "a_2"];
const ACTIONS: &[&str] = &["", "ON DELETE CASCADE", "ON UPDATE CASCADE", "ON DELETE SET NULL"];

pub struct Random(StdRng);

/// What a statement may name.
#[derive(Default)]
pub struct Names<'a> {
    pub table: &'a str,
    pub columns: Vec<&'a str>,
    pub indexes: Vec<&'a str>,
    pub foreign_keys: Vec<&'a str>,
}

fn names(table: &Table) -> Names<'_> {
    Names {
        table: &table.name.name,
        columns: table.columns.iter().map(|column| &*column.name).collect(),
        indexes: table.indexes.iter().map(|index| &*index.name).collect(),
        foreign_keys: table.foreign_keys.iter().map(|key| &*key.name).collect(),
    }
}

pub async fn run(oracle: &mut Oracle, seed: u64, count: usize) -> Result<()> {
    let (mut random, mut followed) = (Random::new(seed), 0);
    for step in 0..count {
        // Rounds on keys need integer columns and no rows.
        let keys = step / 30 % 2 == 1;
        if step % 30 == 0 {
            oracle.reset().await?;
            for sql in random.setup(keys) {
                oracle.run(&sql).await?;
            }
        }
        if random.below(25) == 0 {
            oracle.read_again().await?;
        }
        let tables: Vec<_> =
            oracle.schema.tables.values().filter(|one| one.name.name != "p").collect();
        let Some(table) = tables.get(random.below(tables.len())) else { continue };
        let sql = random.statement(&names(table), keys);
        let result = oracle.run(&sql).await?;
        followed += usize::from(result.error.is_none() && result.stale.is_empty());
    }
    println!("{followed} of {count} random statements succeeded and were followed");
    ensure!(followed > count / 8, "too few statements were followed");
    Ok(())
}

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(StdRng::seed_from_u64(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound.max(1))
    }

    fn of<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices.get(self.below(choices.len())).unwrap_or(&"x")
    }

    /// A column's name decides its group of types, mostly.
    fn group(&mut self, column: &str) -> (&'static [&'static str], &'static [&'static str]) {
        match column {
            "a" => TYPES[0],
            "b" | "c" => TYPES[2],
            "d" => TYPES[4],
            _ => TYPES[self.below(TYPES.len())],
        }
    }

    fn definition(&mut self, column: &str) -> String {
        let (types, values) = self.group(column);
        let (kind, null) = (self.of(types), self.of(&["", "NULL", "NOT NULL"]));
        // MariaDB accepts a TEXT default that it cannot convert, and then fails to copy the table.
        let value = self.of(values).replace(['€', 'ж'], "");
        let default = if self.below(3) == 0 { format!("DEFAULT {value}") } else { String::new() };
        format!("{kind} {null} {default}")
    }

    fn setup(&mut self, keys: bool) -> Vec<String> {
        if keys {
            let parent = "CREATE TABLE p (a INT PRIMARY KEY, b INT, UNIQUE (a, b))".to_owned();
            let keys: Vec<_> = (0..3).map(|_| self.key(&COLUMNS[..3])).collect();
            let child = format!("CREATE TABLE t (a INT, b INT, c INT, {})", keys.join(", "));
            return vec![parent, child, "CREATE TABLE u (a INT UNIQUE, b INT, c INT)".to_owned()];
        }
        let columns = &COLUMNS[..4];
        let definitions = columns.iter().map(|name| {
            let types = self.group(name).0;
            format!("{name} {} NULL", self.of(types))
        });
        let mut all =
            vec![format!("CREATE TABLE t ({})", definitions.collect::<Vec<_>>().join(", "))];
        let rows = (0..4).map(|_| {
            let values = columns.iter().map(|name| {
                let values = self.group(name).1;
                if self.below(12) == 0 { "NULL" } else { self.of(values) }
            });
            format!("({})", values.collect::<Vec<_>>().join(", "))
        });
        all.push(format!("INSERT IGNORE INTO t VALUES {}", rows.collect::<Vec<_>>().join(", ")));
        let mode = self.of(&["", "STRICT_TRANS_TABLES", "STRICT_ALL_TABLES", "TRADITIONAL"]);
        all.push(format!(
            "SET sql_mode = '{mode}', time_zone = '{}'",
            self.of(&["+00:00", "-03:30"])
        ));
        all
    }

    fn key(&mut self, columns: &[&str]) -> String {
        let (first, second) = (self.of(columns), self.of(columns));
        let two = first != second && self.below(2) == 0;
        let parts = if two { format!("{first}, {second}") } else { first.to_owned() };
        let name = if self.below(3) == 0 { self.of(KEY_NAMES) } else { "" };
        let parent = if two { "p (a, b)" } else { self.of(&["p (a)", "p (A)", "u (a)"]) };
        match self.below(9) {
            0 => format!("PRIMARY KEY ({parts})"),
            1 | 2 => format!("UNIQUE {name} ({parts})"),
            3 => format!("CONSTRAINT {name} UNIQUE ({parts})"),
            4 | 5 => format!("KEY {name} ({parts})"),
            6 => format!("FOREIGN KEY {name} ({parts}) REFERENCES {parent}"),
            _ => format!(
                "CONSTRAINT {name} FOREIGN KEY ({parts}) REFERENCES {parent} {}",
                self.of(ACTIONS)
            ),
        }
    }

    /// With `keys` it changes keys, and otherwise columns.
    pub fn statement(&mut self, names: &Names<'_>, keys: bool) -> String {
        let (name, other) = (names.table, self.of(TABLES));
        match self.below(if keys { 12 } else { 60 }) {
            0 => format!("RENAME TABLE {name} TO {other}"),
            1 => format!("RENAME TABLE {name} TO x, {other} TO {name}, x TO {other}"),
            2 => format!("CREATE TABLE IF NOT EXISTS {other} LIKE {name}"),
            _ => {
                let count = 1 + self.below(5) / 3 + self.below(8) / 7;
                let clauses: Vec<_> = (0..count).map(|_| self.clause(names, keys)).collect();
                let algorithm = self.of(&["", "", ", ALGORITHM=COPY"]);
                format!("ALTER TABLE {name} {}{algorithm}", clauses.join(", "))
            }
        }
    }

    fn clause(&mut self, names: &Names<'_>, keys: bool) -> String {
        let (columns, indexes, foreign) =
            (&names.columns[..], &names.indexes[..], &names.foreign_keys[..]);
        let free: Vec<&str> =
            COLUMNS.iter().copied().filter(|name| !columns.contains(name)).collect();
        let (old, index) = (self.of(columns), self.of(indexes));
        let new = if self.below(6) == 0 { self.of(COLUMNS) } else { self.of(&free) };
        let place = match self.below(6) {
            0 => "FIRST".to_owned(),
            1 => format!("AFTER {}", self.of(columns)),
            _ => String::new(),
        };
        match (keys, self.below(16)) {
            (_, 0) => format!("DROP {old}"),
            (_, 1) => format!("RENAME COLUMN {old} TO {new}"),
            (true, 2) => {
                format!("ADD {new} INT {} {place}", self.of(&["", "UNIQUE", "REFERENCES p (a)"]))
            }
            (true, 3) => format!("CHANGE {old} {new} INT {place}"),
            (true, 4 | 5) => format!("DROP INDEX `{index}`"),
            (true, 6) => format!("DROP FOREIGN KEY {}", self.of(foreign)),
            (true, 7) => format!("DROP CONSTRAINT `{}`", self.of(&[indexes, foreign].concat())),
            (true, 8) => format!("RENAME INDEX `{index}` TO {}", self.of(KEY_NAMES)),
            (true, 9) => format!("RENAME TO {}", self.of(TABLES)),
            (true, _) => format!("ADD {}", self.key(columns)),
            (_, 2) => format!("DROP {old}"),
            (_, 3..=6) => format!("ADD {new} {} {place}", self.definition(new)),
            (_, 7) => format!("CHANGE {old} {new} {} {place}", self.definition(old)),
            (_, 8) => {
                let values = self.group(old).1;
                format!("ALTER {old} SET DEFAULT {}", self.of(values).replace(['€', 'ж'], ""))
            }
            (_, 9) => {
                let how = self.of(&["CONVERT TO", "DEFAULT"]);
                format!("{how} CHARSET {}", self.of(&["latin1", "utf8", "utf8mb4"]))
            }
            _ => format!("MODIFY {old} {} {place}", self.definition(old)),
        }
    }
}
