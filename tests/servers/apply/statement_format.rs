//! Statement-format events, temporary tables and non-transactional tables, with and without `replica_binlog`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::coverage::statement_format::CASES;
use crate::servers::coverage::run::written;
use crate::support::operator::SOON;
use crate::support::playground::{NO_REPAIR, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, process,
    sql, wait,
};

on_both_flavors! { #[long] statements_apply_as_they_do_natively }

const STATEMENT: &str = "SET SESSION binlog_format = 'STATEMENT'";

/// s2 writes its own binlog, and s3 does not.
async fn statements_apply_as_they_do_natively(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &NO_REPAIR).await?;
    set_replica_binlog(&play, true).await?;
    let local_infile = sql::number(&play.server("s3")?, "SELECT @@local_infile").await?;
    for case in CASES.iter().filter(|case| case.runs_on(flavor)) {
        written(&play, flavor, case).await.with_context(|| format!("case {:?}", case.name))?;
    }
    equal(&play).await?;
    ensure!(sql::number(&play.server("s3")?, "SELECT @@local_infile").await? == local_infile);
    // Every later comparison would read their tables again.
    for case in CASES.iter().filter(|case| case.runs_on(flavor)) {
        sql::run(&play.source()?, &[&format!("DROP DATABASE {}", case.database())]).await?;
    }
    sql::run(&play.source()?, &["CREATE DATABASE d"]).await?;
    checksums_find_a_difference(&play).await.context("pt-table-checksum")?;
    each_statement_applies_once(&play).await.context("crashes")?;
    if flavor == Flavor::Mariadb {
        // The prefix is logged, and a replica could not change the format inside its transaction.
        let update = "SET STATEMENT binlog_format = 'STATEMENT' FOR UPDATE d.counter SET n = n + 1";
        sql::run(&play.source()?, &[update]).await?;
        equal(&play).await.context("SET STATEMENT")?;
    }
    a_definers_clients_cannot_write(&play, flavor).await.context("definer")?;
    myisam_is_not_scanned(&play).await.context("scans")?;
    let (ours, theirs) = (play.server("s2")?, play.source()?);
    let (ours, theirs) = (sql::gtids(&ours, flavor).await?, sql::gtids(&theirs, flavor).await?);
    ensure!(ours == theirs, "s2 has GTIDs {ours}, the source {theirs}");
    set_replica_binlog(&play, false).await?;
    interrupted_myisam_changes(&play).await.context("interruptions")?;
    temporary_tables_outlive_a_retry(&play).await.context("retry")?;
    a_source_restart(&play).await.context("source restart")?;
    undecidable_changes_stop_the_replica(&play).await.context("stops")?;
    play.end().await
}

async fn set_replica_binlog(play: &Playground, on: bool) -> Result<()> {
    const LINE: &str = "replica_binlog = true\n";
    let file = play.dir().join("conf").join("s2-agent.toml");
    let config = std::fs::read_to_string(&file)?.replace(LINE, "");
    // The last table is [agent.server].
    std::fs::write(&file, config + if on { LINE } else { "" })?;
    play.restart("s2-agent").await
}

/// Fails at once, with its alarm, if a replica has stopped.
async fn equal(play: &Playground) -> Result<()> {
    let token = http::token(&play.source()?.agent.http).await?;
    for replica in play.replicas()? {
        let stopped = wait::until("the replica catches up or stops", SOON * 2, async || {
            let alarm = alarm(&replica).await?;
            if alarm.contains("source position")
                && http::json(&replica.agent.http, "/v1/status")
                    .await?
                    .to_string()
                    .contains("has stopped")
            {
                return Ok(Some(alarm));
            }
            http::applied(&replica.agent.http, &token, Duration::from_secs(1)).await.map(|()| None)
        })
        .await?;
        ensure!(stopped.is_none(), "{}: {stopped:?}", replica.name);
    }
    compare::all_equal(play).await
}

async fn alarm(replica: &Server) -> Result<String> {
    Ok(http::json(&replica.agent.http, "/v1/status").await?["alarms"]["applier"].to_string())
}

async fn checksums_find_a_difference(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let tables = [
        "CREATE TABLE d.same (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE d.differs LIKE d.same",
        "INSERT INTO d.same VALUES (1, 1), (2, 2)",
        "INSERT INTO d.differs SELECT * FROM d.same",
    ];
    sql::run(&source, &tables).await?;
    equal(play).await?;
    for replica in play.replicas()? {
        sql::run(&replica, &["SET sql_log_bin = 0", "UPDATE d.differs SET v = 9 WHERE id = 2"])
            .await?;
    }
    let Server { host, port, user, password, .. } = &source;
    let done = tokio::process::Command::new("pt-table-checksum")
        .args(["--no-version-check", "--recursion-method=none", "--databases=d"])
        .arg(format!("h={host},P={port},u={user},p={password}"))
        .output()
        .await
        .context("start pt-table-checksum, from percona-toolkit")?;
    ensure!(done.status.success(), "{}: {}", done.status, String::from_utf8_lossy(&done.stderr));
    compare::caught_up(play).await?;
    // Newer versions of the tool call the column source_crc.
    let column = "SELECT column_name FROM information_schema.columns WHERE table_schema = 'percona' \
                  AND column_name IN ('master_crc', 'source_crc')";
    let column: String = sql::rows(&source, column).await?.pop().context("no checksum column")?;
    for replica in play.replicas()? {
        let query = format!("SELECT tbl, this_crc = {column} FROM percona.checksums ORDER BY tbl");
        let found: Vec<(String, bool)> = sql::rows(&replica, &query).await?;
        ensure!(found == [("differs".into(), false), ("same".into(), true)], "{found:?}");
    }
    sql::run(&source, &["DROP DATABASE percona", "DROP TABLE d.differs"]).await
}

/// There is a MyISAM table, which these statements do not reach.
async fn each_statement_applies_once(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let counter = ["CREATE TABLE d.counter (n INT)", "INSERT INTO d.counter VALUES (0)"];
    sql::run(&source, &counter).await?;
    sql::run(&source, &["CREATE TABLE d.unrelated (n INT) ENGINE=MyISAM"]).await?;
    // This connection has no default database, but the applier's session had one before.
    sql::run(&source, &[STATEMENT, "USE d", "UPDATE counter SET n = 1"]).await?;
    sql::run(&source, &[STATEMENT, "UPDATE d.counter SET n = n + ISNULL(DATABASE())"]).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let (stopped, mut conn) = (stop.clone(), sql::connect(&source).await?);
    let writer = tokio::spawn(async move {
        conn.query_drop(STATEMENT).await?;
        while !stopped.load(Ordering::Relaxed) {
            conn.query_drop("UPDATE d.counter SET n = n + 1").await?;
            conn.query_drop("UPDATE d.counter SET n = 0 WHERE n < 0").await?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        conn.disconnect().await
    });
    for (server, victim) in [("s2", "s2-agent"), ("s3", "s3-agent"), ("s2", "s2-agent")] {
        let target = sql::number(&source, "SELECT n FROM d.counter").await? + 5;
        let replica = play.server(server)?;
        wait::until("the replica applies", SOON, async || {
            ensure!(sql::number(&replica, "SELECT n FROM d.counter").await? >= target);
            Ok(())
        })
        .await?;
        play.signal(victim, Signal::Kill).await?;
        play.restart(victim).await?;
    }
    stop.store(true, Ordering::Relaxed);
    writer.await??;
    equal(play).await
}

/// s3's applier waits inside a trigger while its definer has the privilege, and then its agent is killed.
async fn a_definers_clients_cannot_write(play: &Playground, flavor: Flavor) -> Result<()> {
    const WRITE: &str = "INSERT INTO d.same VALUES (99, 99)";
    let (source, replica) = (play.source()?, play.server("s3")?);
    let (default_role, row) = match flavor {
        Flavor::Mariadb => ("SET DEFAULT ROLE staff FOR app", "Priv FROM mysql.global_priv"),
        Flavor::Mysql => (
            "SET DEFAULT ROLE staff TO app",
            "CONCAT(account_locked, (SELECT GROUP_CONCAT(DEFAULT_ROLE_USER) FROM mysql.default_roles)) \
             FROM mysql.user",
        ),
    };
    let setup = [
        "CREATE USER app IDENTIFIED BY 'secret'; CREATE ROLE staff; GRANT staff TO app",
        default_role,
        "GRANT ALL ON d.* TO app; CREATE TABLE d.watched (id INT)",
        "CREATE DEFINER = app TRIGGER d.g AFTER INSERT ON d.watched FOR EACH ROW UPDATE d.counter SET n = n + 1",
    ];
    sql::run(&source, &setup).await?;
    compare::caught_up(play).await?;
    let account = async |server: &Server| -> Result<Vec<String>> {
        let mut all = sql::rows(server, "SHOW GRANTS FOR app").await?;
        all.extend(sql::rows::<String>(server, &format!("SELECT {row} WHERE User = 'app'")).await?);
        Ok(all)
    };
    let before = account(&replica).await?;
    let login =
        async || sql::open(sql::options(&replica.host, replica.port, "app", "secret")).await;
    let refused = async |conn: &mut Conn| {
        let done = conn.query_drop(WRITE).await;
        ensure!(
            matches!(&done, Err(mysql_async::Error::Server(it)) if it.code == 1290),
            "{done:?}"
        );
        Ok(())
    };
    let mut open = login().await?;
    let insert = format!("{STATEMENT}; INSERT INTO d.watched VALUES (1)");
    let (lock, at) =
        ("BEGIN; SELECT * FROM d.counter FOR UPDATE", "info REGEXP 'd.(watched|counter)'");
    let (mut holder, id) = blocked(play, lock, at, &insert).await?;
    play.signal("s3-agent", Signal::Kill).await?;
    drop(holder.query_drop(format!("KILL {id}")).await);
    ensure!(account(&replica).await? != before, "the definer has no privilege");
    refused(&mut open).await?;
    let error = format!("{:#}", login().await.err().context("a login got the privilege")?);
    ensure!(error.contains("is locked"), "{error}");
    holder.disconnect().await?;
    // As if the agent had been killed in a LOAD DATA too.
    let load = [
        "INSERT INTO plimsoll.intent VALUES (6, 0, 'local-infile', '')",
        "SET GLOBAL local_infile = 1",
    ];
    sql::run(&replica, &[&["SET sql_log_bin = 0"][..], &load].concat()).await?;
    play.restart("s3-agent").await?;
    equal(play).await?;
    ensure!(sql::number(&replica, "SELECT @@local_infile").await? == 0);
    for replica in play.replicas()? {
        let after = account(&replica).await?;
        ensure!(after == before, "{}: {after:?}, before {before:?}", replica.name);
        let locked: Vec<String> = sql::rows(&replica, "SHOW CREATE USER c_third").await?;
        ensure!(locked.concat().contains("ACCOUNT LOCK"), "{locked:?}");
    }
    refused(&mut open).await?;
    refused(&mut login().await?).await
}

async fn myisam_is_not_scanned(play: &Playground) -> Result<()> {
    const ROWS: u64 = 1 << 15;
    let source = play.source()?;
    let mut fill = vec![
        "CREATE TABLE d.m (id INT AUTO_INCREMENT PRIMARY KEY, v INT) ENGINE=MyISAM",
        "INSERT INTO d.m (v) VALUES (0)",
    ];
    fill.extend(["INSERT INTO d.m (v) SELECT v FROM d.m"; ROWS.ilog2() as usize]);
    fill.extend([
        "CREATE TABLE d.log (v LONGTEXT) ENGINE=MyISAM",
        // Several chunks.
        "INSERT INTO d.log SELECT REPEAT(id, 600000) FROM d.m WHERE id < 5",
        "DELETE FROM d.log WHERE v LIKE '2%'",
    ]);
    sql::run(&source, &fill).await?;
    compare::caught_up(play).await?;
    let replica = play.server("s3")?;
    let read = async || {
        let status = "SHOW GLOBAL STATUS LIKE 'Handler_read_rnd_next'";
        let found: Vec<(String, u64)> = sql::rows(&replica, status).await?;
        found.first().map(|(_, rows)| *rows).context("no counter")
    };
    let before = read().await?;
    let changes = ["INSERT INTO d.m (v) VALUES (1)", "UPDATE d.m SET v = v + 1 WHERE id = 1"];
    let ddl = ["ALTER TABLE d.m COMMENT 'x'", "RENAME TABLE d.m TO d.n", "RENAME TABLE d.n TO d.m"];
    sql::run(&source, &[&changes[..], &ddl, &[STATEMENT], &changes].concat()).await?;
    compare::caught_up(play).await?;
    let rows = read().await? - before;
    ensure!(rows < ROWS, "the replica read {rows} rows");
    equal(play).await?;
    // Small tables keep the later comparisons cheap.
    let small = ["TRUNCATE d.log", "TRUNCATE d.m", "INSERT INTO d.m (v) VALUES (0), (0), (0)"];
    sql::run(&source, &small).await?;
    compare::caught_up(play).await
}

/// Holds s3's applier at a lock while the source runs `change`. Returns the lock's session and the applier's id.
async fn blocked(play: &Playground, lock: &str, at: &str, change: &str) -> Result<(Conn, u64)> {
    let replica = play.server("s3")?;
    let mut holder = sql::connect(&replica).await?;
    holder.query_drop(lock).await?;
    sql::run(&play.source()?, &[change]).await?;
    let waiting = format!(
        "SELECT id FROM information_schema.processlist WHERE id = IS_USED_LOCK('plimsoll.applier') AND {at}"
    );
    let id = wait::until("the applier waits", SOON, async || sql::number(&replica, &waiting).await);
    Ok((holder, id.await?))
}

/// Ends s3's applier session after it has made `change`, and before its checkpoint.
async fn crash_before_checkpoint(play: &Playground, change: &str) -> Result<()> {
    let lock = "BEGIN; SELECT * FROM plimsoll.checkpoint FOR UPDATE";
    let (mut holder, id) = blocked(play, lock, "info LIKE 'UPDATE plimsoll.%'", change).await?;
    holder.query_drop(format!("KILL {id}")).await?;
    Ok(holder.disconnect().await?)
}

async fn interrupted_myisam_changes(play: &Playground) -> Result<()> {
    let (source, replica) = (play.source()?, play.server("s3")?);
    // Row counts show that an INSERT is complete.
    crash_before_checkpoint(play, "INSERT INTO d.log VALUES ('once'), ('once')").await?;
    equal(play).await?;

    // An agent that is told to stop finishes an UPDATE first.
    let update = "UPDATE d.m SET v = v + 1 WHERE id < 3";
    let (holder, _) =
        blocked(play, "LOCK TABLES d.m READ", "state LIKE 'Waiting for%'", update).await?;
    let agent = play.pid_of("s3-agent")?;
    play.signal("s3-agent", Signal::Terminate).await?;
    holder.disconnect().await?;
    process::exits("the agent ends", SOON, agent).await?;
    ensure!(sql::number(&replica, "SELECT COUNT(*) FROM plimsoll.intent").await? == 0);
    play.restart("s3-agent").await?;

    // A row that the replica refuses can be repaired and retried.
    sql::run(&replica, &["SET sql_log_bin = 0", "UPDATE d.m SET id = -1 WHERE id = 1"]).await?;
    sql::run(&source, &["UPDATE d.m SET v = 7 WHERE id = 1"]).await?;
    stops_with(&replica, "1032").await?;
    sql::run(&replica, &["SET sql_log_bin = 0", "UPDATE d.m SET id = 1 WHERE id = -1"]).await?;
    play.restart("s3-agent").await?;
    equal(play).await?;
    first_release_intent(play).await
}

/// The first release recorded a digest of CHECKSUM TABLE.
async fn first_release_intent(play: &Playground) -> Result<()> {
    let replica = play.server("s3")?;
    let update = "UPDATE d.m SET v = v + 1 WHERE id < 3";
    let (mut holder, id) =
        blocked(play, "LOCK TABLES d.m READ", "state LIKE 'Waiting for%'", update).await?;
    play.signal("s3-agent", Signal::Kill).await?;
    // MariaDB may have noticed by itself that the client is gone.
    drop(holder.query_drop(format!("KILL {id}")).await);
    wait::until("the applier's session ends", SOON, async || {
        ensure!(sql::number(&replica, "SELECT IS_FREE_LOCK('plimsoll.applier')").await? == 1);
        Ok(())
    })
    .await?;
    holder.disconnect().await?;
    let (name, sum): (String, String) =
        sql::rows(&replica, "CHECKSUM TABLE d.m").await?.pop().context("no checksum")?;
    let field = |text: &str| format!("X'01{:02X}00000000000000', '{text}'", text.len());
    let digest =
        format!("SHA2(CONCAT(X'0100000000000000', {}, {}), 256)", field(&name), field(&sum));
    let old = format!("UPDATE plimsoll.intent SET fingerprint = {digest}");
    sql::run(&replica, &["SET sql_log_bin = 0", &old]).await?;
    ensure!(sql::number(&replica, "SELECT COUNT(*) FROM plimsoll.intent").await? == 1);
    play.restart("s3-agent").await?;
    equal(play).await
}

/// Two connections have a temporary table of the same name while the applier's statement is killed.
async fn temporary_tables_outlive_a_retry(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let mut conns = [sql::connect(&source).await?, sql::connect(&source).await?];
    for (id, conn) in (10..).zip(&mut conns) {
        conn.query_drop(STATEMENT).await?;
        conn.query_drop(format!("CREATE TEMPORARY TABLE d.scratch SELECT {id} AS id")).await?;
    }
    let update = format!("{STATEMENT}; UPDATE d.counter SET n = n + 1");
    let lock = "BEGIN; SELECT * FROM d.counter FOR UPDATE";
    let (mut holder, id) = blocked(play, lock, "info LIKE 'UPDATE d.counter%'", &update).await?;
    holder.query_drop(format!("KILL QUERY {id}")).await?;
    holder.disconnect().await?;
    for mut conn in conns {
        conn.query_drop("INSERT INTO d.same SELECT id, 0 FROM d.scratch").await?;
        conn.query_drop("DROP TEMPORARY TABLE d.scratch").await?;
        conn.disconnect().await?;
    }
    equal(play).await
}

/// A crash empties MEMORY tables, and logs no DROP for temporary ones.
async fn a_source_restart(play: &Playground) -> Result<()> {
    let mut conn = sql::connect(&play.source()?).await?;
    conn.query_drop("CREATE TABLE d.heap (a INT) ENGINE=MEMORY; INSERT INTO d.heap VALUES (1)")
        .await?;
    conn.query_drop(format!("{STATEMENT}; CREATE TEMPORARY TABLE d.same (id INT, v INT)")).await?;
    let id = conn.id();
    equal(play).await?;
    play.signal("s1", Signal::Kill).await?;
    play.restart("s1").await?;
    let source = play.source()?;
    // This connection has the id of the one whose temporary table hid d.same.
    let same_id = format!("SET pseudo_thread_id = {id}");
    wait::until("the source takes writes again", SOON, async || {
        ensure!(sql::number(&source, "SELECT @@read_only").await? == 0);
        sql::run(&source, &[STATEMENT, &same_id, "REPLACE INTO d.same VALUES (3, 3)"]).await
    })
    .await?;
    sql::run(&source, &["INSERT INTO d.heap VALUES (2)"]).await?;
    equal(play).await
}

/// s2 loses a temporary table that hides a permanent one. s3 is interrupted in an UPDATE of MyISAM.
async fn undecidable_changes_stop_the_replica(play: &Playground) -> Result<()> {
    let mut conn = sql::connect(&play.source()?).await?;
    conn.query_drop(format!("{STATEMENT}; CREATE TEMPORARY TABLE d.same (id INT, v INT)")).await?;
    conn.query_drop("CREATE TEMPORARY TABLE d.unused (id INT)").await?;
    compare::caught_up(play).await?;
    play.restart("s2-agent").await?;
    conn.query_drop("DROP TEMPORARY TABLE d.unused; UPDATE d.counter SET n = n + 1").await?;
    equal(play).await?;
    crash_before_checkpoint(play, "UPDATE d.m SET v = v + 1 WHERE id = 1").await?;
    stops_with(&play.server("s3")?, "PLM511").await?;
    conn.query_drop("INSERT INTO d.same VALUES (4, 4)").await?;
    let replica = play.server("s2")?;
    stops_with(&replica, "temporary table d.same").await?;
    ensure!(sql::number(&replica, "SELECT COUNT(*) FROM d.same WHERE id = 4").await? == 0);
    Ok(())
}

async fn stops_with(replica: &Server, words: &str) -> Result<()> {
    wait::until("the replica stops", SOON, async || {
        let alarm = alarm(replica).await?;
        ensure!(alarm.contains(words), "{alarm}");
        Ok(())
    })
    .await
}
