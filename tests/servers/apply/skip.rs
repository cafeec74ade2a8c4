//! An operator shows, retries and skips what stops a replica. `s2` writes its own binlog, `s3` does not.

use crate::servers::failover::succeeded;
use crate::support::operator::{self, SOON, has_findings, subcommand};
use crate::support::playground::NO_REPAIR;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql,
    verify, wait,
};

on_both_flavors! { #[long] an_operator_retries_and_skips }

const REPLICAS: [&str; 2] = ["s2", "s3"];

async fn an_operator_retries_and_skips(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &[["--promote", "auto"], NO_REPAIR].concat()).await?;
    let config = operator::config(&play, "s2-agent");
    std::fs::write(&config, std::fs::read_to_string(&config)? + "replica_binlog = true\n")?;
    play.restart("s2-agent").await?;
    let schema = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v LONGTEXT)",
        "INSERT INTO d.t VALUES (1, 'one'), (2, 'two')",
        "CREATE TABLE d.altered (id INT PRIMARY KEY)",
        "CREATE TABLE d.plain (id INT PRIMARY KEY) ENGINE=MyISAM",
        "CREATE USER shop",
    ];
    at_source(&play, &schema).await?;
    retries(&play, flavor).await.context("retry")?;
    shows_user_data_as_plain_text(&play).await.context("control characters")?;
    skips_only_the_named_transaction(&play).await.context("rows")?;
    skips_an_account_statement(&play).await.context("DDL")?;
    skips_large_and_xa_transactions(&play).await.context("large and XA")?;
    skips_what_a_restart_finds(&play, flavor).await.context("ambiguous and untranslatable")?;
    caught_up(&play).await?;
    let logged = sql::gtids(&play.server("s2")?, flavor).await?;
    ensure!(logged == sql::gtids(&play.source()?, flavor).await?, "s2 has logged {logged}");
    is_excluded_until_verified(&play).await.context("verify")?;
    is_promoted_only_when_accepted(&play).await.context("failover")?;
    play.end().await
}

async fn at_source(play: &Playground, statements: &[&str]) -> Result<()> {
    sql::run(&play.source()?, statements).await
}

async fn at_replicas(play: &Playground, statement: &str) -> Result<()> {
    for name in REPLICAS {
        sql::run(&play.server(name)?, &["SET sql_log_bin = 0", statement]).await?;
    }
    Ok(())
}

/// Unlike `/v1/wait`, this works for a replica that serves no reads.
async fn caught_up(play: &Playground) -> Result<()> {
    let source = http::json(&play.source()?.agent.http, "/v1/status").await?;
    let committed = source["released"]["lsn"].as_u64().context("nothing is committed")?;
    wait::until("the replicas catch up", SOON, async || {
        for name in REPLICAS {
            let status = http::json(&play.server(name)?.agent.http, "/v1/status").await?;
            ensure!(status["applied"].as_u64() >= Some(committed), "{status}");
        }
        Ok(())
    })
    .await
}

/// Makes both replicas differ from the source.
async fn diverge(play: &Playground, statement: &str) -> Result<()> {
    caught_up(play).await?;
    at_replicas(play, statement).await
}

/// The output of a command that must fail, and must print all of `words`.
async fn fails(play: &Playground, arguments: &[&str], words: &[&str]) -> Result<String> {
    let output =
        subcommand(play, arguments).await.err().with_context(|| format!("{arguments:?}"))?;
    let output = output.to_string();
    ensure!(words.iter().all(|word| output.contains(word)), "not all of {words:?} in {output}");
    Ok(output)
}

/// Waits until the replica is stopped, checks what `replica show` prints, and returns the LSN.
async fn stopped(play: &Playground, name: &str, words: &[&str]) -> Result<String> {
    let lsn = wait::until("the applier stops", SOON, async || {
        let state = http::json(&play.server(name)?.agent.http, "/v1/applier").await?;
        ensure!(state["transaction"].is_object(), "{name}: {state}");
        Ok(state["transaction"]["lsn"].to_string())
    })
    .await?;
    let command = format!("plimsoll replica skip {name} --lsn {lsn}");
    fails(play, &["replica", "show", name], &[words, &["STOPPED", &command]].concat()).await?;
    Ok(lsn)
}

fn skip<'a>(name: &'a str, lsn: &'a str) -> [&'a str; 9] {
    ["replica", "skip", name, "--lsn", lsn, "--reason", "it's ticket 42", "--by", "ann"]
}

/// Skips the transaction that `words` describe, at both replicas.
async fn skip_at_both(play: &Playground, words: &[&str]) -> Result<()> {
    for name in REPLICAS {
        subcommand(play, &skip(name, &stopped(play, name, words).await?)).await?;
    }
    Ok(())
}

async fn counts(play: &Playground, from: &str, expected: u64) -> Result<()> {
    for name in REPLICAS {
        let found =
            sql::number(&play.server(name)?, &format!("SELECT COUNT(*) FROM {from}")).await?;
        ensure!(found == expected, "{name}: {found} rows in {from}, not {expected}");
    }
    Ok(())
}

async fn retries(play: &Playground, flavor: Flavor) -> Result<()> {
    diverge(play, "DELETE FROM d.t WHERE id = 1").await?;
    let position = sql::binlog_end(&play.source()?, flavor).await?;
    at_source(play, &["UPDATE d.t SET v = 'uno' WHERE id = 1"]).await?;
    let shown = ["PLM501", "1032", "GTID ", &position, "update d.t", r#""one"} -> {"#];
    let lsn = stopped(play, "s2", &shown).await?;
    operator::alarm(play, "PLM501", &format!("plimsoll replica skip s2 --lsn {lsn}")).await?;
    fails(play, &["replica", "retry", "s2"], &["STOPPED", "1032"]).await?;
    fails(play, &["replica", "retry", "s1"], &["not a replica"]).await?;
    stopped(play, "s3", &shown).await?;
    at_replicas(play, "INSERT INTO d.t VALUES (1, 'one')").await?;
    for name in REPLICAS {
        ensure!(subcommand(play, &["replica", "retry", name]).await?.contains("running"));
    }
    fails(play, &skip("s2", &lsn), &["PLM521", "not stopped"]).await?;

    // The repair changes the catalog, which must not be taken for the statement's own effect.
    diverge(play, "DROP TABLE d.altered").await?;
    at_source(play, &["ALTER TABLE d.altered ADD added INT"]).await?;
    for name in REPLICAS {
        stopped(play, name, &["1146", "ALTER TABLE d.altered ADD added INT"]).await?;
    }
    at_replicas(play, "CREATE TABLE d.altered (id INT PRIMARY KEY)").await?;
    subcommand(play, &["replica", "retry", "s2"]).await?;
    play.restart("s3-agent").await?;
    compare::all_equal(play).await?;
    counts(play, "d.altered WHERE added IS NULL", 0).await?;
    for name in REPLICAS {
        has_findings(play, name, &[]).await?;
    }
    Ok(())
}

async fn shows_user_data_as_plain_text(play: &Playground) -> Result<()> {
    const TEXT: &str = "x\x1b[H\u{9b}H\nforged";
    let (name, table) = (format!("d.{TEXT}"), format!("d.`{TEXT}`"));
    let create = format!("CREATE TABLE {table} (k VARCHAR(40) PRIMARY KEY) CHARSET utf8mb4");
    at_source(play, &[&create]).await?;
    let insert = format!("INSERT INTO {table} VALUES ('{TEXT}')");
    diverge(play, &insert).await?;
    let mut outputs = vec![
        fails(play, &["verify", "--table", &name], &["DIFFERENT"]).await?,
        fails(play, &["verify", "--table", &format!("{name}2")], &["no table"]).await?,
    ];
    let json = verify::verify(play, &["--table", &name]).await?;
    ensure!(json.table(&name).is_object(), "--json must keep the exact name");

    at_source(play, &[&insert]).await?;
    stopped(play, "s3", &["1062"]).await?;
    let lsn = stopped(play, "s2", &["1062"]).await?;
    operator::alarm(play, "PLM501", "forged").await?;
    let log = play.server("s2")?.agent.log.display().to_string();
    outputs.extend([
        subcommand(play, &["status"]).await?,
        fails(play, &["replica", "show", "s2"], &[]).await?,
        operator::plimsoll(&["log", "dump", &log, "--from", &lsn, "--limit", "1"]).await?,
        operator::plimsoll(&["log", "find", &log, "--statement", "forged"]).await?,
        play.words("s2-agent"),
    ]);
    for output in outputs {
        let is_raw = output.contains(['\x1b', '\u{9b}']) || output.contains("\nforged");
        ensure!(output.contains("forged") && !is_raw, "{output:?}");
    }

    at_replicas(play, &format!("DELETE FROM {table}")).await?;
    at_source(play, &[&format!("DROP TABLE {table}")]).await?;
    for replica in REPLICAS {
        subcommand(play, &["replica", "retry", replica]).await?;
        subcommand(play, &["accept", "--replica", replica]).await?;
    }
    Ok(())
}

async fn skips_only_the_named_transaction(play: &Playground) -> Result<()> {
    diverge(play, "DELETE FROM d.t WHERE id = 1").await?;
    let writes = [
        "INSERT INTO d.t VALUES (3, 'before')",
        "UPDATE d.t SET v = 'first' WHERE id = 1",
        "UPDATE d.t SET v = 'second' WHERE id = 1",
        "INSERT INTO d.t VALUES (4, 'after')",
    ];
    at_source(play, &writes).await?;
    for name in REPLICAS {
        let first = stopped(play, name, &["uno", "first"]).await?;
        fails(play, &skip(name, "1"), &["PLM521", &format!("stopped at LSN {first}")]).await?;
        subcommand(play, &skip(name, &first)).await?;
        let second = stopped(play, name, &["second", "by ann: it's ticket 42"]).await?;
        fails(play, &skip(name, &first), &["PLM521", &format!("stopped at LSN {second}")]).await?;
        subcommand(play, &skip(name, &second)).await?;
    }
    caught_up(play).await?;
    counts(play, "d.t WHERE id IN (3, 4)", 2).await?;
    counts(play, "plimsoll.skipped WHERE skipped_by = 'ann' AND error LIKE '%1032%'", 2).await
}

async fn skips_an_account_statement(play: &Playground) -> Result<()> {
    const PASSWORD: &str = "Tr0ub4dor";
    diverge(play, "DROP USER shop").await?;
    at_source(play, &[&format!("ALTER USER shop IDENTIFIED BY '{PASSWORD}'")]).await?;
    skip_at_both(play, &["1396", "ALTER USER", "IDENTIFIED <hidden>\n"]).await?;
    let log = play.words("s2-agent");
    ensure!(!log.contains(PASSWORD) && !log.contains("IDENTIFIED"), "{log}");
    counts(play, "plimsoll.intent", 0).await?;
    at_replicas(play, "CREATE USER shop").await
}

async fn skips_large_and_xa_transactions(play: &Playground) -> Result<()> {
    let large = |id| format!("INSERT INTO d.t VALUES ({id}, REPEAT('x', 700000))");
    let (head, tail) = ([10, 11, 12].map(large).join(";"), [13, 14, 15].map(large).join(";"));
    at_source(play, &["BEGIN", &head, "UPDATE d.t SET v = '' WHERE id = 1", &tail, "COMMIT"])
        .await?;
    skip_at_both(play, &["1032", "in a transaction from LSN", "insert d.t"]).await?;
    let xa = "XA START 'x'; UPDATE d.t SET v = 'in XA' WHERE id = 1; XA END 'x'; XA PREPARE 'x'";
    at_source(play, &[xa, "XA COMMIT 'x'"]).await?;
    skip_at_both(play, &["1032", "XA COMMIT", "in XA"]).await?;
    caught_up(play).await?;
    counts(play, "d.t WHERE id >= 10", 0).await?;
    counts(play, "plimsoll.xa_parked", 0).await
}

async fn skips_what_a_restart_finds(play: &Playground, flavor: Flavor) -> Result<()> {
    diverge(play, "INSERT INTO d.plain VALUES (2)").await?;
    at_source(play, &["INSERT INTO d.plain VALUES (1), (2)"]).await?;
    at_replicas(play, "SET GLOBAL max_allowed_packet = 1048576").await?;
    for name in REPLICAS {
        stopped(play, name, &["1062"]).await?;
        // MySQL has logged the first row with the GTID, and would ignore a second attempt.
        let logged = flavor == Flavor::Mysql && name == "s2";
        let outcome = if logged { "cannot be retried" } else { "Duplicate entry '1'" };
        fails(play, &["replica", "retry", name], &[outcome]).await?;
        play.restart(&format!("{name}-agent")).await?;
    }
    skip_at_both(play, &["PLM511", "insert d.plain"]).await?;
    counts(play, "plimsoll.intent", 0).await?;
    at_source(play, &["INSERT INTO d.t VALUES (20, REPEAT('x', 900000))"]).await?;
    caught_up(play).await?;
    counts(play, "d.t WHERE id = 20 AND @@GLOBAL.max_allowed_packet = 1048576", 1).await
}

async fn is_excluded_until_verified(play: &Playground) -> Result<()> {
    // The server's record is enough, without the agent's.
    operator::stop(play, &["s2-agent"], Signal::Kill).await?;
    std::fs::remove_file(play.server("s2")?.agent.log.with_file_name("eligibility.json"))?;
    play.restart("s2-agent").await?;
    caught_up(play).await?;
    for name in REPLICAS {
        has_findings(play, name, &["PLM537"]).await?;
        let read = http::get(&play.server(name)?.agent.http, "/v1/role?is=replica").await?;
        ensure!(read.0 == 503, "{name} serves reads: {read:?}");
    }
    operator::alarm(play, "PLM537", "it's ticket 42").await?;
    operator::not_promotable(play, "s2", "skipped the transaction at LSN").await?;
    fails(play, &["switchover", "--to", "s2"], &["skipped the transaction at LSN"]).await?;
    subcommand(play, &["verify", "--table", "d.altered"]).await?;
    fails(play, &["verify"], &["DIFFERENT"]).await?;
    has_findings(play, "s2", &["PLM532", "PLM537"]).await?;
    at_source(play, &["TRUNCATE d.t", "INSERT INTO d.t VALUES (1, 'one')"]).await?;
    subcommand(play, &["verify"]).await?;
    for name in REPLICAS {
        has_findings(play, name, &[]).await?;
    }
    counts(play, "plimsoll.skipped WHERE cleared_by = 'verify'", 6).await
}

async fn is_promoted_only_when_accepted(play: &Playground) -> Result<()> {
    diverge(play, "DELETE FROM d.t").await?;
    at_source(play, &["DELETE FROM d.t"]).await?;
    for name in REPLICAS {
        stopped(play, name, &[]).await?;
    }
    play.signal("s1", Signal::Kill).await?;
    skip_at_both(play, &["1032", "delete d.t"]).await?;
    for name in REPLICAS {
        has_findings(play, name, &["PLM537"]).await?;
    }
    let status = operator::alarm(play, "PLM742", "skipped the transaction at LSN").await?;
    ensure!(status["source"] == "s1", "{status}");
    ensure!(subcommand(play, &["accept", "--replica", "s3"]).await?.contains("accepted PLM537"));
    ensure!(succeeded(play, "s1").await? == "s3", "only s3 was accepted");
    let accepted = "SELECT COUNT(*) FROM plimsoll.skipped WHERE cleared_by = 'accept'";
    ensure!(sql::number(&play.server("s3")?, accepted).await? == 1, "the override is on record");
    has_findings(play, "s2", &["PLM537"]).await.map(drop)
}
