//! The tables and their backlogs. The server copies the rows from a sample, so that writing takes seconds.

use anyhow::{Context, Result};

use super::consumer::END;
use super::shape::Shape;
use crate::bench::Bench;
use crate::bench::peers::native;
use crate::cluster::{Cluster, Server};
use crate::session::Session;

pub const SCHEMA: &str = "feed";
/// Its rows say where a backlog starts and ends.
pub const MARKS: &str = "marks";
/// The mark before each backlog.
pub const START: &str = "start";
/// It gets half of the first backlog.
pub const SNAPSHOT_TABLE: &str = "bulk1";
const BULK_TABLES: [&str; 2] = [SNAPSHOT_TABLE, "bulk2"];
const SINGLE_TABLE: &str = "single";
/// Too many for a compressor to find them again.
const SAMPLE_ROWS: u64 = 10_000;

/// Inserts of one shape.
pub struct Backlog {
    /// The name of its figure.
    pub what: String,
    pub rows: u64,
    /// The least rate of `tail --source`, over the decoder's.
    pub aim: f64,
    /// Each gets an equal part.
    tables: &'static [&'static str],
    rows_per_transaction: u64,
}

impl Backlog {
    /// The one with large transactions, and the one with single rows.
    pub fn both(bench: Bench, shape: Shape) -> [Backlog; 2] {
        let (name, (bulk, single)) = (shape.name(), bench.size(shape.rows(), (2_000, 300)));
        [
            Backlog {
                what: format!("{name}, 100 rows a transaction"),
                rows: bulk,
                aim: 1.0,
                tables: &BULK_TABLES,
                rows_per_transaction: 100,
            },
            Backlog {
                what: format!("{name}, 1 row a transaction"),
                rows: single,
                aim: 2.0,
                tables: &[SINGLE_TABLE],
                rows_per_transaction: 1,
            },
        ]
    }

    pub fn rows_per_table(&self) -> u64 {
        self.rows / self.tables.len() as u64
    }

    pub async fn write(&self, source: &Server) -> Result<()> {
        let (rows, step) = (self.rows_per_table(), self.rows_per_transaction);
        native::flush_commits(source, false).await?;
        mark(source, START).await?;
        for table in self.tables {
            Cluster::run(source, &format!("CALL {SCHEMA}.fill_{table}({rows}, {step})")).await?;
        }
        mark(source, END).await?;
        native::flush_commits(source, true).await
    }
}

/// Creates the tables, the sample, and a procedure that fills each table.
pub async fn create(source: &Server, shape: Shape) -> Result<()> {
    let columns = shape.columns();
    let typed = columns.iter().enumerate().map(|(at, (kind, _))| format!(", c{at} {kind}"));
    let typed: String = typed.collect();
    let mut statements = vec![
        format!("CREATE DATABASE {SCHEMA} CHARACTER SET utf8mb4"),
        format!("USE {SCHEMA}"),
        format!("CREATE TABLE {MARKS} (id INT AUTO_INCREMENT PRIMARY KEY, mark VARCHAR(9))"),
        format!("CREATE TABLE sample (id BIGINT AUTO_INCREMENT PRIMARY KEY{typed})"),
    ];
    for table in BULK_TABLES.into_iter().chain([SINGLE_TABLE]) {
        let insert = copy(shape, table, "id > k AND id <= k + step");
        statements.push(format!("CREATE TABLE {table} LIKE sample"));
        statements.push(format!(
            "CREATE PROCEDURE fill_{table}(total BIGINT, step INT) BEGIN DECLARE n, k BIGINT DEFAULT 0; \
             WHILE n < total DO {insert}; SET n = n + step, k = n % {SAMPLE_ROWS}; END WHILE; END"
        ));
    }
    let digits = (0..10).map(|digit| format!("SELECT {digit} AS d"));
    let digits = digits.collect::<Vec<_>>().join(" UNION ALL ");
    let values: String = columns.iter().map(|(_, value)| format!(", {value}")).collect();
    statements.push("SET NAMES utf8mb4, sql_log_bin = 0".to_owned());
    statements.push(format!(
        "INSERT INTO sample SELECT n{values} FROM (SELECT 1 + a.d + 10 * b.d + 100 * c.d + 1000 * d.d AS n \
         FROM ({digits}) a, ({digits}) b, ({digits}) c, ({digits}) d) numbers"
    ));
    let mut session = Session::open(source).await?;
    for statement in statements {
        session.run(&statement).await.context(statement)?;
    }
    session.close().await
}

/// A statement that inserts one row.
pub fn insert_one(shape: Shape) -> String {
    copy(shape, SINGLE_TABLE, "id = 1")
}

fn copy(shape: Shape, table: &str, condition: &str) -> String {
    let names: String = (0..shape.columns().len()).map(|at| format!(", c{at}")).collect();
    format!(
        "INSERT INTO {SCHEMA}.{table} SELECT NULL{names} FROM {SCHEMA}.sample WHERE {condition}"
    )
}

/// Inserts a row into [`MARKS`].
pub async fn mark(source: &Server, text: &str) -> Result<()> {
    // MariaDB logs the statement's text before the row, so it must not contain the mark.
    let hex: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    Cluster::run(source, &format!("INSERT INTO {SCHEMA}.{MARKS} VALUES (NULL, X'{hex}')")).await
}
