//! Random transactions on random tables with every type and character set, with and without a key.

use super::Shop;
use crate::servers::changes::random_columns::kinds;
use crate::servers::changes::random_tables::{Table, charsets};
use crate::support::random::Choices;
use crate::support::{Result, sql};

const TABLES: usize = 4;

/// Each round has new tables, and undoes a transaction in each format. The first is always the same.
pub async fn run(shop: &Shop, rounds: usize) -> Result<()> {
    let mut conn = sql::connect(&shop.source).await?;
    let version = sql::version(&shop.source).await?;
    let (kinds, charsets) = (kinds(shop.flavor, version), charsets(&mut conn).await?);
    let (mut choices, mut later) = (Choices::from_seed(1), Some(Choices::new("undo")));
    for round in 0..rounds {
        let mut tables = Vec::new();
        for number in 0..TABLES {
            let table = Table::new(&mut choices, round * TABLES + number, &kinds, &charsets);
            let create =
                table.create(&mut choices, shop.flavor, version).replace("MyISAM", "InnoDB");
            let is_keyless = number >= 2 && !create.contains("UNIQUE");
            let create =
                if is_keyless { create.replace("id INT PRIMARY KEY", "id INT") } else { create };
            let rows = table.insert(&mut choices);
            let duplicates = if is_keyless { &rows[..2] } else { &[] };
            session(shop, &[std::slice::from_ref(&create), &rows, duplicates].concat()).await?;
            tables.push(table);
        }
        for format in ["sql", "binlog"] {
            let mut statements = vec!["BEGIN".to_owned()];
            for table in &tables {
                let mut steps = [Table::update, Table::delete, Table::update];
                choices.shuffle(&mut steps);
                for step in &steps[..=choices.index(steps.len())] {
                    statements.extend(step(table, &mut choices));
                }
                // These take the place of rows that are still there, or that the transaction has removed.
                let rows = table.insert(&mut choices).into_iter().take(choices.index(4));
                statements.extend(rows.map(|row| row.replacen("INSERT", "REPLACE", 1)));
            }
            statements.push("COMMIT".to_owned());
            let before = shop.dump().await?;
            session(shop, &statements).await?;
            shop.undo_last(&before, &["--format", format]).await?;
        }
        for table in &tables {
            shop.run(&format!("DROP TABLE {}", table.name)).await?;
        }
        choices = later.take().unwrap_or(choices);
    }
    Ok(conn.disconnect().await?)
}

/// Values may have `; `.
async fn session(shop: &Shop, statements: &[String]) -> Result<()> {
    let mut all = vec!["USE shop", "SET sql_mode = '', time_zone = '+05:45'"];
    all.extend(statements.iter().map(String::as_str));
    sql::run(&shop.source, &all).await
}
