//! The archive beside a real cluster: what the logs let go is there, for whoever needs it.

use std::fs::{self, File};
use std::process::{Output, Stdio};
use std::time::Duration;

use plimsoll::archive::{Archive, LEVEL};
use plimsoll::config::Config;
use plimsoll::explain::Code;
use serde_json::Value;
use tokio::process::Command;
use wal::{LogReader, Lsn};

use super::retention::{begins_behind, first, log, replaced, write};
use crate::support::ledger::Ledger;
use crate::support::operator::SOON;
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::storage::{Kind, Storage};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, run, sql, wait,
};

#[test]
fn a_cluster_lives_on_its_archive_in_a_folder() {
    run(Flavor::Mariadb, |flavor| archived(flavor, Kind::Folder, Code::ARCHIVE_CONFIG));
}

#[test]
fn a_cluster_lives_on_its_archive_in_s3_long() {
    run(Flavor::Mysql, |flavor| archived(flavor, Kind::Signed, Code::ARCHIVE_AWAY));
}

#[test]
fn a_server_that_lagged_takes_over_with_the_archive_long() {
    run(Flavor::Mysql, successor);
}

/// Logs as short as they may be beside an archive.
async fn started(
    flavor: Flavor,
    storage: &Storage,
    (segment, keep): (&str, &str),
    more: &[&str],
) -> Result<Playground> {
    let options = [
        format!("segment = \"{segment}\""),
        format!("keep_bytes = \"{keep}\""),
        format!("archive = \"{}\"", storage.url()),
        format!("archive_credentials_file = \"{}\"", storage.credentials().display()),
    ];
    let options = options.iter().flat_map(|one| ["--agent-option", one]);
    let arguments: Vec<&str> = options.chain(more.iter().copied()).collect();
    let play = Playground::start_with(flavor, &arguments).await?;
    let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v LONGBLOB)";
    sql::run(&play.source()?, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
    Ok(play)
}

async fn archived(flavor: Flavor, kind: Kind, away: Code) -> Result<()> {
    let mut storage = Storage::start(kind).await?;
    let play = started(flavor, &storage, ("64KiB", "256KiB"), &[]).await?;
    let (source, s2, s3) = (play.source()?, play.server("s2")?, play.server("s3")?);
    let ledger = Ledger::start(&source, 1).await?;
    let between = prepared_and_committed(&source).await?;
    write(&source).await?;
    write(&source).await?;
    for server in [&source, &s2, &s3] {
        begins_behind(server, 1).await?;
        ensure!(log(server).await?["archived"].as_u64() > Some(1), "{}", log(server).await?);
    }
    every_change_is_told(&play, &source, &s2).await?;
    let late = told(&play, &s2, "test.x", &between, 1).await?;
    ensure!(late[0]["after"]["id"] == 7, "{late:?}");
    a_member_that_lags_gets_on(&play, &source, &s3).await?;
    storage_goes_and_comes(&mut storage, &source, &s2, away).await?;
    a_new_member_begins_with_the_archive(&play, &source, &s3).await?;

    let book = ledger.stop().await?;
    compare::all_equal(&play).await?;
    for server in [&source, &s2, &s3] {
        book.check(server).await?;
    }
    by_hand(&play, &storage, &source).await?;
    play.end().await
}

/// An XA transaction in two archive objects; gives the token of a place between its XA PREPARE and its XA COMMIT.
async fn prepared_and_committed(source: &Server) -> Result<String> {
    let prepare = [
        "CREATE TABLE test.x (id INT PRIMARY KEY)",
        "XA START 'past'",
        "INSERT INTO test.x VALUES (7)",
        "XA END 'past'",
        "XA PREPARE 'past'",
    ];
    sql::run(source, &prepare).await?;
    write(source).await?;
    let between = http::token(&source.agent.http).await?;
    wait::until("XA COMMIT from another session", SOON, async || {
        sql::run(source, &["XA COMMIT 'past'"]).await
    })
    .await?;
    Ok(between)
}

/// Two servers and a witness. The only server that is left lacks what the witness has removed.
async fn successor(flavor: Flavor) -> Result<()> {
    let storage = Storage::start(Kind::Folder).await?;
    let more = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let play = started(flavor, &storage, ("1MiB", "1MiB"), &more).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    a_large_transaction_is_told_whole(&play, &source, &s2).await?;

    play.signal("s2-agent", Signal::Kill).await?;
    let had = LogReader::open(&s2.agent.log)?.written().context("an empty log")?.lsn;
    for _ in 0..10 {
        write(&source).await?;
    }
    let witness = play.ready()?.witnesses.remove(0).agent;
    // The first in line to upload is away: the witness waits a minute before it does.
    wait::until("the witness removes what is archived", SOON * 2, async || {
        let first = LogReader::open(&witness.log)?.first_lsn();
        ensure!(first > Some(had.next()), "it begins with {first:?}, not behind {had}");
        Ok(())
    })
    .await?;
    let rows = sql::number(&source, "SELECT COUNT(*) FROM test.bulk").await?;
    for name in ["s1-agent", "s1"] {
        play.signal(name, Signal::Kill).await?;
    }
    play.restart("s2-agent").await?;
    wait::until("the other server takes writes", SOON, async || {
        let (status, said) = http::get(&s2.agent.http, "/v1/role").await?;
        ensure!(status == 200, "{status} {said}");
        Ok(())
    })
    .await?;
    write(&s2).await?;
    let now = sql::number(&s2, "SELECT COUNT(*) FROM test.bulk").await?;
    ensure!(now == rows + 40, "{now} rows, and {rows} were acknowledged before");
    for name in ["s1", "s1-agent"] {
        play.restart(name).await?;
    }
    play.end().await
}

/// Its first pieces are in the archive alone, its last one in the log alone.
async fn a_large_transaction_is_told_whole(
    play: &Playground,
    source: &Server,
    at: &Server,
) -> Result<()> {
    let before = http::token(&source.agent.http).await?;
    let had = LogReader::open(&source.agent.log)?.written().context("an empty log")?.lsn;
    let value = format!("CONCAT({})", ["RANDOM_BYTES(1000)"; 100].join(", "));
    let insert = format!("INSERT INTO test.bulk (v) VALUES ({value})");
    let mut large = vec!["BEGIN"];
    large.extend([&*insert; 53]);
    large.push("COMMIT");
    sql::run(source, &large).await?;
    begins_behind(at, had.get() + 1).await?;
    let lines = told(play, at, "test.bulk", &before, 53).await?;
    ensure!(lines.iter().all(|line| line["lsn"] == lines[0]["lsn"]), "{}", lines[0]["lsn"]);
    let log = log(at).await?;
    println!("told at record {}, the log is {log}", lines[0]["lsn"]);
    Ok(())
}

async fn caught_up(source: &Server, server: &Server) -> Result<()> {
    let token = http::token(&source.agent.http).await?;
    wait::until("the member has caught up", SOON, async || {
        http::applied(&server.agent.http, &token, Duration::from_secs(1)).await
    })
    .await
}

/// From the first one on, though no log has it any more; and behind a token of then.
async fn every_change_is_told(play: &Playground, source: &Server, at: &Server) -> Result<()> {
    let rows = sql::number(source, "SELECT COUNT(*) FROM test.bulk").await?;
    let ids = |lines: &[Value]| -> Vec<u64> {
        lines.iter().filter_map(|line| line["after"]["id"].as_u64()).collect()
    };
    let all = told(play, at, "test.bulk", "earliest", rows).await?;
    ensure!(ids(&all) == (1..=rows).collect::<Vec<u64>>(), "{:?}", ids(&all));
    let (early, late) = all.split_at(all.len() / 4);
    let early = early.last().context("no line")?;
    let lsn = early["lsn"].as_u64().context("no LSN")?;
    begins_behind(at, lsn).await?;
    let behind = |line: &&Value| line["lsn"].as_u64() > early["lsn"].as_u64();
    let late: Vec<Value> = late.iter().filter(behind).cloned().collect();
    let token = early["token"].as_str().context("no token")?;
    let again = told(play, at, "test.bulk", token, late.len() as u64).await?;
    ensure!(ids(&again) == ids(&late), "{:?} instead of {:?}", ids(&again), ids(&late));
    Ok(())
}

/// The first `count` rows of `table` that are told.
async fn told(
    play: &Playground,
    at: &Server,
    table: &str,
    from: &str,
    count: u64,
) -> Result<Vec<Value>> {
    let file = play.dir().join("told.tail");
    let mut tail = Command::new(PLIMSOLL);
    tail.args(["tail", "--agent", &at.agent.http, "--from", from, "--tables", table]);
    tail.stdin(Stdio::null()).stdout(File::create(&file)?).kill_on_drop(true);
    let _running = tail.spawn()?;
    wait::until("every change is told", SOON, async || {
        let text = fs::read_to_string(&file)?;
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        let lines = whole.lines().map(|line| Ok(serde_json::from_str(line)?));
        let mut lines = lines.collect::<Result<Vec<Value>>>()?;
        lines.retain(|line| line["op"] == "insert");
        ensure!(lines.len() as u64 >= count, "{} of {count}", lines.len());
        Ok(lines)
    })
    .await
}

/// The others do not keep for it what the archive has.
async fn a_member_that_lags_gets_on(play: &Playground, source: &Server, s3: &Server) -> Result<()> {
    play.signal("s3-agent", Signal::Kill).await?;
    let had = LogReader::open(&s3.agent.log)?.written().context("an empty log")?.lsn;
    for _ in 0..3 {
        write(source).await?;
    }
    begins_behind(source, had.get() + 1).await?;
    play.restart("s3-agent").await?;
    caught_up(source, s3).await
}

/// COMMITs go on meanwhile, and nothing that is not archived goes.
async fn storage_goes_and_comes(
    storage: &mut Storage,
    source: &Server,
    uploader: &Server,
    away: Code,
) -> Result<()> {
    storage.away()?;
    write(source).await?;
    write(source).await?;
    let alarm = async || -> Result<Value> {
        let status = http::json(&uploader.agent.http, "/v1/status").await?;
        Ok(status["alarms"]["archive"].clone())
    };
    wait::until("there is an alarm", SOON, async || {
        let alarm = alarm().await?;
        ensure!(alarm["code"] == away.to_string(), "{alarm}");
        Ok(())
    })
    .await?;
    let held = log(uploader).await?;
    ensure!(held["first"].as_u64() <= held["archived"].as_u64().map(|lsn| lsn + 1), "{held}");
    write(source).await?;
    storage.back().await?;
    wait::until("the alarm is over", SOON * 2, async || {
        ensure!(alarm().await?.is_null(), "{}", alarm().await?);
        Ok(())
    })
    .await
}

/// Its log holds all that there ever was: more than the source's.
async fn a_new_member_begins_with_the_archive(
    play: &Playground,
    source: &Server,
    s3: &Server,
) -> Result<()> {
    play.signal("s3-agent", Signal::Kill).await?;
    fs::remove_dir_all(&s3.agent.log)?;
    let config = play.dir().join("conf/s3-agent.toml");
    let text = fs::read_to_string(&config)?;
    let kept = text.lines().filter(|line| !line.starts_with("keep_bytes"));
    fs::write(&config, kept.collect::<Vec<_>>().join("\n"))?;
    play.restart("s3-agent").await?;
    replaced(play, "s3").await?;
    caught_up(source, s3).await?;
    ensure!(first(s3).await? == 1, "{}", log(s3).await?);
    ensure!(first(source).await? > 1, "{}", log(source).await?);
    let words = play.words("s3-agent");
    ensure!(words.contains("the log is filled from the archive"), "{words}");
    Ok(())
}

/// `plimsoll log fetch` and `log archive`, and what a damaged object looks like.
async fn by_hand(play: &Playground, storage: &Storage, source: &Server) -> Result<()> {
    let config = play.dir().join("conf/s1-agent.toml");
    let made = play.dir().join("fetched");
    let plimsoll = async |subcommand: &str, more: &[&str]| -> Result<Output> {
        let mut command = Command::new(PLIMSOLL);
        command.args(["log", subcommand]).args(more).arg("--config").arg(&config);
        Ok(command.output().await?)
    };
    let said = |output: &Output| {
        String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).into_owned()
    };
    let folder = made.to_str().context("a path")?;
    let fetched = plimsoll("fetch", &[folder]).await?;
    ensure!(said(&fetched).contains("sound: "), "{}", said(&fetched));
    ensure!(LogReader::open(&made)?.first_lsn() == Some(Lsn::FIRST), "it begins later");

    let other = Storage::start(Kind::Folder).await?;
    let log = source.agent.log.to_str().context("a path")?;
    let uploaded = plimsoll("archive", &[log, "--to", &other.url(), "--json"]).await?;
    let done: Value = serde_json::from_slice(&uploaded.stdout).context(said(&uploaded))?;
    ensure!(done["parcels"].as_u64() > Some(1), "{done}");

    let object = storage.objects(".parcel")?.remove(1);
    let mut bytes = fs::read(&object)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&object, bytes)?;
    fs::remove_dir_all(&made)?;
    let refused = plimsoll("fetch", &[folder]).await?;
    ensure!(!refused.status.success() && said(&refused).contains("PLM433"), "{}", said(&refused));
    Ok(())
}

/// What only servers show: signatures, and conditions. No cluster is needed.
#[tokio::test(flavor = "multi_thread")]
async fn signatures_are_checked_and_conditions_kept() -> Result<()> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("secret"), "a secret of the tests")?;
    let log = crate::support::storage::small_log(&folder.path().join("log"))?;
    let reader = log.reader();
    let last = log.tail().context("a tail")?.lsn;
    let parcel =
        reader.archive_object(Lsn::FIRST, last, 1 << 20, LEVEL, |_| true)?.context("a parcel")?;
    for kind in [Kind::Signed, Kind::Conditional] {
        let storage = Storage::start(kind).await?;
        let open = |credentials: &std::path::Path| -> Result<Archive> {
            let file = folder.path().join("p.toml");
            fs::write(&file, agent(&storage.url(), credentials))?;
            let agent = Config::load(&file)?.into_agent()?;
            Ok(Archive::new(&agent.archive.context("no archive")?, reader.cluster()))
        };
        let archive = open(&storage.credentials())?;
        ensure!(archive.catalog().await?.labels().is_empty(), "{kind:?}: not empty");
        ensure!(archive.put(&parcel).await?, "{kind:?}: it is new");
        let again = open(&storage.credentials())?;
        ensure!(again.catalog().await?.labels() == [*parcel.label()], "{kind:?}");
        ensure!(again.get(parcel.label()).await?.bytes() == parcel.bytes(), "{kind:?}");
        // Without conditions it is written again, and no harm is done.
        let new = again.put(&parcel).await?;
        ensure!(new == (kind == Kind::Signed), "{kind:?}: {new}");
        ensure!(again.get(parcel.label()).await?.bytes() == parcel.bytes(), "{kind:?}");
        if kind == Kind::Signed {
            let refused = open(&storage.wrong_credentials()?)?.catalog().await;
            let code = refused.err().context("taken")?.code();
            ensure!(code == Code::ARCHIVE_DENIED, "{code}");
        }
    }
    Ok(())
}

fn agent(url: &str, credentials: &std::path::Path) -> String {
    format!(
        r#"[cluster]
name = "c"
secret_file = "secret"
[http]
open = true
[agent]
name = "w1"
data_dir = "w1"
listen = "127.0.0.1:1"
http = "127.0.0.1:2"
coordinators = ["127.0.0.1:3"]
archive = "{url}"
archive_credentials_file = "{credentials}"
"#,
        credentials = credentials.display()
    )
}
