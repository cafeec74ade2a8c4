//! `plimsoll log find` and `log undo`, with the stock client to run the script and the stock dump as the oracle (I35).

mod cases;
mod generated;

use std::fs::{self, File};
use std::path::PathBuf;

use serde_json::Value;
use tokio::process::Command;

use crate::support::operator::{SOON, plimsoll};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::storage::{Kind, Storage};
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, http, on_both_flavors, programs, sql,
    wait,
};

on_both_flavors! {
    #[long_on_mysql] a_transaction_is_undone,
    #[long] routers_archives_and_large_rows_work,
    #[long] generated_transactions_are_undone,
}

/// A source with the database `shop`.
struct Shop {
    flavor: Flavor,
    source: Server,
    /// Where the client logs in.
    via: Server,
    log: String,
    script: PathBuf,
}

impl Shop {
    async fn new(play: &Playground, flavor: Flavor) -> Result<Shop> {
        let source = play.source()?;
        sql::run(&source, &["CREATE DATABASE shop CHARACTER SET utf8mb4"]).await?;
        let log = source.agent.log.display().to_string();
        Ok(Shop { flavor, via: source.clone(), source, log, script: play.dir().join("undo.sql") })
    }

    /// Runs statements with `; ` between them on one session.
    async fn run(&self, statements: &str) -> Result<()> {
        let all = format!(
            "USE shop; SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '-03:30'; {statements}"
        );
        sql::run(&self.source, &all.split("; ").collect::<Vec<_>>()).await
    }

    /// The same. Returns the GTID of the last transaction on a table.
    async fn commit(&self, statements: &str) -> Result<String> {
        self.run(statements).await?;
        self.last().await
    }

    async fn last(&self) -> Result<String> {
        let found = self.find(&["--table", "shop.*"]).await?.pop().context("nothing is found")?;
        Ok(found["gtid"].as_str().context("no GTID")?.to_owned())
    }

    async fn find(&self, options: &[&str]) -> Result<Vec<Value>> {
        let lines = plimsoll(&[&["log", "find", &self.log, "--json"], options].concat()).await?;
        let objects = lines.lines().filter(|line| line.starts_with('{'));
        Ok(objects.map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// Writes the script. After a refusal it must be empty.
    async fn print(&self, arguments: &[&str]) -> Result<()> {
        let done = Command::new(PLIMSOLL).args(["log", "undo"]).args(arguments).output().await?;
        assert!(done.status.success() || done.stdout.is_empty(), "a refusal has printed a script");
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(fs::write(&self.script, done.stdout)?)
    }

    async fn print_from_log(&self, gtid: &str, options: &[&str]) -> Result<()> {
        self.print(&[&[gtid, "--log", &self.log], options].concat()).await
    }

    /// Gives the script to the flavor's own client. Returns what that prints.
    async fn pipe(&self, options: &[&str]) -> Result<String> {
        let mut client = programs::tool(&self.via, "usr/bin/mysql", "mariadb")?;
        programs::run(client.args(options).stdin(File::open(&self.script)?)).await
    }

    /// The rows, sorted, since a table without a key has no order.
    async fn dump(&self) -> Result<Vec<String>> {
        let mut dump = programs::tool(&self.source, "usr/bin/mysqldump", "mariadb-dump")?;
        dump.args(["--compact", "--no-create-info", "--skip-triggers", "--skip-extended-insert"]);
        dump.args(["--hex-blob", "--skip-lock-tables", "--default-character-set=binary"]);
        dump.args((self.flavor == Flavor::Mysql).then_some("--set-gtid-purged=OFF"));
        let done = dump.arg("shop").output().await?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        let lines = done.stdout.split(|byte| *byte == b'\n');
        let mut lines: Vec<_> = lines.map(|line| line.escape_ascii().to_string()).collect();
        lines.sort();
        Ok(lines)
    }

    async fn has(&self, expected: &[String]) -> Result<()> {
        let now = self.dump().await?;
        let first = now.iter().zip(expected).find(|(now, expected)| now != expected);
        let first = format!("{first:?}");
        ensure!(now == expected, "{} lines for {}: {first:.9000}", now.len(), expected.len());
        Ok(())
    }

    /// Commits the statements, and undoes them.
    async fn undoes(&self, statements: &str, options: &[&str]) -> Result<()> {
        let before = self.dump().await?;
        self.run(statements).await?;
        self.undo_last(&before, options).await.with_context(|| statements.to_owned())
    }

    async fn undo_last(&self, before: &[String], options: &[&str]) -> Result<()> {
        let gtid = self.last().await?;
        ensure!(self.dump().await? != before, "nothing has changed");
        self.print_from_log(&gtid, options).await?;
        let said = self.pipe(&[]).await.with_context(|| format!("{options:?}"))?;
        ensure!(said.contains("undone: ") && said.contains(&gtid), "{said}");
        self.has(before).await
    }

    /// The script must print all of `words` and change nothing, also if the client goes on after errors.
    async fn conflicts(&self, words: &[&str]) -> Result<()> {
        let before = self.dump().await?;
        let plain = self.pipe(&[]).await.err().with_context(|| format!("no conflict {words:?}"))?;
        let forced = self.pipe(&["--force"]).await.unwrap_or_else(|error| error.to_string());
        for said in [&plain.to_string(), &forced] {
            ensure!(words.iter().all(|it| said.contains(it)), "no {words:?} in {said:.3000}");
        }
        ensure!(
            forced.contains("PLM558: nothing was undone") && !forced.contains("undone: "),
            "{forced}"
        );
        self.has(&before).await
    }
}

async fn a_transaction_is_undone(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let shop = Shop::new(&play, flavor).await?;
    shop.run(cases::SCHEMA).await?;
    Box::pin(follow_the_manual(&shop)).await?;
    Box::pin(cases::search(&shop)).await?;
    Box::pin(cases::rows(&shop)).await?;
    Box::pin(cases::conflicts(&shop)).await?;
    Box::pin(generated::run(&shop, 1)).await?;
    Box::pin(cases::refusals(&shop)).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

async fn routers_archives_and_large_rows_work(flavor: Flavor) -> Result<()> {
    let storage = Storage::start(Kind::Folder).await?;
    let archive = format!("archive = {:?}", storage.url());
    let options =
        ["--routers", "1", "--agent-option", &archive, "--agent-option", "segment = \"128KiB\""];
    let play = Playground::start_pair(flavor, &options).await?;
    let mut shop = Shop::new(&play, flavor).await?;
    shop.run(cases::SCHEMA).await?;
    Box::pin(cases::accounts(&mut shop, &play)).await?;
    Box::pin(from_the_archive(&shop, &storage)).await?;
    Box::pin(cases::large_rows(&shop)).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

async fn generated_transactions_are_undone(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    Box::pin(generated::run(&Shop::new(&play, flavor).await?, 12)).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

async fn follow_the_manual(shop: &Shop) -> Result<()> {
    let before = shop.dump().await?;
    let gtid = shop.commit("DELETE FROM shop.orders WHERE id > 1").await?;
    let page = include_str!("../../../docs/operate/undo.md");
    let page = page.replace("/var/lib/plimsoll/s1/log", &shop.log).replace("0-1-4711", &gtid);
    let commands = page.lines().filter_map(|line| line.strip_prefix("$ "));
    let commands: Vec<Vec<&str>> = commands.map(|line| line.split(' ').collect()).collect();
    let [find, undo, client] = &commands[..] else { panic!("{commands:?}") };
    let found = plimsoll(&find[1..]).await?;
    ensure!(found.contains(&gtid) && found.ends_with("\n  delete shop.orders 2 rows\n"), "{found}");
    let undo = undo.strip_suffix(&[">", "undo.sql"]).context("no redirection")?;
    fs::write(&shop.script, plimsoll(&undo[1..]).await?)?;
    ensure!(*client == ["mariadb", "-h", "db1", "<", "undo.sql"]);
    let said = shop.pipe(&[]).await?;
    ensure!(said.starts_with(&format!("result\nundone: 2 row changes of {gtid} at LSN")), "{said}");
    ensure!(shop.last().await? != gtid, "the undo is not logged");
    shop.has(&before).await?;
    shop.conflicts(&["shop.orders: the row id=2 exists again", "id=3 exists again"]).await
}

async fn from_the_archive(shop: &Shop, storage: &Storage) -> Result<()> {
    let before = shop.dump().await?;
    let gtid = shop.commit("UPDATE orders SET note = 'archived'").await?;
    let lsn = shop.find(&["--table", "shop.orders"]).await?.pop().context("none")?["lsn"].as_u64();
    sql::run(&shop.source, &["CREATE DATABASE other", "CREATE TABLE other.filler (v TEXT)"])
        .await?;
    let fill = "INSERT INTO other.filler SELECT GROUP_CONCAT(SHA2(RAND(), 256)) FROM information_schema.COLLATIONS";
    let fill: Vec<_> =
        ["SET sql_mode = '', group_concat_max_len = 60000"].into_iter().chain([fill; 10]).collect();
    // Several objects follow the transaction's.
    let mut ends = vec![lsn];
    wait::until("the transaction is archived", SOON, async || {
        sql::run(&shop.source, &fill).await?;
        let archived =
            http::json(&shop.source.agent.http, "/v1/status").await?["log"]["archived"].as_u64();
        if ends.iter().all(|end| *end < archived) {
            ends.push(archived);
        }
        ensure!(ends.len() > 3, "{ends:?}");
        Ok(())
    })
    .await?;
    let (url, late) = (storage.url(), shop.script.with_file_name("late").display().to_string());
    plimsoll(&[
        "log",
        "fetch",
        &late,
        "--archive",
        &url,
        "--from",
        &ends[3].context("none")?.to_string(),
    ])
    .await?;
    let refusal =
        shop.print(&[&gtid, "--log", &late]).await.err().context("it is in the late log")?;
    ensure!(refusal.to_string().contains("PLM124"), "{refusal}");
    shop.print(&[&gtid, "--log", &late, "--archive", &url]).await?;
    let joined = fs::read(&shop.script)?;
    shop.print(&[&format!("lsn:{}", lsn.context("no LSN")?), "--archive", &url]).await?;
    ensure!(fs::read(&shop.script)? == joined, "the scripts differ");
    shop.pipe(&[]).await?;
    shop.has(&before).await
}
