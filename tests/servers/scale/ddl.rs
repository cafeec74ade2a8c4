//! DDL costs a replica the same with any number of tenants, and still takes effect exactly once.

use super::{counter, lock_rows};
use crate::support::operator::{self, SOON};
use crate::support::playground::{NO_REPAIR, Server};
use crate::support::{
    Flavor, Playground, Result, Signal, compare, ensure, on_both_flavors, sql, verify, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_statement_reads_no_other_tenant,
    #[long] an_interrupted_statement_takes_effect_once;
    mariadb:
        doctor_leaves_the_table_cache_alone
}

const AT_CHECKPOINT: &str = "INFO LIKE 'UPDATE plimsoll.checkpoint%'";

/// In a database with the table `t`. Each fails, or leaves a trace, if it is left out.
const MIGRATION: [&str; 14] = [
    "ALTER TABLE t ADD note INT",
    "ALTER TABLE t ADD INDEX (note)",
    "CREATE UNIQUE INDEX once ON t (note)",
    "TRUNCATE t",
    "CREATE TABLE `né` LIKE t",
    "RENAME TABLE t TO old, `né` TO t",
    "CREATE VIEW v AS SELECT id FROM t",
    "ALTER VIEW v AS SELECT note FROM t",
    "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.note = 1",
    "DROP TRIGGER g",
    "CREATE PROCEDURE p() DO 1",
    "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
    "DROP PROCEDURE p",
    "ALTER DATABASE CHARACTER SET cp1251",
];

/// Likewise. `#` stands for the tenant.
const ACCOUNTS: [&str; 12] = [
    "CREATE USER 'a b#'@10.0.0.1, app#@LocalHost",
    "CREATE ROLE reader#",
    "GRANT SELECT (id), INSERT ON t TO 'a b#'@'10.0.0.1', app#@localhost",
    "GRANT UPDATE ON * TO app#@localhost",
    "GRANT reader# TO app#@localhost",
    "ALTER USER app#@localhost IDENTIFIED BY 'new'",
    "REVOKE SELECT (id) ON t FROM app#@localhost",
    "REVOKE UPDATE ON * FROM app#@localhost",
    "REVOKE reader# FROM app#@localhost",
    "REVOKE ALL, GRANT OPTION FROM 'a b#'@'10.0.0.1'",
    "DROP ROLE reader#",
    "DROP USER 'a b#'@10.0.0.1",
];

async fn create_tenant(source: &Server, name: &str) -> Result<()> {
    let (create, select) = (format!("CREATE DATABASE {name}"), format!("USE {name}"));
    sql::run(
        source,
        &[&create, &select, "CREATE TABLE t (id INT PRIMARY KEY)", "INSERT INTO t VALUES (1)"],
    )
    .await
}

async fn a_statement_reads_no_other_tenant(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    let read = async || {
        compare::caught_up(&play).await?;
        anyhow::Ok([
            counter(&replica, "Com_show_create_table").await?,
            counter(&replica, "Com_checksum").await?,
        ])
    };
    let mut costs = Vec::new();
    for tenants in [0..2, 2..20] {
        for number in tenants.clone() {
            create_tenant(&source, &format!("shop{number}")).await?;
        }
        let (before, select) = (read().await?, format!("USE shop{}", tenants.start));
        sql::run(&source, &[&[select.as_str()], &MIGRATION[..]].concat()).await?;
        let accounts = ACCOUNTS.map(|one| one.replace('#', &tenants.start.to_string()));
        sql::run(
            &source,
            &[&[select.as_str()], &accounts.each_ref().map(String::as_str)[..]].concat(),
        )
        .await?;
        let after = read().await?;
        costs.push([after[0] - before[0], after[1] - before[1]]);
    }
    // One for each table name in the statements.
    ensure!(
        costs == [[11, 0]; 2],
        "definitions and grant tables read, with 2 and 20 tenants: {costs:?}"
    );

    let before = read().await?;
    let verified = verify::verify(&play, &["--table", "shop2.t", "--table", "shop3.t"]).await?;
    let definitions = read().await?[0] - before[0];
    ensure!(
        verified.code == Some(0) && definitions == 2,
        "{definitions} definitions read: {verified:?}"
    );
    compare::all_equal(&play).await?;
    play.end().await
}

async fn doctor_leaves_the_table_cache_alone(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let source = play.source()?;
    let tables = (0..200).map(|number| format!("CREATE TABLE d.t{number} (id INT PRIMARY KEY)"));
    let tables = Vec::from_iter(tables).join(";");
    let others = ["CREATE TABLE d.keyless (id INT)", "FLUSH LOCAL TABLES"];
    sql::run(&source, &[&["CREATE DATABASE d", &tables], &others[..]].concat()).await?;
    let (_, report, _) = crate::servers::operations::doctor::ran(&play, &["s1"], &[]).await?;
    ensure!(report.contains("d.keyless") && !report.contains("d.t1"), "{report}");
    let open = counter(&source, "Open_tables").await?;
    ensure!(open < 100, "{open} tables are in the cache");
    play.end().await
}

async fn an_interrupted_statement_takes_effect_once(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &NO_REPAIR).await?;
    let source = play.source()?;
    create_tenant(&source, "d").await?;
    let tables = [
        "USE d",
        "CREATE TABLE a (id INT PRIMARY KEY, x INT, y INT)",
        "CREATE TABLE b LIKE a",
        "CREATE TABLE parts (id INT PRIMARY KEY, x INT, y INT) PARTITION BY HASH (id) PARTITIONS 1",
        "INSERT INTO a VALUES (1, 2, 3)",
        "INSERT INTO b VALUES (4, 5, 6)",
    ];
    sql::run(&source, &tables).await?;
    let others = [
        "RENAME TABLE a TO tmp, b TO a, tmp TO b",
        "ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE a",
        "ALTER TABLE b CHANGE y z INT, ADD y INT",
        "CREATE EVENT e ON SCHEDULE AT '2037-01-01' DO DO 1",
        "ALTER EVENT e RENAME TO e2",
        "CREATE DATABASE other",
        "ALTER TABLE a RENAME other.a",
        "DROP DATABASE other",
        "CREATE USER u, 'né'",
        "RENAME USER u TO w",
    ];
    for statement in MIGRATION.iter().chain(&ACCOUNTS).chain(&others) {
        let statement = statement.replace('#', "");
        interrupt(&play, &statement).await.map_err(|error| error.context(statement))?;
    }

    a_rotation_of_columns_is_not_repeated(&play).await?;

    operator::edit(&play, "s2-agent", "[agent.server]", "[agent.server]\nreplica_binlog = true")?;
    play.restart("s2-agent").await?;
    interrupt(&play, "TRUNCATE t").await?;
    let replica = play.server("s2")?;
    let end = sql::binlog_end(&replica, flavor).await?;
    let events = format!("SHOW BINLOG EVENTS IN '{}'", end.split(':').next().unwrap_or_default());
    let events: Vec<(String, u64, String, u64, u64, String)> = sql::rows(&replica, &events).await?;
    ensure!(
        events.iter().filter(|event| event.5.contains("TRUNCATE t")).count() == 1,
        "{events:?}"
    );

    compare::all_equal(&play).await?;
    verify::equal(&play).await?;
    play.end().await
}

/// Nothing in the catalog shows whether it has run, so the operator decides.
async fn a_rotation_of_columns_is_not_repeated(play: &Playground) -> Result<()> {
    let replica = play.server("s2")?;
    let checkpoint = lock_rows(&replica, "plimsoll.checkpoint").await?;
    sql::run(
        &play.source()?,
        &["ALTER TABLE d.b DROP x, CHANGE z x INT, CHANGE y z INT, ADD y INT"],
    )
    .await?;
    kill_applier(&replica, AT_CHECKPOINT).await?;
    checkpoint.disconnect().await?;
    operator::status(play, "the replica stops", |now| now.to_string().contains("PLM511")).await?;
    let lsn =
        sql::number(&replica, "SELECT lsn FROM plimsoll.intent WHERE id = 1").await?.to_string();
    operator::subcommand(play, &["replica", "skip", "s2", "--lsn", &lsn, "--reason", "it has run"])
        .await?;
    operator::subcommand(play, &["accept", "--replica", "s2"]).await?;
    compare::all_equal(play).await
}

/// Waits until the applier's session meets the condition, and returns its id.
async fn applier(replica: &Server, condition: &str) -> Result<u64> {
    let query = format!(
        "SELECT ID FROM information_schema.PROCESSLIST WHERE ID = IS_USED_LOCK('plimsoll.applier') AND {condition}"
    );
    wait::until(condition, SOON, async || sql::number(replica, &query).await).await
}

async fn kill_applier(replica: &Server, condition: &str) -> Result<()> {
    let id = applier(replica, condition).await?;
    sql::run(replica, &[&format!("KILL {id}")]).await?;
    let is_gone = format!("SELECT 1 FROM DUAL WHERE NOT IS_USED_LOCK('plimsoll.applier') <=> {id}");
    wait::until("its session ends", SOON, async || sql::number(replica, &is_gone).await)
        .await
        .map(drop)
}

/// The applier loses its session between the intent and the statement, and again between that and the checkpoint.
async fn interrupt(play: &Playground, statement: &str) -> Result<()> {
    let replica = play.server("s2")?;
    compare::caught_up(play).await?;
    let intent = lock_rows(&replica, "plimsoll.intent").await?;
    sql::run(&play.source()?, &["USE d", statement]).await?;
    applier(&replica, "INFO LIKE 'REPLACE INTO plimsoll.intent%'").await?;
    play.signal("s2-agent", Signal::Stop).await?;
    let checkpoint = lock_rows(&replica, "plimsoll.checkpoint").await?;
    intent.disconnect().await?;
    kill_applier(&replica, "COMMAND = 'Sleep'").await?;
    play.signal("s2-agent", Signal::Continue).await?;
    kill_applier(&replica, AT_CHECKPOINT).await?;
    checkpoint.disconnect().await?;
    compare::caught_up(play).await
}
