//! `tail` and `mirror` under the same filters. The source computes each HMAC itself, from SHA2().

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::{SOON, plimsoll};
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, masked_values_reach_neither_reader);
on_one_flavor!(
    mysql,
    Mysql,
    #[long]
    masked_values_reach_neither_reader
);

pub const KEY: &str = "0123456789abcdef-one";
/// It is in every masked text, and nowhere else.
const SECRET: &str = "s3cret";
const FILTERS: &str =
    "--exclude-tables shop.private --exclude-columns shop.*.x_* --hash-columns shop.*.h_*";
/// A type, its value for the number `#`, and the bytes of its column `?` that are hashed.
const TYPES: [(&str, &str, &str); 19] = [
    ("INT", "(# * 7919) % 999 - 50", "?"),
    ("BIGINT UNSIGNED", "18446744073709551615 - #", "?"),
    ("DECIMAL(9,3)", "# / 8 - 2", "?"),
    ("DOUBLE", "# / 4 - 3", "?"),
    ("VARCHAR(60) CHARSET utf8mb4", "CONCAT('s3cret', _utf8mb4 X'F09F9982005C', #)", "?"),
    ("CHAR(20) CHARSET latin1", "CONCAT('s3cret', _latin1 X'E980', #)", "CONVERT(? USING utf8mb4)"),
    ("TEXT CHARSET gbk", "CONCAT('s3cret', _gbk X'D6D0', #)", "CONVERT(? USING utf8mb4)"),
    ("BINARY(24)", "UNHEX(LEFT(SHA2(# % 5, 256), 30))", "?"),
    ("BLOB", "REPEAT(UNHEX(SHA2(#, 256)), # % 3)", "?"),
    ("ENUM('a','s3cret','c')", "1 + # % 3", "?"),
    ("DATE", "'2020-02-27' + INTERVAL # DAY", "?"),
    ("DATETIME(3)", "'2020-02-27' + INTERVAL # * 1001000 MICROSECOND", "REPLACE(?, ' ', 'T')"),
    ("FLOAT", "# / 4 - 3", "?"),
    ("TIME(2)", "SEC_TO_TIME(# * 100.25 - 900)", "?"),
    (
        "TIMESTAMP NULL",
        "FROM_UNIXTIME(1e9 + #)",
        "DATE_FORMAT(CONVERT_TZ(?, @@time_zone, '+00:00'), '%Y-%m-%dT%TZ')",
    ),
    ("BIT(9)", "# * 7 % 512", "LPAD(BIN(?), 9, '0')"),
    ("SET('a','s3cret','c')", "# % 8", "?"),
    ("JSON", "JSON_OBJECT('s3cret', #)", "?"),
    ("POINT", "POINT(#, 0.5)", "?"),
];
/// Each table, and the type of `h_id`.
const TABLES: [(&str, &str); 3] =
    [("numbered", "INT PRIMARY KEY"), ("named", "VARCHAR(9) PRIMARY KEY"), ("keyless", "INT")];

/// RFC 2104.
pub fn hmac(key: &str, bytes: &str) -> String {
    let padded = |pad: u8| {
        let key = key.bytes().chain(std::iter::repeat(0)).take(64);
        hex::encode(Vec::from_iter(key.map(|byte| byte ^ pad)))
    };
    let inner = format!("UNHEX(SHA2(CONCAT(X'{}', CAST({bytes} AS BINARY)), 256))", padded(0x36));
    format!("SHA2(CONCAT(X'{}', {inner}), 256)", padded(0x5c))
}

fn columns() -> impl Iterator<Item = String> {
    ["n", "h_id"].map(str::to_owned).into_iter().chain((0..TYPES.len()).map(|at| format!("h_{at}")))
}

/// Every type has a hashed and an excluded column, which are NULL in some rows.
fn assignments(number: usize) -> String {
    let pair = |(at, (_, value, _)): (usize, &(&str, &str, &str))| {
        let value = if (number + at).is_multiple_of(5) { "NULL" } else { value };
        let value = value.replace('#', &number.to_string());
        format!("x_{at} = {value}, h_{at} = {value}")
    };
    Vec::from_iter(TYPES.iter().enumerate().map(pair)).join(", ")
}

async fn write(server: &Server, numbers: std::ops::Range<usize>) -> Result<()> {
    let mut all = vec!["USE shop".to_owned()];
    for ((table, _), n) in TABLES.iter().flat_map(|it| numbers.clone().map(move |n| (it, n))) {
        all.push(format!("INSERT INTO {table} SET n = {n}, h_id = {n}, {}", assignments(n)));
        all.push(match n % 4 {
            0 => format!("DELETE FROM {table} WHERE n = {}", n / 2),
            1 => format!("UPDATE {table} SET h_id = h_id + 1000 WHERE n = {}", n / 3),
            _ => format!("UPDATE {table} SET {} WHERE n = {}", assignments(n + 7), n / 2),
        });
    }
    server.run(&all.join(";")).await
}

async fn selected(server: &Server, table: &str, key: &str) -> Result<Vec<String>> {
    let forms = ["?"].into_iter().chain(TYPES.iter().map(|(.., form)| *form));
    let hashes =
        columns().skip(1).zip(forms).map(|(name, form)| hmac(key, &form.replace('?', &name)));
    let list = Vec::from_iter(hashes).join(",");
    server.rows(&format!("SELECT CAST(n AS CHAR), {list} FROM shop.{table} ORDER BY n + 0")).await
}

async fn mirror_equals(server: &Server, postgres: &Standalone, key: &str) -> Result<()> {
    let list = Vec::from_iter(columns().map(|name| format!("coalesce({name}::text, 'NULL')")));
    for (table, _) in TABLES {
        let query =
            format!("SELECT concat_ws('|', {}) FROM shop.{table} ORDER BY n", list.join(","));
        let expected = selected(server, table, key).await?;
        has(postgres, &query, &Vec::from_iter(expected.iter().map(String::as_str))).await?;
    }
    Ok(())
}

async fn feed_equals(server: &Server, tail: &Job) -> Result<()> {
    let text = |row: &Value| {
        let plain = |name: String| match &row[name] {
            Value::Null => "NULL".to_owned(),
            value => value.to_string().replace('"', ""),
        };
        Vec::from_iter(columns().map(plain)).join("|")
    };
    for (table, _) in TABLES {
        let expected = selected(server, table, KEY).await?;
        wait::until("the feed's rows equal SELECT", SOON, async || {
            let mut copy = BTreeMap::new();
            for line in tail.changes()?.iter().filter(|line| line["table"]["name"] == table) {
                let old = line["before"]["n"].as_u64().and_then(|n| copy.remove(&n));
                ensure!(old.is_none_or(|old| old == text(&line["before"])), "{line}");
                copy.extend(line["after"]["n"].as_u64().map(|n| (n, text(&line["after"]))));
            }
            ensure!(copy.values().eq(&expected), "{copy:#?} {expected:#?} {}", tail.said());
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// With [`KEY`] as its hash key.
pub fn start(line: &str) -> Result<Job> {
    // Only a later run can have more variables. This one ends at once.
    let mut job = Job::new("tail")?;
    job.environment.push(("PLIMSOLL_HASH_KEY", KEY.to_owned()));
    job.restart_with(&[], line).map(|()| job)
}

async fn create(server: &Server) -> Result<()> {
    let pairs =
        TYPES.iter().enumerate().map(|(at, (kind, ..))| format!("x_{at} {kind}, h_{at} {kind}"));
    let pairs = Vec::from_iter(pairs).join(", ");
    server
        .run("CREATE DATABASE shop; CREATE TABLE shop.private (v TEXT) SELECT 's3cret' AS v")
        .await?;
    let parts = "PARTITION BY LIST COLUMNS (h_region) (PARTITION p VALUES IN ('s3cret'))";
    server.run(&format!("CREATE TABLE shop.parted (n INT, h_region CHAR(9)) {parts}")).await?;
    for (table, id) in TABLES {
        let keys = "KEY (x_0), KEY (x_1, h_0), UNIQUE (h_4, n)";
        server
            .run(&format!("CREATE TABLE shop.{table} (n INT, h_id {id}, {pairs}, {keys})"))
            .await?;
    }
    write(server, 1..20).await
}

async fn masked_values_reach_neither_reader(flavor: Flavor) -> Result<()> {
    let kind = if flavor == Flavor::Mariadb { Kind::Mariadb } else { Kind::Mysql };
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    create(&server).await?;
    let source = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let commands = [
        format!("tail --source {source} --snapshot --resumable --column-types"),
        format!("mirror {source} postgres://plimsoll@{}/app", postgres.address),
    ];
    let mut jobs = [
        start(&format!("{} {FILTERS}", commands[0]))?,
        start(&format!("{} {FILTERS}", commands[1]))?,
    ];
    feed_equals(&server, &jobs[0]).await?;
    mirror_equals(&server, &postgres, KEY).await.with_context(|| jobs[1].said())?;
    server.run(
        "USE shop; INSERT INTO private VALUES ('s3cret'); CREATE TABLE _private_new SELECT * FROM private; \
         ALTER TABLE named ADD h_new CHAR(9) DEFAULT 's3cret', ADD x_new CHAR(9) DEFAULT 's3cret', ADD plain INT DEFAULT 7; \
         ALTER TABLE named MODIFY h_0 BIGINT, CHANGE x_new x_newer CHAR(9) DEFAULT 's3cret', DROP KEY x_0",
    ).await?;
    write(&server, 20..30).await?;
    mirror_equals(&server, &postgres, KEY).await.with_context(|| jobs[1].said())?;
    ensure!(!jobs[1].said().contains("copied again"), "{}", jobs[1].said());
    // It needs the labels that it has stored.
    jobs[1].stop(Signal::Kill).await?;
    jobs[1].start()?;
    write(&server, 30..40).await?;
    feed_equals(&server, &jobs[0]).await?;
    mirror_equals(&server, &postgres, KEY).await.with_context(|| jobs[1].said())?;
    ensure!(!jobs[1].said().contains("copied again"), "{}", jobs[1].said());
    let owner = postgres.connect(Role::Superuser).await?;
    let config = jobs[1].state()?.join("plimsoll.toml").display().to_string();
    // The second reversal restores the hash.
    for is_equal in [false, true] {
        rows(&owner, "UPDATE shop.named SET h_new = reverse(h_new) WHERE n = 39").await?;
        let verified = plimsoll(&["verify", "--config", &config]).await;
        ensure!(verified.is_ok() == is_equal, "{verified:?}");
    }

    Box::pin(a_new_name_stops_both(&server, &mut jobs)).await?;
    let names = "SELECT string_agg(table_name || '.' || column_name, ' ') FROM information_schema.columns WHERE table_schema = 'shop'";
    let mut shown = rows(&owner, names).await?;
    ensure!(!shown[0].contains(".x_") && !shown[0].contains("private"), "{shown:?}");
    for table in ["shop.named", "shop.numbered", "plimsoll.tables", "plimsoll.source"] {
        shown.extend(rows(&owner, &format!("SELECT t::text FROM {table} t")).await?);
    }
    shown.extend(jobs[0].lines()?.into_iter().chain(jobs.iter().map(Job::said)));
    let leak = shown.iter().find(|text| text.contains(SECRET) || text.contains(KEY));
    ensure!(
        leak.is_none() && shown.iter().any(|it| it.contains("plain INT DEFAULT 7")),
        "{leak:?}"
    );
    Box::pin(other_filters_are_refused(&server, &postgres, &mut jobs, &commands)).await
}

async fn a_new_name_stops_both(server: &Server, jobs: &mut [Job; 2]) -> Result<()> {
    server
        .run("USE shop; ALTER TABLE named CHANGE h_new renamed CHAR(9); UPDATE named SET plain = 8")
        .await?;
    jobs[0].fails_with("as shop.named.renamed.").await?;
    jobs[1].says("as shop.named.renamed.").await?;
    jobs[1].stop(Signal::Kill).await?;
    for job in jobs.iter_mut() {
        let remedy =
            "--hash-columns shop.named.renamed --change-filters --allow-missing --until now";
        job.restart_with(&job.arguments.clone(), remedy)?;
        job.succeeds().await?;
    }
    Ok(())
}

async fn other_filters_are_refused(
    server: &Server,
    postgres: &Standalone,
    jobs: &mut [Job; 2],
    commands: &[String; 2],
) -> Result<()> {
    const OTHER: &str = "0123456789abcdef-two";
    let filters = format!("{FILTERS} --hash-columns shop.named.renamed");
    for (job, command) in jobs.iter_mut().zip(commands) {
        fs::write(job.path("key"), format!("{OTHER}\n"))?;
        fs::write(job.path("short"), "short")?;
        for (options, words) in [
            ("--exclude-tables shop.private".to_owned(), "PLM725"),
            (format!("{filters} --hash-key-file key"), "PLM725"),
            (format!("{filters} --hash-key-file short"), "fewer than 16 bytes"),
            (
                format!("{filters} --hash-columns shop.named.typo --change-filters"),
                "shop.named.typo matches no column",
            ),
        ] {
            job.restart_with(&[], &format!("{command} {options}"))?;
            job.fails_with(words).await.context(options)?;
        }
    }
    let [_, mirror] = jobs;
    mirror.restart_with(&[], &format!("{} {filters} --finish", commands[1]))?;
    mirror.fails_with("lacks the values").await?;
    server.run(
        "USE shop; CREATE TABLE made (id INT PRIMARY KEY, h_a INT, twice INT AS (2 * h_a)); CREATE TABLE lost (x_id INT PRIMARY KEY, a INT); \
         CREATE TABLE child (id INT, FOREIGN KEY (id) REFERENCES numbered (h_id) ON DELETE CASCADE)",
    ).await?;
    let cases = [
        ("made", "as shop.made.twice."),
        ("child", "cascades by the values of shop.numbered.h_id"),
    ];
    for (table, words) in cases {
        let options = format!("--tables shop.{table} --hash-columns shop.*.h_* --until now");
        start(&format!("{} {options}", commands[0]))?.fails_with(words).await?;
    }
    for (number, (table, words)) in
        cases.into_iter().chain([("lost", "found by their column x_id")]).enumerate()
    {
        let options = format!("--tables shop.{table} --schema-prefix p{number}_ {FILTERS}");
        start(&format!("{} {options}", commands[1]))?.says(words).await?;
    }
    server.run("DROP TABLE shop.made, shop.lost, shop.child").await?;
    mirror.restart_with(
        &[],
        &format!("{} {filters} --hash-key-file key --change-filters", commands[1]),
    )?;
    mirror_equals(server, postgres, OTHER).await.with_context(|| mirror.said())
}
