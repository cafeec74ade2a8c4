//! Seeds from a server that the grammar has filled, and that has aged since. The source is the oracle.

use super::cluster::Cluster;
use super::grammar::Grammar;
use super::round::Round;
use super::tally::Tally;
use super::{Options, WITHIN, emptied, generator, round};
use crate::support::operator::{self, subcommand};
use crate::support::random::Choices;
use crate::support::{Flavor, Result, bail, ensure, interrupt, run_within, sql};

/// Lists statements that each remove something that other objects may need.
const LOSSES: [&str; 4] = [
    "SELECT CONCAT('DROP ', IF(table_type = 'VIEW', 'VIEW', 'TABLE'), ' `', REPLACE(table_schema, '`', '``'), '`.`', \
     REPLACE(table_name, '`', '``'), '`') FROM information_schema.tables WHERE table_schema NOT IN $ ORDER BY 1",
    "SELECT CONCAT('ALTER TABLE `', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), '` DROP `', \
     REPLACE(column_name, '`', '``'), '`') FROM information_schema.columns WHERE table_schema NOT IN $ AND ordinal_position = 2 ORDER BY 1",
    "SELECT CONCAT('DROP ', routine_type, ' `', REPLACE(routine_schema, '`', '``'), '`.`', REPLACE(routine_name, '`', '``'), '`') \
     FROM information_schema.routines WHERE routine_schema NOT IN $ ORDER BY 1",
    "SELECT CONCAT('DROP USER ', QUOTE(user), '@', QUOTE(host)) FROM mysql.user WHERE host <> '' \
     AND user NOT IN ('root', 'mysql', 'player', 'plimsoll') AND user NOT LIKE 'mysql.%' AND user <> 'mariadb.sys' ORDER BY 1",
];
const SYSTEM_SCHEMAS: &str = "('mysql','information_schema','performance_schema','sys','plimsoll')";
const MODES: [&str; 3] = ["ANSI", "TRADITIONAL,NO_BACKSLASH_ESCAPES", ""];
/// It is large enough for its index to be built after the rows.
const LARGE: [&str; 4] = [
    "CREATE DATABASE bulk",
    "CREATE TABLE bulk.t (id INT PRIMARY KEY, pad VARCHAR(700), KEY (pad)) CHARACTER SET latin1",
    "INSERT INTO bulk.t WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 169) \
     SELECT a.i * 170 + b.i, REPEAT(SHA2(a.i * 170 + b.i, 256), 10) FROM n a, n b",
    "ANALYZE TABLE bulk.t",
];

#[test]
fn copies_equal_the_source_on_mariadb_long() {
    run_within(WITHIN, Flavor::Mariadb, copies_equal_the_source);
}

#[test]
fn copies_equal_the_source_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, copies_equal_the_source);
}

/// Returns how many objects it has removed.
async fn age(cluster: &Cluster, choices: &mut Choices) -> Result<usize> {
    let mut removed = 0;
    for list in LOSSES {
        for statement in
            sql::rows::<String>(&cluster.source, &list.replace('$', SYSTEM_SCHEMAS)).await?
        {
            if choices.pick(0..4) == 0 {
                // The server refuses some, such as a key's column.
                let done = sql::run(
                    &cluster.source,
                    &["SET foreign_key_checks = 0, sql_mode = ''", &statement],
                )
                .await;
                removed += usize::from(done.is_ok());
            }
        }
    }
    Ok(removed)
}

async fn copies_equal_the_source(flavor: Flavor) -> Result<()> {
    let (grammar, flags) = (Grammar::load()?, generator::initial_flags(flavor));
    let options = Options::from_environment(grammar.alternatives("kinds", &flags)?)?;
    let catalog = grammar.alternatives("catalog", &flags)?;
    let (mut choices, mut removed) = (Choices::new("aging"), 0);
    let mut cluster = Cluster::start(flavor, &catalog).await?;
    for seed in (options.seed..).take(options.statements.div_ceil(round::STATEMENTS)) {
        let mut round = Round::new(&grammar, flavor, seed);
        // The other test judges the replicas that followed.
        round.random(&mut cluster, &options.kinds, &mut Tally::default()).await?;
        removed += age(&cluster, &mut choices).await?;
        let mode = MODES[choices.index(MODES.len())];
        cluster.everywhere(&format!("SET GLOBAL sql_mode = '{mode}'")).await?;
        if seed == options.seed {
            sql::run(&cluster.source, &LARGE).await?;
            let phases = [
                "waiting",
                "checking",
                "preparing",
                "copying",
                "comparing",
                "indexing",
                "finishing",
            ];
            interrupt::each_phase(&cluster.play, "s2", &phases).await?;
        } else {
            subcommand(&cluster.play, &["member", "rebuild", "s2", "--yes"]).await?;
        }
        operator::promotable(&cluster.play, "s2").await?;
        if let Some(text) = cluster.difference_from_source().await? {
            bail!(
                "round {seed}, {}: the copy (+) differs from the source (-):{text}",
                round.save()?
            );
        }
        cluster.everywhere("SET GLOBAL sql_mode = DEFAULT").await?;
        cluster = emptied(cluster, true, flavor, &catalog).await?;
    }
    ensure!(removed > 0, "nothing has aged");
    cluster.end().await
}
