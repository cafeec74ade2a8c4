//! Hosts lose power while clients write and change the schema. Nothing acknowledged is lost, and every server ends equal.
//!
//! Each server and each agent has an ext4 file system of its own, so that one's fsync does not save the other's files. The power
//! loss shuts them down without a flush, so the kernel discards what it has not written.
//! `PLIMSOLL_TEST_POWER_LOSSES` is the number of losses (`cargo xtask chaos --power-loss`).

use std::collections::BTreeMap;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::sync::watch;

use super::{RELAXED, SEEDING, reach, write_binlog};
use crate::servers::storage::full::shell;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, protected, start, stop, subcommand};
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, environment, run_within, sql,
    verify, wait,
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const STRAY_FILES: &str = "has files that the server does not know";
const EXTRA_LOSSES: usize = 16;
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// The kernel writes a file back by itself after 30 s.
const BEFORE_WRITEBACK: Duration = Duration::from_secs(25);
const RECOVERY: Duration = Duration::from_secs(180);
/// MariaDB keeps this in a file that it does not sync, also when the server is seeded.
const LATIN2: &str =
    "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE DEFAULT_CHARACTER_SET_NAME = 'latin2'";
const CARTS: [&str; 4] = [
    "CREATE TABLE ledger.carts (id INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE TABLE ledger.items (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES ledger.carts (id) ON DELETE CASCADE)",
    "CREATE TRIGGER ledger.fill AFTER INSERT ON ledger.carts FOR EACH ROW INSERT INTO ledger.items VALUES (NEW.id)",
    "CREATE TABLE ledger.payments (id INT AUTO_INCREMENT PRIMARY KEY)",
];
/// EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH.
const SHUT_DOWN: &str = "import fcntl,os,struct,sys; \
    [fcntl.ioctl(os.open(path,os.O_RDONLY),0x8004587D,struct.pack('I',2)) for path in sys.argv[1:]]";

/// How often the test had to act as an operator.
#[derive(Debug, Default)]
struct Repairs {
    stray_files: usize,
    reinitialized: usize,
}

#[test]
fn nothing_is_lost_on_mariadb_long() {
    run_within(WITHIN, Flavor::Mariadb, nothing_is_lost);
}

#[test]
fn nothing_is_lost_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, nothing_is_lost);
}

/// It needs a block device: on tmpfs, MariaDB maps its redo log.
async fn relax_and_check_redo_buffering(play: &Playground) -> Result<()> {
    let buffered = async || {
        let mut all = Vec::new();
        for server in SERVERS {
            let query = "SELECT @@innodb_log_file_buffering";
            all.push(sql::number(&play.server(server)?, query).await?);
        }
        Result::<_>::Ok(all)
    };
    sql::run(&play.server("s3")?, &["SET GLOBAL innodb_log_file_buffering=OFF"]).await?;
    ensure!(buffered().await? == [0, 0, 0], "the redo log is buffered from the start");
    subcommand(play, &["durability", "quorum"]).await?;
    reach(play, &SERVERS, RELAXED).await?;
    let found = buffered().await?;
    ensure!(found == [1, 1, 0], "innodb_log_file_buffering is {found:?}");
    Ok(())
}

/// Waits until the kernel has begun to write a new database's `db.opt`.
async fn is_written(play: &Playground, host: &str, database: &str) -> Result<()> {
    let command = format!("filefrag -v {}/{host}/{database}/db.opt", play.dir().display());
    wait::until(&format!("{host} has written {database}/db.opt"), BEFORE_WRITEBACK, async || {
        let extents = shell(play, &command).await?;
        ensure!(!extents.contains("delalloc"), "{extents}");
        Ok(())
    })
    .await
}

/// With full flushes, only the binlog's fsync makes the deletion of a `.frm` file durable, and s3 writes no binlog.
async fn lose_power_just_after_drop(play: &Playground) -> Result<()> {
    for statement in ["CREATE TABLE czech.dropped (id INT PRIMARY KEY)", "DROP TABLE czech.dropped"]
    {
        in_directory(play, "sync -f s3").await?;
        sql::run(&play.source()?, &[statement]).await?;
        compare::caught_up(play).await?;
    }
    cut_power(play, &["s3"], "none").await?;
    in_directory(play, "! ls s3/czech/dropped.frm").await?;
    start(play, &["s3", "s3-agent"]).await
}

/// Unless the agents sync MariaDB's files, a temporary one returns and stops the seed, and `.par` and `db.opt` are empty.
async fn lose_power_just_after_ddl(play: &Playground, repairs: &mut Repairs) -> Result<()> {
    let source = play.server(&recover(play, repairs).await?)?;
    // A view in the agents' schema must not stop the seed either.
    sql::run(&source, &["SET sql_log_bin = 0", "CREATE VIEW plimsoll.v AS SELECT 1"]).await?;
    let tables = [
        "CREATE TABLE czech.rebuilt (id INT PRIMARY KEY) SELECT 1 AS id",
        "CREATE TABLE czech.parts (id INT PRIMARY KEY) PARTITION BY RANGE (id) \
         (PARTITION p0 VALUES LESS THAN (10)) SELECT 1 AS id",
    ];
    sql::run(&source, &tables).await?;
    compare::caught_up(play).await?;
    in_directory(play, "sync -f s1 s2 s3").await?;
    let changes = [
        "ALTER TABLE czech.parts ADD PARTITION (PARTITION p1 VALUES LESS THAN (20))",
        "ALTER TABLE czech.rebuilt FORCE",
    ];
    sql::run(&source, &changes).await?;
    // The source syncs in the background. When the second sync has begun, the first has ended.
    for database in ["russian", "last"] {
        sql::run(&source, &[&format!("CREATE DATABASE {database} CHARACTER SET koi8r")]).await?;
        is_written(play, &source.name, database).await?;
    }
    compare::caught_up(play).await?;
    // On a starved machine, a replica may have had full flushes for a moment.
    recover(play, repairs).await?;
    cut_power(play, &SERVERS, "none").await?;
    for host in SERVERS {
        let look = format!(
            "cd {host} && grep -q koi8r russian/db.opt && test -s czech/parts.par && ! ls czech/\\#sql*"
        );
        in_directory(play, &look).await.with_context(|| format!("the files of {host}"))?;
        start(play, &[host, &format!("{host}-agent")]).await?;
    }
    recover(play, repairs).await?;
    ensure!(repairs.stray_files == 0);
    compare::all_equal(play).await
}

async fn nothing_is_lost(flavor: Flavor) -> Result<()> {
    let losses = environment::number("PLIMSOLL_TEST_POWER_LOSSES").unwrap_or(4);
    let mut choices = Choices::new("power loss");
    let play = Playground::start_in_own_mounts(flavor, &["--promote", "auto"]).await?;
    sql::run(&play.source()?, &["CREATE DATABASE czech CHARACTER SET latin2"]).await?;
    compare::caught_up(&play).await?;
    subcommand(&play, &["pause"]).await?;
    for host in SERVERS {
        stop(&play, &[host, &format!("{host}-agent")], Signal::Kill).await?;
        create_disks(&play, host).await?;
        start(&play, &[host, &format!("{host}-agent")]).await?;
    }
    write_binlog(&play, "s2").await?;
    protected(&play, "").await?;
    subcommand(&play, &["resume"]).await?;
    let mut repairs = Repairs::default();
    if flavor == Flavor::Mariadb {
        lose_power_just_after_drop(&play).await?;
        sql::run(&play.source()?, &["CREATE DATABASE unrelaxed"]).await?;
        compare::caught_up(&play).await?;
        relax_and_check_redo_buffering(&play).await?;
        for host in SERVERS {
            is_written(&play, host, "unrelaxed").await?;
        }
        lose_power_just_after_ddl(&play, &mut repairs).await?;
    }
    subcommand(&play, &["durability", "quorum"]).await?;
    let servers = play.ready()?.servers;
    let ledger = Ledger::start_following(&play.source()?, &servers, 4).await?;
    sql::run(
        &play.source()?,
        &["GRANT CREATE, ALTER, DROP, INDEX, UPDATE, DELETE, CREATE USER ON *.* TO app"],
    )
    .await?;
    sql::run(&play.source()?, &CARTS).await?;
    if flavor == Flavor::Mysql {
        sql::run(&play.source()?, &["GRANT XA_RECOVER_ADMIN ON *.* TO app"]).await?;
    }
    let (migrating, is_migrating) = watch::channel(false);
    let migrations = tokio::spawn(migrate(servers, is_migrating));

    let mut discarded: BTreeMap<&str, u64> = BTreeMap::new();
    let mut loss = 0;
    // Another test's `sync` can put everything on disk just before a loss.
    while loss < losses || loss < losses + EXTRA_LOSSES && discarded.values().all(|lost| *lost == 0)
    {
        let source = recover(&play, &mut repairs).await?;
        let load = ledger.full_speed();
        // A replica flushes for a second after each DDL statement, so half of the losses meet none.
        // With any flush settings, a power loss during DDL can leave MariaDB unable to start. One server must survive.
        let may_migrate = flavor == Flavor::Mysql || loss % 4 != 0;
        migrating.send_replace(may_migrate && choices.pick(0..2) == 0);
        ledger.grows(50 + choices.pick(0..300), RECOVERY).await?;
        let replicas: Vec<_> = SERVERS.into_iter().filter(|name| *name != source).collect();
        let (kind, hosts) = match loss % 4 {
            0 => ("all", SERVERS.to_vec()),
            1 => ("source", vec![source.as_str()]),
            other => ("replica", vec![replicas[other - 2]]),
        };
        // The kernel writes one file back before another.
        let written =
            ["none", "binlog.[0-9]*", "ib_logfile0 \\#innodb_redo/*"][choices.pick(0..3) as usize];
        let written = if loss < 2 { "none" } else { written };
        println!("loss {loss}: {hosts:?}, source {source}, written back: {written}");
        let lost = cut_power(&play, &hosts, written).await?;
        *discarded.entry(kind).or_insert(0) += lost;
        drop(load);
        migrating.send_replace(false);
        for host in boot(&play, hosts, &mut choices).await? {
            reinitialize(&play, host).await?;
            repairs.reinitialized += 1;
        }
        loss += 1;
    }
    recover(&play, &mut repairs).await?;
    migrations.abort();
    let book = ledger.stop().await?;
    for server in SERVERS {
        wait::until(server, RECOVERY, async || book.check(&play.server(server)?).await).await?;
        ensure!(sql::number(&play.server(server)?, LATIN2).await? == 1, "{server} has lost db.opt");
    }
    wait::until("all are equal", RECOVERY, async || compare::all_equal(&play).await).await?;
    verify::equal(&play).await?;
    for query in [
        "SELECT CONCAT(User) FROM mysql.user WHERE User IN ('app', 'migrator') ORDER BY 1",
        "SHOW GRANTS FOR app",
    ] {
        let expected = sql::rows::<String>(&play.server("s1")?, query).await?;
        for server in SERVERS {
            ensure!(
                sql::rows::<String>(&play.server(server)?, query).await? == expected,
                "{query} at {server}"
            );
        }
    }
    let seeded = SERVERS.map(|host| play.words(&format!("{host}-agent")).matches(SEEDING).count());
    println!(
        "{loss} power losses, {} acknowledged writes, binlog bytes discarded: {discarded:?}, seeded: {seeded:?}, {repairs:?}",
        book.acknowledged.len()
    );
    ensure!(discarded.values().any(|bytes| *bytes > 0), "the power losses discarded nothing");
    ensure!(repairs.stray_files <= 1 + loss / 20, "stray files are no longer rare");
    ensure!(seeded.iter().any(|times| *times > 0), "nothing was seeded automatically");
    for dir in SERVERS.into_iter().flat_map(processes) {
        shell(&play, &format!("cd {} && umount --lazy {dir} {dir}.disk", play.dir().display()))
            .await?;
    }
    play.end().await
}

/// Starts each host's server and agent, in either order. Returns the hosts whose server does not start.
async fn boot<'a>(
    play: &Playground,
    hosts: Vec<&'a str>,
    choices: &mut Choices,
) -> Result<Vec<&'a str>> {
    let mut unstartable = Vec::new();
    for host in hosts {
        let mut both = processes(host);
        both.rotate_left(choices.pick(0..2) as usize);
        for process in both {
            let Err(error) = play.restart(&process).await else { continue };
            // MariaDB's recovery can miss a file of the interrupted DDL statement.
            ensure!(process == host && error.to_string().contains("InnoDB"), "{error}");
            println!("{host} does not start: {error}");
            unstartable.push(host);
        }
    }
    Ok(unstartable)
}

/// Waits until every server applies or takes writes, relaxed. Returns the source.
async fn recover(play: &Playground, repairs: &mut Repairs) -> Result<String> {
    wait::until("the cluster recovers", RECOVERY, async || {
        let now = crate::support::http::json(&play.coordinator()?, "/v1/status").await?;
        let members = now["members"].as_array().cloned().unwrap_or_default();
        for member in members.iter().filter(|one| one["alarms"].to_string().contains(STRAY_FILES)) {
            remove_stray_files(play, member["name"].as_str().unwrap_or_default()).await?;
            repairs.stray_files += 1;
        }
        ensure!(
            members.iter().all(|one| one["serving"] == true && one["not_relaxed"].is_null()),
            "{now}"
        );
        ensure!(now["risks"] == serde_json::json!([]), "{now}");
        Ok(())
    })
    .await?;
    reach(play, &SERVERS, RELAXED).await?;
    let now = operator::status(play, "protected", |now| now["protection"] == "protected").await?;
    Ok(now["source"].as_str().unwrap_or_default().to_owned())
}

/// What the alarm asks for. MariaDB may have dropped a table whose file the power loss has brought back.
async fn remove_stray_files(play: &Playground, host: &str) -> Result<()> {
    let remove = format!("cd {}/{host} && ls ledger && rm -r ledger", play.dir().display());
    println!("stray files at {host}: {}", shell(play, &remove).await?);
    subcommand(play, &["member", "rebuild", host, "--yes"]).await.map(drop)
}

/// What an operator does with a server that does not start: a new data directory, then a rebuild.
async fn reinitialize(play: &Playground, host: &str) -> Result<()> {
    wait::until("another server is the source", RECOVERY, async || {
        ensure!(play.source()?.name != host);
        Ok(())
    })
    .await?;
    let dir = play.dir();
    shell(
        play,
        &format!(
            "cd {} && rm -r {host}/* && cp -a {host}.files/{host}/. {host} && sync -f {host}",
            dir.display()
        ),
    )
    .await?;
    subcommand(play, &["member", "rebuild", host, "--yes", "--no-wait"]).await?;
    play.restart(host).await
}

/// Changes the schema at whichever server takes writes. A power loss may interrupt any statement.
async fn migrate(servers: Vec<Server>, mut is_migrating: watch::Receiver<bool>) {
    let statements = [
        "CREATE TABLE ledger.a (id INT AUTO_INCREMENT PRIMARY KEY, x INT)",
        "INSERT INTO ledger.a (x) VALUES (1), (2), (3)",
        "ALTER TABLE ledger.a ADD y INT DEFAULT 7 FIRST",
        "UPDATE ledger.a SET y = id",
        "ALTER TABLE ledger.a MODIFY x BIGINT, ADD KEY (y)",
        "RENAME TABLE ledger.a TO ledger.b",
        "DELETE FROM ledger.b WHERE id = 2",
        "CREATE USER migrator",
        "TRUNCATE ledger.b",
        "INSERT INTO ledger.b (x) VALUES (4)",
        "DROP USER migrator",
        "DROP TABLE ledger.b",
        "INSERT INTO ledger.carts VALUES (), ()",
        "DELETE FROM ledger.carts ORDER BY id DESC LIMIT 1",
        "XA START 'pay'; INSERT INTO ledger.payments VALUES (); XA END 'pay'; XA PREPARE 'pay'; XA COMMIT 'pay'",
        // A power loss may have left it prepared.
        "XA COMMIT 'pay'",
    ];
    for statement in statements.into_iter().cycle() {
        let _ = is_migrating.wait_for(|now| *now).await;
        for server in &servers {
            let run = async {
                let mut conn =
                    sql::connect(&Server { user: "app".to_owned(), ..server.clone() }).await?;
                Ok::<_, anyhow::Error>(conn.query_drop(statement).await?)
            };
            if matches!(tokio::time::timeout(Duration::from_secs(5), run).await, Ok(Ok(()))) {
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Runs a script in the playground's directory.
async fn in_directory(play: &Playground, script: &str) -> Result<String> {
    shell(play, &format!("cd {} && {script}", play.dir().display())).await
}

/// A host's processes. Each has a directory of its name.
fn processes(host: &str) -> [String; 2] {
    [format!("{host}-agent"), host.to_owned()]
}

fn mount(dir: &str) -> String {
    format!("mount -o loop {dir}.img {dir}.disk && mount --bind {dir}.disk/{dir} {dir}")
}

async fn create_disks(play: &Playground, host: &str) -> Result<()> {
    for dir in processes(host) {
        let script = format!(
            "cd {} && mkdir {dir}.disk {dir}.files && mv {dir} {dir}.files && mkdir {dir} && \
             mkfs.ext4 -q -d {dir}.files {dir}.img 2G && {}",
            play.dir().display(),
            mount(&dir)
        );
        shell(play, &script).await?;
    }
    // Filling a hole makes a flush commit the journal. A server that has run for a while has none in its redo log.
    let log = play.dir().join(host).join("ib_logfile0");
    let fill = format!("! test -f {0} || dd if={0} of={0} bs=1M conv=notrunc,fsync", log.display());
    shell(play, &fill).await.map(drop)
}

/// `written` names the server's files that reach the disk just in time. Returns the bytes that the binlogs lost.
async fn cut_power(play: &Playground, hosts: &[&str], written: &str) -> Result<u64> {
    let dirs: Vec<String> = hosts.iter().flat_map(|host| processes(host)).collect();
    let all = hosts.len() == SERVERS.len();
    let killed = dirs.iter().map(String::as_str).chain(all.then_some("coordinator-1"));
    stop(play, &killed.collect::<Vec<_>>(), Signal::Kill).await?;
    let run = async |script: String| in_directory(play, &script).await;
    let binlogs =
        hosts.iter().map(|host| format!("{host}/binlog.[0-9]*")).collect::<Vec<_>>().join(" ");
    let size = async || -> Result<u64> {
        Ok(run(format!("cat {binlogs} | wc -c")).await?.trim().parse()?)
    };
    let before = size().await?;
    for host in hosts {
        run(format!("cd {host} && (sync {written} 2>/dev/null || true)")).await?;
    }
    run(format!("python3 -c \"{SHUT_DOWN}\" {}", dirs.join(" "))).await?;
    for dir in &dirs {
        let unmount = async || {
            run(format!("for it in {dir} {dir}.disk; do ! grep -q \" $PWD/$it \" /proc/mounts || umount $it || exit; done")).await
        };
        // A killed process's threads may still hold files.
        wait::until("the disk is unmounted", RECOVERY, unmount).await?;
        run(mount(dir)).await?;
    }
    if all {
        play.restart("coordinator-1").await?;
    }
    Ok(before - size().await?)
}
