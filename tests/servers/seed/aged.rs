//! A source whose views have lost what they depend on. The source itself is the oracle.

use super::rebuild;
use crate::support::playground::Server;
use crate::support::{
    Flavor, Playground, Result, compare, ensure, on_both_flavors, operator, sql, verify,
};

on_both_flavors! { #[long_on_mysql] invalid_views_and_a_read_only_schema_are_copied_as_they_are }

const TABLE: &str = "CREATE TABLE $.t (id INT PRIMARY KEY, `wo``rd` VARCHAR(9))";
const FUNCTION: &str = "CREATE FUNCTION $.f(a INT, b INT) RETURNS INT DETERMINISTIC RETURN a + b";
const VIEW: &str = "CREATE VIEW $.v AS SELECT * FROM $.t";
const QUERIES: [&str; 5] = [
    "SELECT * FROM $.t",
    "SELECT a.id, UPPER(b.`wo``rd`) w FROM $.t a JOIN $.t b ON a.id = b.id WHERE a.`wo``rd` <> 'x'",
    "SELECT $.f(id, GREATEST(id, 2)) n FROM $.t",
    "SELECT COUNT(*) n FROM $.v GROUP BY `wo``rd`",
    "SELECT id FROM $.v UNION SELECT (SELECT MAX(LENGTH(`wo``rd`)) FROM $.t)",
];
/// How a dependency is lost, and how it returns.
const LOSSES: [(&str, &[&str]); 5] = [
    ("DROP TABLE $.t", &[TABLE]),
    ("ALTER TABLE $.t DROP `wo``rd`", &["ALTER TABLE $.t ADD `wo``rd` VARCHAR(9)"]),
    ("DROP FUNCTION $.f", &[FUNCTION]),
    ("DROP VIEW $.v", &[VIEW]),
    ("DROP DATABASE $", &["CREATE DATABASE $", TABLE, FUNCTION, VIEW]),
];

async fn run_in(server: &Server, number: usize, statements: &[&str]) -> Result<()> {
    sql::run(server, &[&statements.join(";").replace('$', &format!("d{number}"))]).await
}

async fn invalid_views_and_a_read_only_schema_are_copied_as_they_are(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    sql::run(
        &s1,
        &["CREATE DATABASE reports", "CREATE DATABASE old", "CREATE TABLE old.t SELECT 1 n"],
    )
    .await?;
    if flavor == Flavor::Mysql {
        sql::run(&s1, &["ALTER DATABASE old READ ONLY = 1"]).await?;
    }
    for (number, (loss, _)) in LOSSES.iter().enumerate() {
        run_in(&s1, number, LOSSES[4].1).await?;
        for (at, query) in QUERIES.iter().enumerate() {
            run_in(&s1, number, &[&format!("CREATE VIEW reports.$_{at} AS {query}")]).await?;
        }
        run_in(&s1, number, &[loss]).await?;
    }
    let no_stand_in = [
        "CREATE VIEW $.narrow AS SELECT 1 a, 2 b",
        "CREATE VIEW $.hopeless AS SELECT b FROM $.narrow",
        "ALTER VIEW $.narrow AS SELECT 1 a",
    ];
    run_in(&s1, 0, &no_stand_in).await?;
    compare::caught_up(&play).await?;

    rebuild(&play, "s2", &[]).await?;
    operator::promotable(&play, "s2").await?;
    let log = play.words("s2-agent");
    let left_out: Vec<&str> = log.lines().filter(|line| line.contains("PLM545")).collect();
    ensure!(matches!(left_out[..], [one] if one.contains("hopeless")), "{left_out:#?}");
    run_in(&s1, 0, &["DROP VIEW $.hopeless"]).await?;
    compare::caught_up(&play).await?;
    verify::equal(&play).await?;
    let shown =
        async |server| sql::rows::<(String, String)>(server, "SHOW CREATE DATABASE old").await;
    ensure!(shown(&s1).await? == shown(&s2).await?, "{:?}", shown(&s2).await?);

    for (number, (_, repair)) in LOSSES.iter().enumerate() {
        run_in(&s1, number, &[repair, &["INSERT INTO $.t VALUES (1, 'one')"][..]].concat()).await?;
        compare::caught_up(&play).await?;
        for at in 0..QUERIES.len() {
            let query = format!("SELECT * FROM reports.d{number}_{at} ORDER BY 1");
            let rows = async |server| {
                Ok::<_, anyhow::Error>(format!(
                    "{:?}",
                    sql::rows::<mysql_async::Row>(server, &query).await?
                ))
            };
            ensure!(rows(&s1).await? == rows(&s2).await?, "{query}: {}", rows(&s2).await?);
        }
    }
    play.end().await
}

#[test]
fn a_default_may_name_a_dropped_sequence() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = Playground::start_with_witness(flavor, &[]).await?;
        let (s1, s2) = (play.server("s1")?, play.server("s2")?);
        let aging = [
            "CREATE DATABASE d; CREATE DATABASE gone; USE d; CREATE SEQUENCE `s``1`; CREATE SEQUENCE gone.s",
            "CREATE TABLE t (id INT PRIMARY KEY DEFAULT NEXTVAL(`s``1`), n INT DEFAULT LASTVAL(gone.s))",
            "INSERT INTO t VALUES (7, 1), (8, 2); DROP SEQUENCE `s``1`; DROP DATABASE gone",
        ];
        sql::run(&s1, &aging).await?;
        compare::caught_up(&play).await?;
        rebuild(&play, "s2", &[]).await?;
        operator::promotable(&play, "s2").await?;
        for query in
            ["SHOW DATABASES", "SHOW TABLES FROM d", "SHOW CREATE TABLE d.t", "SELECT * FROM d.t"]
        {
            let (theirs, ours) = (
                sql::rows::<mysql_async::Row>(&s1, query).await?,
                sql::rows::<mysql_async::Row>(&s2, query).await?,
            );
            ensure!(format!("{theirs:?}") == format!("{ours:?}"), "{query}: {ours:?}");
        }
        play.end().await
    });
}
