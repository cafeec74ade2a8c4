//! `plimsoll tail --format sql` into a client: a second server, which knows nothing of the cluster,
//! becomes the same.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::process::{Child, Command};

use super::PARTIAL_JSON;
use super::feed::Feed;
use crate::coverage::{Case, changes, switches, tables, types, xa};
use crate::servers::coverage::run;
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::programs::{client, tool};
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_second_server_becomes_the_same,
    #[same_on_both] a_killed_client_is_gone_on_behind,
    what_has_no_words_ends_the_feed,
}

const SOON: Duration = Duration::from_secs(120);
const PLACE: &str = "plimsoll.feed";
/// A client that never gets on is a defect.
const RUNS_MAX: usize = 60;

/// Beside all column types.
const FORMS: &[&str] = &[
    "log_bin_compress",
    "binlog_transaction_compression",
    "Tables without a primary key",
    "SAVEPOINT and ROLLBACK TO",
    "TRUNCATE, RENAME, DROP",
    "CREATE … SELECT",
    "ALTER of all kinds",
    "binlog_row_image=MINIMAL",
    "binlog_row_image=NOBLOB",
    "sql_mode, time zone, names, counters of a DDL",
    "Views and routines",
    "Sequences",
    "XA in two phases, from another session",
];

/// `plimsoll tail --format sql | mariadb`, or `mysql`.
struct Pipe {
    tail: Child,
    client: Child,
    said: PathBuf,
}

impl Pipe {
    fn start(play: &Playground, target: &Server, arguments: &[&str]) -> Result<Pipe> {
        let said = play.dir().join("client.said");
        let words = || File::options().append(true).create(true).open(&said);
        let agents: Vec<String> =
            play.ready()?.servers.iter().map(|server| server.agent.http.clone()).collect();
        let mut tail = Command::new(PLIMSOLL);
        tail.args(["tail", "--format", "sql", "--agent", &agents.join(",")]).args(arguments);
        tail.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(words()?).kill_on_drop(true);
        let mut tail = tail.spawn()?;
        let script: Stdio = tail.stdout.take().context("a pipe")?.try_into()?;
        let mut client = client(target)?;
        client.stdin(script).stdout(words()?).stderr(words()?).kill_on_drop(true);
        Ok(Pipe { tail, client: client.spawn()?, said })
    }

    fn said(&self) -> String {
        std::fs::read_to_string(&self.said).unwrap_or_default()
    }

    /// SIGKILL, the client first.
    async fn kill(mut self) -> Result<()> {
        self.client.kill().await?;
        self.tail.kill().await.context("end the tail")
    }
}

/// What the target has noted; nothing before the first run.
async fn noted(target: &Server) -> Result<Option<(u64, String)>> {
    let there = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'plimsoll' \
        AND table_name = 'feed'";
    if sql::number(target, there).await? == 0 {
        return Ok(None);
    }
    let query = format!("SELECT lsn, token FROM {PLACE} WHERE consumer = 'copy' AND lsn > 0");
    Ok(sql::rows(target, &query).await?.pop())
}

/// Waits until the target has what the source has now.
async fn there(pipe: &Pipe, source: &Server, target: &Server) -> Result<()> {
    sql::run(source, &["CREATE DATABASE IF NOT EXISTS seen", "DROP DATABASE seen"]).await?;
    sql::run(source, &["CREATE DATABASE last_of_all"]).await?;
    let query =
        "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = 'last_of_all'";
    wait::until("the target has everything", SOON, async || {
        ensure!(sql::number(target, query).await? == 1, "{}", pipe.said());
        Ok(())
    })
    .await
}

async fn a_second_server_becomes_the_same(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let other = Playground::start_with(flavor, &["--bare"]).await?;
    let (source, target) = (play.source()?, other.source()?);
    let forms = [switches::CASES, changes::CASES, tables::CASES, xa::CASES].concat();
    let forms: Vec<Case> = forms.into_iter().filter(|case| FORMS.contains(&case.name)).collect();
    ensure!(forms.len() == FORMS.len(), "{} cases", forms.len());
    // The target would create that table in the current format. `declared` tests its values.
    let types = types::CASES.iter().filter(|case| !case.name.ends_with("of MariaDB 5.3"));
    for case in types.chain(&forms).chain([&PARTIAL_JSON]).filter(|case| case.runs_on(flavor)) {
        run::written(&play, flavor, case).await.with_context(|| case.name.to_owned())?;
    }
    let pipe = Pipe::start(&play, &target, &["--from", "earliest"])?;
    there(&pipe, &source, &target).await?;
    compare::equal(&source, &target).await.with_context(|| pipe.said())?;
    pipe.kill().await?;
    other.end().await?;
    play.end().await
}

/// One run may apply all that there is, so the writes go on until enough runs were fed.
async fn write_until(source: Server, is_enough: tokio::sync::watch::Receiver<bool>) -> Result<()> {
    for id in (0..).step_by(2).take_while(|id| *id < 300 || !*is_enough.borrow()) {
        tokio::time::sleep(Duration::from_millis(if id < 300 { 0 } else { 50 })).await;
        let insert = format!("INSERT INTO k.t VALUES ({id}, 0), ({}, 0)", id + 1);
        let update = format!("UPDATE k.t SET v = v + 1 WHERE id = {id}");
        sql::run(&source, &[&insert, &update]).await?;
    }
    Ok(())
}

/// Each run begins behind the token that the target has: every transaction once, whatever was killed.
async fn a_killed_client_is_gone_on_behind(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let other = Playground::start_with(flavor, &["--bare"]).await?;
    let (source, target) = (play.source()?, other.source()?);
    sql::run(&source, &["CREATE DATABASE k", "CREATE TABLE k.t (id INT, v INT)"]).await?;
    // A client killed in the middle of a DDL leaves a question for a person: that has its own part below.
    let copy = ["--consumer", "copy", "--place", PLACE, "--from", "earliest"];
    let pipe = Pipe::start(&play, &target, &copy)?;
    wait::until("the target has the table and has noted it", SOON, async || {
        let tables = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'k'";
        ensure!(sql::number(&target, tables).await? == 1, "{}", pipe.said());
        ensure!(in_a_statement(&target).await? == 0, "{}", pipe.said());
        Ok(())
    })
    .await?;
    pipe.kill().await?;
    let (enough, is_enough) = tokio::sync::watch::channel(false);
    let writing = tokio::spawn(write_until(source.clone(), is_enough));
    let mut choices = Choices::new("killed clients");
    let (mut runs, mut fed) = (0, 0);
    loop {
        let (lsn, from) = noted(&target).await?.unwrap_or((0, "earliest".to_owned()));
        let arguments = ["--consumer", "copy", "--place", PLACE, "--from", &from];
        let pipe = Pipe::start(&play, &target, &arguments)?;
        if runs >= 5 && writing.is_finished() {
            there(&pipe, &source, &target).await?;
            wait::until("the last of all is noted", SOON, async || {
                ensure!(in_a_statement(&target).await? == 0, "{}", pipe.said());
                Ok(())
            })
            .await?;
            pipe.kill().await?;
            break;
        }
        tokio::time::sleep(Duration::from_millis(choices.pick(300..1200))).await;
        pipe.kill().await?;
        // What the server was given before the client died, it may still be doing.
        let sessions = "SELECT COUNT(*) FROM information_schema.processlist WHERE command <> 'Sleep' \
            AND info NOT LIKE '%processlist%'";
        wait::until("the client's session is over", SOON, async || {
            ensure!(sql::number(&target, sessions).await? == 0, "it still runs");
            Ok(())
        })
        .await?;
        fed += usize::from(noted(&target).await?.is_some_and(|(now, _)| now > lsn));
        enough.send_replace(fed >= 2);
        runs += 1;
        ensure!(runs < RUNS_MAX, "{runs} runs, {fed} of them were fed");
    }
    writing.await??;
    ensure!(fed >= 2, "{fed} of {runs} runs were fed");
    compare::equal(&source, &target).await?;
    // One that begins too early is stopped by the target.
    let ahead = format!("INSERT INTO {PLACE} VALUES ('other', '', 1000000, 0, 0)");
    sql::run(&target, &[&ahead]).await?;
    let arguments = ["--consumer", "other", "--place", PLACE, "--from", "earliest"];
    let mut again = Pipe::start(&play, &target, &arguments)?;
    let ended = tokio::time::timeout(SOON, again.client.wait()).await;
    ended.with_context(|| again.said())??;
    ensure!(again.said().contains("ERROR 1690"), "{}", again.said());
    again.kill().await?;
    a_broken_off_statement_is_asked_about(&play, &source, &target).await?;
    other.end().await?;
    play.end().await
}

/// The record of the DDL that the target has begun and not ended; 0 for none.
async fn in_a_statement(target: &Server) -> Result<u64> {
    let query = format!("SELECT statement_begun FROM {PLACE} WHERE consumer = 'copy'");
    sql::number(target, &query).await
}

/// As after a kill between the note that a DDL begins and the DDL itself: the next run ends by name, and goes on when
/// told that the target does not have it.
async fn a_broken_off_statement_is_asked_about(
    play: &Playground,
    source: &Server,
    target: &Server,
) -> Result<()> {
    let (lsn, from) = noted(target).await?.context("it was fed")?;
    let begun = format!("UPDATE {PLACE} SET statement_begun = {} WHERE consumer = 'copy'", lsn + 1);
    sql::run(target, &[&begun]).await?;
    sql::run(source, &["CREATE TABLE k.late (id INT PRIMARY KEY)"]).await?;
    let arguments = ["--consumer", "copy", "--place", PLACE, "--from", &from];
    let mut stopped = Pipe::start(play, target, &arguments)?;
    let ended = tokio::time::timeout(SOON, stopped.client.wait()).await;
    ended.with_context(|| stopped.said())??;
    ensure!(stopped.said().contains("statement_begun"), "{}", stopped.said());
    ensure!(in_a_statement(target).await? == lsn + 1, "the question was forgotten");
    stopped.kill().await?;

    sql::run(target, &[&format!("UPDATE {PLACE} SET statement_begun = 0")]).await?;
    let pipe = Pipe::start(play, target, &arguments)?;
    wait::until("the target has the late table", SOON, async || {
        let tables = "SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'late'";
        ensure!(sql::number(target, tables).await? == 1, "{}", pipe.said());
        ensure!(in_a_statement(target).await? == 0, "{}", pipe.said());
        Ok(())
    })
    .await?;
    pipe.kill().await
}

async fn what_has_no_words_ends_the_feed(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let other = Playground::start_with(flavor, &["--bare"]).await?;
    let (source, target) = (play.source()?, other.source()?);
    sql::run(
        &source,
        &[
            "CREATE DATABASE w",
            "CREATE TABLE w.t (id INT PRIMARY KEY)",
            "CREATE TABLE w.said (id INT)",
            "CREATE TRIGGER w.x AFTER INSERT ON w.t FOR EACH ROW INSERT INTO w.said VALUES (NEW.id)",
            "INSERT INTO w.t VALUES (1)",
        ],
    )
    .await?;
    let mut pipe = Pipe::start(&play, &target, &["--from", "earliest"])?;
    let ended = tokio::time::timeout(SOON, pipe.tail.wait()).await.context("it goes on")??;
    ensure!(!ended.success() && pipe.said().contains("PLM518"), "{ended}: {}", pipe.said());
    tokio::time::timeout(SOON, pipe.client.wait()).await.context("the client goes on")??;
    let tables = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'w'";
    ensure!(sql::number(&target, tables).await? == 2, "{}", pipe.said());
    sql::run(&target, &["DROP DATABASE w"]).await?;

    let pipe = Pipe::start(&play, &target, &["--from", "earliest", "--without-triggers"])?;
    there(&pipe, &source, &target).await?;
    ensure!(sql::number(&target, "SELECT COUNT(*) FROM w.said").await? == 1, "{}", pipe.said());
    pipe.kill().await?;
    statement_format_is_reported(&play, flavor, &source, &target).await?;
    a_restored_dump_stops_no_feed(&play, flavor, &target).await?;
    other.end().await?;
    play.end().await
}

/// `--from` for what is written from now on, after which [`there`] can be used again.
async fn from_now(source: &Server, target: &Server) -> Result<String> {
    for server in [source, target] {
        sql::run(server, &["DROP DATABASE last_of_all"]).await?;
    }
    Ok(format!("--from={}", http::token(&source.agent.http).await?))
}

async fn statement_format_is_reported(
    play: &Playground,
    flavor: Flavor,
    source: &Server,
    target: &Server,
) -> Result<()> {
    let from = from_now(source, target).await?;
    let dml = "DELETE FROM w.said\nWHERE id = 99";
    sql::run(source, &["SET binlog_format = STATEMENT", dml]).await?;
    std::fs::remove_file(play.dir().join("client.said"))?;
    let mut pipe = Pipe::start(play, target, &[&from])?;
    let ended = tokio::time::timeout(SOON, pipe.tail.wait()).await.context("it goes on")??;
    let named = format!("the statement-format change {dml:?} at source position");
    ensure!(!ended.success() && pipe.said().contains(&named), "{ended}: {}", pipe.said());
    ensure!(pipe.said().contains("PLM518"), "{}", pipe.said());

    // One connection's temporary table hides a table that another connection writes to.
    let mut conn = sql::connect(source).await?;
    conn.query_drop("SET binlog_format = STATEMENT; CREATE TEMPORARY TABLE w.said (id INT)")
        .await?;
    let long_key = "CREATE TABLE w.long_key (t TEXT /*M! UNIQUE */)";
    let rows = ["INSERT INTO w.said VALUES (2)", long_key, "INSERT INTO w.long_key VALUES ('a')"];
    sql::run(source, &rows).await?;
    let rename =
        if flavor == Flavor::Mariadb { "RENAME TABLE w.said" } else { "ALTER TABLE w.said RENAME" };
    conn.query_drop(format!("TRUNCATE w.said; {rename} TO w.other; DROP TABLE w.other")).await?;
    // So does one whose CREATE is only reported.
    conn.query_drop("CREATE TEMPORARY TABLE w.said SELECT 1 AS id; TRUNCATE w.said").await?;
    conn.query_drop("DROP TABLE w.said").await?;
    conn.disconnect().await?;
    let pipe = Pipe::start(play, target, &[&from, "--report-statements"])?;
    there(&pipe, source, target).await?;
    ensure!(pipe.said().contains(&format!("{dml:?} is not applied")), "{}", pipe.said());
    ensure!(sql::number(target, "SELECT COUNT(*) FROM w.said").await? == 2, "{}", pipe.said());
    pipe.kill().await
}

async fn a_restored_dump_stops_no_feed(
    play: &Playground,
    flavor: Flavor,
    target: &Server,
) -> Result<()> {
    let source = play.source()?;
    let from = from_now(&source, target).await?;
    let mut json = Feed::open(&source, &[]).await?;
    let mut dump = tool(&source, "usr/bin/mysqldump", "mariadb-dump")?;
    dump.args((flavor == Flavor::Mysql).then_some("--set-gtid-purged=OFF"));
    dump.args(["--single-transaction", "--skip-triggers", "--databases", "plimsoll", "w"]);
    let file = play.dir().join("dump.sql");
    ensure!(dump.stdout(File::create(&file)?).status().await?.success(), "the dump failed");
    let restored = client(&source)?.stdin(File::open(&file)?).status().await?;
    ensure!(restored.success(), "the restore failed");
    let lines = json.read().await?;
    ensure!(lines.iter().any(|line| line["table"]["name"] == "said"), "{lines:?}");
    let pipe = Pipe::start(play, target, &[&from])?;
    there(&pipe, &source, target).await?;
    compare::equal(&source, target).await?;
    pipe.kill().await
}
