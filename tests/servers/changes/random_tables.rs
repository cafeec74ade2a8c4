//! Random tables with every column type in random order: each value in the feed is what SELECT returns.
//!
//! A table map lists signedness, character sets and labels only for some column types, so a type that is
//! counted wrongly shifts them for the columns after it.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::feed::Feed;
use super::model::Model;
use super::random_columns::{Charset, Column, Kind, kinds};
use super::snapshot;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, ensure, http, sql};

const TABLES: usize = 12;
const ROWS: u64 = 6;
/// Every character set has some of these.
const LETTERS: &str = "aZ '\"\0\néÅßčőłğāЖяґαΩאبกაԱあｱ表中國한€🚢";

pub struct Table {
    pub name: String,
    /// With their names. The key `id` is not among them.
    pub columns: Vec<(String, Column)>,
}

/// Inserts, updates and deletes, and compares the feed with the server after each.
pub async fn compare(source: &Server, flavor: Flavor) -> Result<()> {
    let choices = &mut Choices::new("random tables");
    let mut feed = Feed::open(source, &[]).await?;
    let start = http::token(&source.agent.http).await?;
    let mut conn = sql::connect(source).await?;
    conn.query_drop("CREATE DATABASE random; USE random; SET sql_mode = ''").await?;
    let version = sql::version(source).await?;
    let (kinds, charsets) = (kinds(flavor, version), charsets(&mut conn).await?);
    let mut tables = Vec::new();
    for number in 0..TABLES {
        let table = Table::new(choices, number, &kinds, &charsets);
        run(&mut conn, table.create(choices, flavor, version)).await?;
        tables.push(table);
    }
    let mut model = Model::default();
    for step in [Table::insert, Table::update, Table::delete] {
        for table in &tables {
            for statement in step(table, choices) {
                run(&mut conn, statement).await?;
            }
        }
        feed.read().await?.into_iter().try_for_each(|line| model.take(line))?;
        let values = model.compare(source, "random").await?;
        ensure!(values > TABLES * kinds.len() / 2, "only {values} values were compared");
    }
    snapshot::has_rows_of(&model, source, &["--tables=random.*"]).await?;
    let flags = ["--tables=random.*", "--convert-charsets=false", "--convert-types=false"];
    let (mut feed, mut model) = (Feed::after(source, &start, &flags[1..])?, Model::unconverted());
    for _step in 0..3 {
        feed.read().await?.into_iter().try_for_each(|line| model.take(line))?;
    }
    snapshot::has_rows_of(&model, source, &flags).await?;
    Ok(conn.disconnect().await?)
}

async fn run(conn: &mut Conn, statement: String) -> Result<()> {
    conn.query_drop(&statement).await.context(statement)
}

pub async fn charsets(conn: &mut Conn) -> Result<Vec<Charset>> {
    let query = "SELECT character_set_name FROM information_schema.character_sets \
                 WHERE character_set_name <> 'binary' ORDER BY 1";
    let mut all = Vec::new();
    for name in conn.query::<String, _>(query).await? {
        let stored = format!("CONVERT(_utf8mb4 X'{}' USING {name})", hex::encode(LETTERS));
        let kept = conn.query_first(format!("SELECT CONVERT({stored} USING utf8mb4)")).await?;
        let kept: String = kept.context("no row")?;
        let letters = kept.chars().filter(|&one| one != '?').collect();
        let collations = format!(
            "SELECT collation_name FROM information_schema.collation_character_set_applicability \
             WHERE character_set_name = '{name}' ORDER BY 1"
        );
        all.push(Charset { name, collations: conn.query(collations).await?, letters });
    }
    Ok(all)
}

impl Table {
    /// Every second table has all kinds. A table map encodes character sets in one way if most columns
    /// share one, and in another if they do not.
    pub fn new(
        choices: &mut Choices,
        number: usize,
        kinds: &[Kind],
        charsets: &[Charset],
    ) -> Table {
        let mut kinds = kinds.to_vec();
        kinds.sort_by_cached_key(|_| choices.pick(0..u64::MAX));
        if number % 2 == 1 {
            kinds.truncate(choices.pick(1..12) as usize);
        }
        let (usual, variety) = (choices.one_of(charsets), choices.one_of(&[1, 6]));
        let column = |(index, kind): (usize, Kind)| {
            let other = (choices.pick(0..variety) == 0).then(|| choices.one_of(charsets));
            (format!("c{index}"), Column::new(choices, kind, other.as_ref().unwrap_or(&usual)))
        };
        Table {
            name: format!("t{number}"),
            columns: kinds.into_iter().enumerate().map(column).collect(),
        }
    }

    pub fn create(&self, choices: &mut Choices, flavor: Flavor, version: (u32, u32)) -> String {
        let hides_columns = version >= (8, 0);
        let mut parts = Vec::new();
        for (name, column) in &self.columns {
            let visibility =
                if hides_columns && choices.pick(0..4) == 0 { " INVISIBLE" } else { "" };
            parts.push(format!("{name} {}{visibility}", column.definition));
        }
        let place = choices.pick(0..parts.len() as u64 + 1) as usize;
        parts.insert(place, "id INT PRIMARY KEY".to_owned());
        // The name, type and place of MariaDB's hidden column.
        if self.name.ends_with(['0', '3', '6']) {
            parts.push("DB_ROW_HASH_1 BIGINT UNSIGNED DEFAULT 7".to_owned());
        }
        let engine = choices.one_of(&["InnoDB", "InnoDB", "MyISAM"]);
        // Either index adds a column that SELECT cannot see.
        if hides_columns && engine == "InnoDB" && choices.pick(0..3) > 0 {
            parts.push(match flavor {
                Flavor::Mariadb => "long_key TEXT, UNIQUE (id, long_key)".to_owned(),
                Flavor::Mysql => "KEY ((id * 2)), KEY ((CONCAT('a', id)))".to_owned(),
            });
        }
        format!("CREATE TABLE {} ({}) ENGINE={engine}", self.name, parts.join(", "))
    }

    fn assignments(&self, choices: &mut Choices) -> String {
        let columns = self.columns.iter();
        columns.map(|(name, column)| format!(", {name} = {}", column.value(choices))).collect()
    }

    pub fn insert(&self, choices: &mut Choices) -> Vec<String> {
        let name = &self.name;
        let row = |id| format!("INSERT INTO {name} SET id = {id}{}", self.assignments(choices));
        (0..ROWS).map(row).collect()
    }

    pub fn update(&self, choices: &mut Choices) -> Vec<String> {
        let name = &self.name;
        let rows = |rest| {
            format!(
                "UPDATE {name} SET id = id + 30{} WHERE id % 3 = {rest} ORDER BY id DESC",
                self.assignments(choices)
            )
        };
        (0..3).map(rows).collect()
    }

    pub fn delete(&self, choices: &mut Choices) -> Vec<String> {
        vec![format!("DELETE FROM {} WHERE id % 2 = {}", self.name, choices.pick(0..2))]
    }
}
