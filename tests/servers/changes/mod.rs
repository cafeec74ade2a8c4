//! The changes that the log holds, against what the servers say.

pub mod cascade_line;
mod cascades;
mod charsets;
mod consumers;
mod credentials;
mod declared;
pub mod feed;
mod filters;
pub mod model;
mod positions;
pub mod random_columns;
pub mod random_tables;
mod resume;
mod script;
pub mod selected;
mod service;
mod snapshot;
mod transactions;

use tokio::process::Command;

use self::model::Model;
use super::coverage::run;
use plimsoll::binlog::EventKind;

use crate::coverage::case::{BOTH, MYSQL};
use crate::coverage::{Case, changes, switches, types};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, on_both_flavors};

on_both_flavors! { #[long_on_mysql] values_are_those_of_the_server }

/// Forms in which rows come, beside the usual one.
const FORMS: &[&str] = &[
    "log_bin_compress",
    "binlog_transaction_compression",
    "Tables without a primary key",
    "CREATE … SELECT",
];

/// Differences to documents that the images before hold.
const PARTIAL_JSON: Case = Case::applied(
    "JSON differences",
    MYSQL,
    &[
        "SET SESSION binlog_row_value_options = PARTIAL_JSON",
        "CREATE TABLE t (id INT PRIMARY KEY, j JSON, n INT, k JSON)",
        "INSERT INTO t VALUES (1, JSON_OBJECT('a', 1, 'b', JSON_ARRAY(1, 2, 3), 'c d', REPEAT('x', 90)), \
         1, JSON_OBJECT('q', 1, 'w', REPEAT('c', 90))), (2, NULL, 2, '[]')",
        "UPDATE t SET j = JSON_SET(j, '$.a', 7), k = JSON_REMOVE(k, '$.q')",
        "UPDATE t SET j = JSON_REPLACE(j, '$.b[1]', 'zz'), n = 7",
        "UPDATE t SET j = JSON_SET(j, '$.b[last]', 4, '$.b[last-9]', 5, '$.b[9]', 6, '$.a[last]', 8)",
        "UPDATE t SET j = JSON_REMOVE(JSON_SET(j, '$.a[last-1]', 9, '$.b[last-1][1]', 0), '$.b[last-2]')",
        "UPDATE t SET j = JSON_SET(j, CONCAT('$.', JSON_QUOTE(CHAR(34, 92, 10, 31, 46, 91 USING utf8mb4))), 1)",
        "UPDATE t SET j = JSON_SET(j, '$.e', CAST('{\"f\": [null, 1.5]}' AS JSON))",
        "UPDATE t SET j = JSON_REMOVE(j, '$.\"c d\"'), k = JSON_SET(k, '$.w', REPEAT('d', 90))",
    ],
)
.events(&[EventKind::PARTIAL_UPDATE_ROWS]);

/// Signs and character sets are listed for some column types only: a type that is miscounted shifts them.
const COLUMN_ORDER: Case = Case::applied(
    "Columns after other types",
    BOTH,
    &[
        "CREATE TABLE t (id INT PRIMARY KEY, y YEAR, b BIT(3), d DATE, ts TIMESTAMP NULL, e ENUM('x'), \
         s SET('x'), j JSON, g GEOMETRY, /*!90000 v VECTOR(2), */ i INT, u INT UNSIGNED, \
         l VARCHAR(9) CHARACTER SET latin1, m VARCHAR(9) CHARACTER SET utf8mb4, k TINYINT)",
        "INSERT INTO t (id, y, i, u, l, m, k) VALUES (1, 2020, -5, 4000000000, 'é', 'ü', -1)",
    ],
);

/// Every column type: the rows that the changes add up to are those that the server has.
async fn values_are_those_of_the_server(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let forms = switches::CASES.iter().chain(changes::CASES);
    let forms = forms.filter(|case| FORMS.contains(&case.name));
    let cases: Vec<_> =
        types::CASES.iter().chain(forms).chain([&PARTIAL_JSON, &COLUMN_ORDER]).collect();
    ensure!(cases.len() == types::CASES.len() + FORMS.len() + 2, "{} cases", cases.len());
    let cases: Vec<_> = cases.into_iter().filter(|case| case.runs_on(flavor)).collect();
    for case in &cases {
        run::written(&play, flavor, case).await.with_context(|| case.name.to_owned())?;
    }
    compare::caught_up(&play).await?;
    let mut model = Model::unconverted();
    for line in dumped(&play).await?.lines() {
        let taken = model.take(feed::parse(line)?);
        taken.with_context(|| line.chars().take(2000).collect::<String>())?;
    }
    ensure!(model.created >= cases.len(), "{} CREATE TABLE", model.created);
    let source = play.source()?;
    for case in cases {
        let compared = model.compare(&source, &case.database()).await;
        let values = compared.with_context(|| format!("case {:?}", case.name))?;
        ensure!(values > 0, "case {:?}: nothing was compared", case.name);
    }
    let unconverted = ["--convert-charsets=false", "--convert-types=false"];
    snapshot::has_rows_of(&model, &source, &unconverted).await?;
    declared::types_agree(&source).await?;
    random_tables::compare(&source, flavor).await?;
    play.end().await
}

/// What the source's log holds, as JSON lines; every record of it can be told.
pub async fn dumped(play: &Playground) -> Result<String> {
    let log = play.dir().join("s1-agent").join("log");
    let done = Command::new(PLIMSOLL)
        .args([
            "log",
            "dump",
            "--json",
            "--report-statements",
            "--convert-charsets=false",
            "--convert-types=false",
        ])
        .arg(log)
        .output()
        .await?;
    ensure!(done.status.success(), "log dump: {}", String::from_utf8_lossy(&done.stdout));
    Ok(String::from_utf8(done.stdout)?)
}
