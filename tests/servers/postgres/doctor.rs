//! `plimsoll doctor` says before an agent's first start what would stop it, and its advice is enough.

use serde_json::Value;

use crate::support::playground::PLIMSOLL;
use crate::support::postgres::{Role, rows};
use crate::support::{
    Flavor, Playground, Result, Signal, ensure, on_both_flavors, operator, sql, verify,
};

on_both_flavors!(its_advice_lets_the_first_copy_succeed);

const DATA: &[&str] = &[
    "SET sql_mode='ALLOW_INVALID_DATES'",
    "CREATE DATABASE d",
    "CREATE TABLE d.t (id INT PRIMARY KEY, note TEXT, day DATE, doc JSON, flag TINYINT, fine TEXT)",
    r#"INSERT INTO d.t VALUES (1, 'a', '0000-00-00', '{}', 1, ''), (2, 'a\0', '2020-01-01', '["\\u0000"]', 0, ''),
       (3, '\0', '2020-02-31', NULL, 2, '')"#,
    "CREATE TABLE d.keyless (n INT, xmin DOUBLE)",
    "INSERT INTO d.keyless VALUES (1, 1)",
    "CREATE TABLE d.taken (id INT PRIMARY KEY)",
];

/// Whether it exits with 0, and each finding as `verdict: what | fix`.
async fn doctor(play: &Playground) -> Result<(bool, Vec<String>)> {
    let mut command = tokio::process::Command::new(PLIMSOLL);
    let done = command
        .args(["doctor", "--json", "--config"])
        .arg(operator::config(play, "pg1-agent"))
        .output()
        .await?;
    ensure!(!done.stdout.is_empty(), "{}", String::from_utf8_lossy(&done.stderr));
    let report: Value = serde_json::from_slice(&done.stdout)?;
    let line = |one: &Value| {
        let [verdict, what, fix] = [&one["verdict"], &one["what"], &one["mend"]["by_hand"]]
            .map(|text| text.as_str().unwrap_or(""));
        format!("{verdict}: {what} | {fix}")
    };
    let findings = report["servers"][0]["findings"].as_array().into_iter().flatten();
    Ok((done.status.success(), findings.map(line).collect()))
}

async fn expect(play: &Playground, is_sound: bool, lines: &[&str]) -> Result<Vec<String>> {
    let (succeeded, findings) = doctor(play).await?;
    ensure!(succeeded == is_sound, "{findings:#?}");
    for line in lines {
        ensure!(findings.iter().any(|found| found.contains(line)), "no {line:?} in {findings:#?}");
    }
    Ok(findings)
}

async fn its_advice_lets_the_first_copy_succeed(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &["--witnesses", "1"]).await?;
    let (source, pg) = (play.source()?, play.pg1());
    // As before the agent's first start.
    operator::stop(&play, &["pg1-agent"], Signal::Kill).await?;
    let admin = pg.connect(Role::Superuser).await?;
    let obstacles = "DROP SCHEMA IF EXISTS plimsoll CASCADE; CREATE SCHEMA d; CREATE VIEW d.taken AS SELECT 1; \
                     REVOKE CREATE ON DATABASE app FROM plimsoll";
    rows(&admin, obstacles).await?;
    let file = operator::config(&play, "pg1-agent");
    let added = "exclude = ['d.Typo']\n[agent.postgres.types]\n'd.t.flag' = 'boolean'\n";
    std::fs::write(&file, std::fs::read_to_string(&file)? + added)?;
    sql::run(&source, DATA).await?;
    sql::run(&source, &["SET GLOBAL binlog_row_image=MINIMAL"]).await?;
    let lines = [
        "good: database app is in UTF8",
        "run `GRANT CREATE ON DATABASE app TO plimsoll`",
        "run `SET GLOBAL binlog_row_image=FULL` on s1",
        "wrong: these exist already, and the agent did not create them: d.taken",
        "run `GRANT USAGE, CREATE ON SCHEMA d TO plimsoll`",
        "warning: \"d.Typo\" in agent.postgres.exclude matches no table",
        "which have no key: d.keyless |",
        "d.keyless.xmin becomes xmin_",
        "column d.t.note: text cannot hold the value of 2 rows, such as text with a NUL character in row (id=2)",
        "column d.t.day: date cannot hold the value of 1 row, such as the date 2020-02-31 in row (id=3)",
        "the number 2 in row (id=3) | under [agent.postgres.types], add \"d.t.flag\" = \"smallint\"",
    ];
    let findings = expect(&play, false, &lines).await?;
    ensure!(
        pg.rows("SELECT to_regnamespace('plimsoll')").await? == ["NULL"],
        "doctor has changed the database"
    );

    let advice = findings.iter().filter_map(|line| Some(line.split_once("types], add ")?.1));
    let advice: Vec<&str> = advice.collect();
    // MariaDB's JSON is text, which holds \u0000.
    ensure!(advice.len() == 3 + usize::from(flavor == Flavor::Mysql), "{advice:?}");
    operator::edit(&play, "pg1-agent", "'d.t.flag' = 'boolean'", &advice.join("\n"))?;
    rows(&admin, "DROP SCHEMA d CASCADE; GRANT CREATE ON DATABASE app TO plimsoll").await?;
    let settings = ["SET GLOBAL binlog_row_image=FULL", "SET GLOBAL binlog_row_metadata=MINIMAL"];
    sql::run(&source, &settings).await?;
    expect(&play, true, &["good: all values fit"]).await?;
    operator::start(&play, &["pg1-agent"]).await?;
    pg.caught_up().await?;
    verify::equal(&play).await?;
    expect(&play, true, &["good: no other object has the name"]).await?;

    operator::edit(&play, "pg1-agent", "database = \"app\"", "database = \"absent\"")?;
    expect(&play, false, &["database \"absent\" does not exist", "good: all values fit"]).await?;
    operator::stop(&play, &["coordinator-1"], Signal::Kill).await?;
    expect(&play, false, &["warning: the source's tables and values were not all checked"]).await?;
    play.end().await
}
