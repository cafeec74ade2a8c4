//! Tables with every type, character set and collation, and the DDL that changes them.

use mysql_async::prelude::Queryable;

use super::client::Client;
use super::{DATABASE, Flavor};
use crate::servers::changes::random_columns::{Charset, Column, Kind, kinds};
use crate::servers::changes::random_tables::{Table, charsets};
use crate::servers::postgres_ddl::random::{Names, Random};
use crate::support::random::Choices;
use crate::support::{Context, Result};

const TABLES: usize = 4;
/// Between two series of writes.
const STATEMENTS: usize = 10;

pub struct Tables {
    choices: Choices,
    ddl: Random,
    flavor: Flavor,
    kinds: Vec<Kind>,
    charsets: Vec<Charset>,
    /// For the names of new tables and columns.
    counter: usize,
}

impl Tables {
    pub async fn create(
        client: &mut Client,
        flavor: Flavor,
        mut choices: Choices,
    ) -> Result<Tables> {
        let mut charsets = charsets(&mut client.conn).await?;
        // It is the one that most tables have, and few others have emoji.
        let usual = charsets.iter().find(|one| one.name == "utf8mb4").context("no utf8mb4")?;
        charsets.extend(vec![usual.clone(); 12]);
        let (ddl, kinds) = (Random::new(choices.pick(0..u64::MAX)), kinds(flavor, client.version));
        let mut tables = Tables { choices, ddl, flavor, kinds, charsets, counter: 0 };
        for _ in 0..TABLES {
            tables.add(client).await?;
        }
        if flavor == Flavor::Mysql && client.version < (9, 0) {
            tables.drop_doubtful_labels(client).await?;
        }
        Ok(tables)
    }

    /// Before version 9, MySQL tells what a `?` in a label stands for only in a row that has it, or in DDL that the feed
    /// has read.
    async fn drop_doubtful_labels(&self, client: &mut Client) -> Result<()> {
        for table in self.existing(client).await? {
            for (name, _) in table.columns.iter().filter(|(_, it)| it.definition.contains('?')) {
                client.ddl(&format!("ALTER TABLE {} DROP {name}", table.name)).await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, client: &mut Client) -> Result<bool> {
        self.counter += 1;
        let table = Table::new(&mut self.choices, self.counter, &self.kinds, &self.charsets);
        let create = table.create(&mut self.choices, self.flavor, client.version);
        client.ddl(&create).await
    }

    /// The tables as they are now. The names of all others start with `k` or `s`.
    async fn existing(&self, client: &mut Client) -> Result<Vec<Table>> {
        let query = format!(
            "SELECT table_name, column_name, column_type, extra, character_set_name, is_nullable = 'YES' \
             FROM information_schema.columns WHERE table_schema = '{DATABASE}' AND table_name >= 't' \
             ORDER BY table_name, ordinal_position"
        );
        let found: Vec<Described> = client.conn.query(query).await?;
        let mut tables = Vec::new();
        for rows in found.chunk_by(|one, next| one.0 == next.0) {
            let mut columns = Vec::new();
            for (_, name, definition, extra, charset, is_nullable) in
                rows.iter().filter(|row| row.1 != "id")
            {
                let definition = String::from_utf8_lossy(definition);
                let charset = self.charsets.iter().find(|one| Some(&one.name) == charset.as_ref());
                let column = Column::existing(&definition, extra, &self.kinds, charset);
                let mut column = column.with_context(|| format!("unknown type {definition}"))?;
                column.is_nullable = *is_nullable;
                columns.push((name.clone(), column));
            }
            tables.push(Table { name: rows[0].0.clone(), columns });
        }
        Ok(tables)
    }

    pub async fn write(&mut self, client: &mut Client) -> Result<()> {
        for table in self.existing(client).await? {
            for step in [Table::update, Table::delete, Table::insert] {
                for statement in step(&table, &mut self.choices) {
                    client.write(&statement).await?;
                }
            }
        }
        Ok(())
    }

    pub async fn alter(&mut self, client: &mut Client) -> Result<()> {
        for _ in 0..STATEMENTS {
            let tables = self.existing(client).await?;
            let table = &tables[self.choices.index(tables.len())];
            let number = self.choices.pick(0..24);
            if number >= 2 {
                client.ddl(&without_garbled_labels(self.statement(table, number), table)).await?;
            } else if self.add(client).await? {
                client.ddl(&format!("DROP TABLE {}", table.name)).await?;
            }
        }
        Ok(())
    }

    fn statement(&mut self, table: &Table, number: u64) -> String {
        self.counter += 1;
        let (name, new) = (&table.name, format!("n{}", self.counter));
        let choices = &mut self.choices;
        let (kind, charset) = (choices.one_of(&self.kinds), choices.one_of(&self.charsets));
        let (definition, set) =
            (Column::new(choices, kind, &charset).definition, charset.clause(choices));
        let place = choices.one_of(&["", " FIRST", " AFTER id"]);
        let any = table.columns.get(choices.index(table.columns.len().max(1)));
        let any = any.map_or("missing", |(name, _)| name.as_str());
        let convertible = table.columns.iter().filter(|(_, column)| is_convertible(column.kind));
        let columns: Vec<&str> = convertible.map(|(name, _)| name.as_str()).collect();
        let old = columns.get(choices.index(columns.len().max(1))).copied().unwrap_or("missing");
        // These take their character set from the table or the database.
        let inheriting = choices.one_of(&["VARCHAR(9)", "TINYTEXT", "ENUM('a','Zürich')"]);
        let clause = match number {
            2 => return format!("TRUNCATE TABLE {name}"),
            3 => return format!("ALTER DATABASE {DATABASE} {set}"),
            4..7 => format!("ADD {new} {definition}{place}"),
            7 | 8 => format!("MODIFY {old} {definition}{place}"),
            9 => format!("DROP {any}, ADD {any} {definition}{place}"),
            10 => format!("DROP {any}"),
            11 => format!("CONVERT TO {set}"),
            12 => format!("DEFAULT {set}, ADD {new} {inheriting}"),
            13 => {
                let option = choices.one_of(&["COLLATE", "CHARACTER SET"]);
                format!("{option} = DEFAULT, ADD {new} {inheriting}")
            }
            _ => {
                return self
                    .ddl
                    .statement(&Names { table: name, columns, ..Names::default() }, false);
            }
        };
        format!("ALTER TABLE {name} {clause}")
    }
}

/// A table, and a column's name, type, `extra`, character set and whether it takes NULL.
type Described = (String, String, Vec<u8>, String, Option<String>, bool);

/// `CONVERT TO` keeps the bytes of ENUM and SET labels, which are often invalid in the new character set.
fn without_garbled_labels(mut statement: String, table: &Table) -> String {
    if statement.contains("CONVERT TO") {
        let labelled = table.columns.iter().filter(|(_, it)| matches!(it.kind, Kind::Labels(_)));
        statement.extend(labelled.map(|(name, _)| format!(", DROP {name}")));
    }
    statement
}

/// Bytes that become text can be invalid in their character set, and SELECT does not show those.
fn is_convertible(kind: Kind) -> bool {
    use Kind::*;
    !matches!(kind, Bytes(..) | Bit | Geometry | Vector | Uuid | Inet(_))
}
