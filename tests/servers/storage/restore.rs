//! `plimsoll restore`: point-in-time recovery onto a restored dump, from a log directory and from the archive.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use plimsoll::explain::Code;
use serde_json::Value;
use tokio::process::Command;

use crate::support::operator::{SOON, plimsoll, stop};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::storage::{Kind, Storage};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, programs,
    sql, wait,
};

on_both_flavors! { #[long_on_mysql] a_dropped_table_is_recovered }

const SCHEMA: &[&str] = &[
    "CREATE DATABASE shop",
    "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, n INT, v LONGBLOB)",
    "CREATE TABLE shop.gate (n INT)",
    "CREATE TABLE shop.filler (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)",
    "CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
];

/// What happened in the cluster, and what `shop.orders` held then.
struct Past {
    dump: String,
    /// Of a transaction that the dump contains.
    early_token: String,
    middle: (String, String),
    before_drop: String,
    /// As `plimsoll log find --json` prints it.
    drop: Value,
}

impl Past {
    fn dropped(&self, field: &str) -> &str {
        self.drop["transaction"][field].as_str().unwrap_or_default()
    }
}

async fn orders(server: &Server) -> Result<String> {
    let query = "SELECT CONCAT(COUNT(*), ' ', SUM(id * n), ' ', SUM(CRC32(v))) FROM shop.orders";
    sql::rows(server, query).await?.pop().context("no row")
}

/// Fills more than one segment.
async fn write(source: &Server, table: &str) -> Result<()> {
    let mut conn = sql::connect(source).await?;
    for _ in 0..6 {
        let noise: Vec<u8> = (0..30_000).map(|_| rand::random()).collect();
        conn.exec_drop(format!("INSERT INTO shop.{table} (v) VALUES (?)"), (noise,)).await?;
    }
    if table == "orders" {
        conn.query_drop("UPDATE shop.orders SET n = COALESCE(n, 0) + 1 ORDER BY id DESC LIMIT 7")
            .await?;
    }
    Ok(conn.disconnect().await?)
}

async fn live(play: &Playground, flavor: Flavor) -> Result<Past> {
    let source = play.source()?;
    sql::run(&source, SCHEMA).await?;
    let early_token = http::token(&source.agent.http).await?;
    for _ in 0..3 {
        write(&source, "orders").await?;
    }
    let dump = programs::dump(play, flavor, &source, &["shop"]).await?;
    write(&source, "orders").await?;
    let middle = (http::token(&source.agent.http).await?, orders(&source).await?);
    let statements = [
        "ALTER TABLE shop.orders ADD note TEXT",
        "INSERT INTO shop.gate VALUES (1)",
        "XA START 'x'",
        "UPDATE shop.orders SET n = n + 5 WHERE id = 1",
        "XA END 'x'",
        "XA PREPARE 'x'",
        "XA COMMIT 'x'",
        // In several chunks.
        "INSERT INTO shop.orders (n, v) SELECT 1, REPEAT('x', 700000) FROM shop.orders LIMIT 4",
    ];
    sql::run(&source, &statements).await?;
    let before_drop = orders(&source).await?;
    // MariaDB's commit times are whole seconds.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    sql::run(&source, &["DROP TABLE shop.orders"]).await?;
    write(&source, "filler").await?;
    compare::caught_up(play).await?;
    let log = play.server("s2")?.agent.log;
    let find =
        ["log", "find", &log.to_string_lossy(), "--statement", "drop table shop.orders", "--json"];
    // On MySQL, it also warns of the row changes that have no text.
    let found = Command::new(PLIMSOLL).args(find).output().await?;
    ensure!(found.status.success(), "{found:?}");
    let drop: Value = serde_json::from_slice(&found.stdout)?;
    wait::until("the DROP is archived", SOON, async || {
        let status = http::json(&source.agent.http, "/v1/status").await?;
        ensure!(status["log"]["archived"].as_u64() > drop["lsn"].as_u64(), "{status}");
        Ok(())
    })
    .await?;
    sql::run(&source, &["INSERT INTO shop.gate VALUES (2)"]).await?;
    compare::caught_up(play).await?;
    Ok(Past { dump: dump.display().to_string(), early_token, middle, before_drop, drop })
}

/// The server to restore onto, and the arguments that say from where.
#[derive(Clone)]
struct Restore {
    server: Server,
    from: Vec<String>,
    temporary: PathBuf,
}

impl Restore {
    fn with(&self, more: &[&str]) -> Restore {
        let more = more.iter().map(|word| (*word).to_owned());
        Restore { from: self.from.iter().cloned().chain(more).collect(), ..self.clone() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let Server { user, host, port, password, .. } = &self.server;
        let mut command = Command::new(PLIMSOLL);
        command.args(["restore", "--server", &format!("mysql://{user}@{host}:{port}")]);
        command.env("PLIMSOLL_PASSWORD", password).env("TMPDIR", &self.temporary);
        command.args(&self.from).args(arguments).kill_on_drop(true);
        command
    }

    async fn says(&self, arguments: &[&str], words: &str) -> Result<()> {
        let said =
            programs::run(&mut self.command(arguments)).await.context(arguments.join(" "))?;
        ensure!(said.contains(words), "{arguments:?}: {words:?} is not in: {said}");
        Ok(())
    }

    async fn refuses(&self, arguments: &[&str], words: &str) -> Result<()> {
        let said = format!("{:?}", programs::run(&mut self.command(arguments)).await);
        let refused = said.starts_with("Err(exit status: 1") && said.contains(words);
        ensure!(refused, "{arguments:?} is not refused with {words:?}: {said}");
        Ok(())
    }

    /// Loads the dump again, which the earlier checkpoint must not outlive unnoticed.
    async fn reload(&self, past: &Past, words: &str) -> Result<()> {
        programs::load(&self.server, Path::new(&past.dump)).await?;
        self.refuses(&["--until", "end"], words).await?;
        sql::run(&self.server, &["SET sql_log_bin=0", "DELETE FROM plimsoll.checkpoint"]).await
    }
}

async fn a_dropped_table_is_recovered(flavor: Flavor) -> Result<()> {
    let storage = Storage::start(Kind::Folder).await?;
    let option = format!("archive = \"{}\"", storage.url());
    let options = ["--agent-option", "segment = \"64KiB\"", "--agent-option", &option];
    let play = Playground::start_pair(flavor, &options).await?;
    let past = live(&play, flavor).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    let (dir, temporary) = (s2.agent.log.display().to_string(), play.dir().join("restore"));
    fs::create_dir(&temporary)?;
    let onto = Restore { server: s2.clone(), from: Vec::new(), temporary };
    let (log, archive) = (
        onto.with(&["--backup", &past.dump, "--log", &dir]),
        onto.with(&["--backup", &past.dump, "--archive", &storage.url()]),
    );
    let (whole, cut) = (fs::read(&past.dump)?, play.dir().join("cut.sql"));
    fs::write(&cut, &whole[..whole.len() - 200])?;
    let from_cut = onto.with(&["--backup", &cut.display().to_string(), "--log", &dir]);
    from_cut.refuses(&["--until", "end"], "closing mark").await?;
    let onto_source = Restore { server: source.clone(), ..log.clone() };
    log.refuses(&["--until", "end"], "its agent is running").await?;
    onto_source.refuses(&["--until", "end"], "live source").await?;
    stop(&play, &["s2-agent"], Signal::Terminate).await?;
    stop(&play, &["s1-agent", "coordinator-1"], Signal::Kill).await?;
    wait::until("the source is known without its agent", SOON, async || {
        onto_source.refuses(&["--until", "end"], "is or was the cluster's source").await
    })
    .await?;

    log.reload(&past, "does not come from this backup").await?;
    sql::run(&s2, &["SET GLOBAL read_only=0"]).await?;
    log.refuses(&["--until", &past.early_token], "before the server's position").await?;
    let list = format!("c.{}", past.early_token);
    log.refuses(&["--until", &list], "before the server's position").await?;
    log.refuses(&["--until", crate::servers::commits::placeholder::HEADER], "names no position")
        .await?;
    log.refuses(&["--until", "2100-01-01T00:00:00Z"], "beyond the end of the log").await?;
    log.says(&["--dry-run", "--before", past.dropped("committed")], "DROP TABLE").await?;
    let last = format!("the last at LSN {}", past.drop["lsn"]);
    log.says(&["--dry-run", "--until", past.dropped("gtid")], &last).await?;
    a_killed_restore_continues(&log, &past).await?;

    archive.reload(&past, "tables have been replaced").await?;
    gaps_and_uncommitted_records_are_refused(&onto, &past, &storage).await?;
    archive.says(&["--until", &past.middle.0], "restored").await?;
    ensure!(orders(&s2).await? == past.middle.1, "restored up to a token");
    archive.says(&["--before", past.dropped("gtid")], "DROP TABLE").await?;
    ensure!(orders(&s2).await? == past.before_drop, "restored from the archive");

    // The directory no longer reaches back to the server's position, and the archive lacks the end.
    let both = onto.with(&["--archive", &storage.url(), "--log", &dir]);
    let reader = wal::Log::open(&s2.agent.log, wal::LogOptions::default())?;
    reader.remover().remove_before(reader.tail().context("an empty log")?.lsn)?.finish()?;
    drop(reader);
    onto.refuses(&["--log", &dir, "--until", "end"], "but the log starts at LSN").await?;
    both.says(&["--until", "end"], "the server is writable").await?;
    compare::equal(&source, &s2).await?;
    ensure!(fs::read_dir(&onto.temporary)?.count() == 0, "the fetched records are left behind");
    play.end().await
}

async fn a_killed_restore_continues(restore: &Restore, past: &Past) -> Result<()> {
    let (server, before) = (&restore.server, ["--before", past.dropped("gtid")]);
    let mut gate = sql::connect(server).await?;
    gate.query_drop("LOCK TABLES shop.gate READ").await?;
    let mut first = restore.command(&before).stdout(Stdio::null()).spawn()?;
    wait::until("the replay is halfway", SOON, async || {
        sql::run(server, &["SELECT note FROM shop.orders LIMIT 1"]).await
    })
    .await?;
    restore.refuses(&before, "another `plimsoll restore`").await?;
    first.kill().await?;
    gate.disconnect().await?;
    restore.says(&before, "where an earlier restore ended").await?;
    restore.says(&before, "already at the target").await?;
    ensure!(orders(server).await? == past.before_drop, "restored from the log");
    let usable = "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' AND NOT @@read_only";
    ensure!(sql::number(server, usable).await? == 1, "read-only, or its event is disabled");
    sql::run(server, &["INSERT INTO shop.orders (n) VALUES (1)"]).await
}

async fn gaps_and_uncommitted_records_are_refused(
    onto: &Restore,
    past: &Past,
    storage: &Storage,
) -> Result<()> {
    let (restore, url) = (onto.with(&["--backup", &past.dump]), storage.url());
    let (late, lsn) = (onto.temporary.with_file_name("late"), past.drop["lsn"].to_string());
    let late = late.to_string_lossy();
    plimsoll(&["log", "fetch", &late, "--archive", &url, "--from", &lsn]).await?;
    restore
        .refuses(&["--log", &late, "--until", "end"], "older than the log, which starts at")
        .await?;

    // Two members may have uploaded the same records.
    let holds = |object: &PathBuf| {
        let name = object.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut numbers = name.split('-').map(|number| number.parse::<u64>().ok());
        let lost = past.drop["lsn"].as_u64().map(|lsn| lsn - 1);
        numbers.next().flatten() <= lost && lost <= numbers.next().flatten()
    };
    let lost: Vec<PathBuf> = storage.objects(".parcel")?.into_iter().filter(holds).collect();
    lost.iter().try_for_each(|object| fs::rename(object, object.with_extension("lost")))?;
    restore.refuses(&["--archive", &url, "--until", "end"], &Code::ARCHIVE_GAP.to_string()).await?;
    lost.iter().try_for_each(|object| fs::rename(object.with_extension("lost"), object))?;

    let (dir, note) = (&onto.server.agent.log, onto.server.agent.log.join("commit_point"));
    let from_log =
        restore.with(&["--log", &dir.to_string_lossy(), "--before", past.dropped("gtid")]);
    let kept = fs::read(&note)?;
    let middle = wal::Lsn::new(past.drop["lsn"].as_u64().unwrap_or(0) - 3).context("an LSN")?;
    plimsoll::log::commit_point::store(&wal::LogReader::open(dir)?, middle)?;
    from_log.refuses(&[], "only known to be committed up to").await?;
    from_log.says(&["--assume-committed", "--dry-run"], "DROP TABLE").await?;
    fs::write(note, kept)?;
    a_copy_of_a_growing_log_is_enough(onto, past).await
}

/// Such a copy has the flush mark of a later moment than its segments.
async fn a_copy_of_a_growing_log_is_enough(onto: &Restore, past: &Past) -> Result<()> {
    let copy = onto.temporary.with_file_name("copy");
    ensure!(
        Command::new("cp")
            .arg("-a")
            .arg(&onto.server.agent.log)
            .arg(&copy)
            .status()
            .await?
            .success()
    );
    let segments = wal::LogReader::open(&copy)?.segments();
    let newest = segments.iter().rfind(|one| one.last_lsn.is_some()).context("no segment")?;
    ensure!(!newest.sealed && newest.last_lsn.map(wal::Lsn::get) > past.drop["lsn"].as_u64());
    fs::OpenOptions::new().write(true).open(&newest.path)?.set_len(newest.bytes - 1)?;
    let copy = copy.to_string_lossy();
    let found = plimsoll(&["log", "find", &copy, "--gtid", past.dropped("gtid")]).await?;
    ensure!(found.contains("a copy taken during writes"), "{found}");
    let restore = onto.with(&["--backup", &past.dump, "--log", &copy]);
    restore.refuses(&["--until", "end"], "a target other than `end`").await?;
    restore.says(&["--before", past.dropped("gtid"), "--dry-run"], "DROP TABLE").await
}
