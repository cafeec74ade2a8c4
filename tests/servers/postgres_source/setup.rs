//! A new user's path from stock PostgreSQL servers to a protected cluster, with the mistakes on the way.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use super::operators;
use super::stock::{NOBODY, Programs, Stock, URL, Writer, with_logs};
use crate::servers::setup::host::{Site, outcome};
use crate::support::operator::all_registered;
use crate::support::{Context, Flavor, Result, ensure, run};

const REPLICATION_RULE: &str = "host replication repl 10.77.0.0/24 scram-sha-256\n";

#[test]
fn from_stock_servers_to_a_protected_cluster_and_back_long() {
    run(Flavor::Mariadb, async |_| {
        let names = ["db1", "db2", "db3", "db4", "db5"];
        let (site, programs) = (Site::new(&names).await?, Programs::find()?);
        let [db1, db2, db3, db4, db5] = names.map(|name| Stock::new(name, &site, &programs));
        let mut hosts = [db1?, db2?, db3?, db4?, db5?];
        let done = Box::pin(whole_path(&mut hosts)).await;
        with_logs(done, &hosts)
    });
}

#[test]
fn a_server_that_admits_only_tls_stays_so() {
    run(Flavor::Mariadb, async |_| {
        let (site, programs) = (Site::new(&["db1", "db2"]).await?, Programs::find()?);
        let mut hosts =
            [Stock::new("db1", &site, &programs)?, Stock::new("db2", &site, &programs)?];
        let done = Box::pin(only_tls(&mut hosts)).await;
        with_logs(done, &hosts)
    });
}

/// Who can connect, and what the application's role can do, is as before `init`, but for the member's own address.
#[test]
fn a_server_is_no_worse_off() {
    run(Flavor::Mariadb, async |_| {
        let (site, programs) = (Site::new(&["db1", "db2"]).await?, Programs::find()?);
        let mut hosts =
            [Stock::new("db1", &site, &programs)?, Stock::new("db2", &site, &programs)?];
        let done = Box::pin(no_worse_off(&mut hosts)).await;
        with_logs(done, &hosts)
    });
}

/// What each attempt of the role `shop` prints, or that it fails. `other` is another host.
async fn abilities(server: &Stock<'_>, other: &Stock<'_>) -> Result<Vec<(String, Option<String>)>> {
    let outside = server.host.address_for_tests()?.to_string();
    let logins =
        [(server, "127.0.0.1"), (server, &outside), (other, "10.77.0.1"), (other, &outside)];
    let actions = [
        "CREATE UNLOGGED TABLE made (n int); INSERT INTO made VALUES (1); DROP TABLE made",
        "CREATE TEMPORARY TABLE made AS SELECT 1",
        "CREATE FUNCTION made() RETURNS int RETURN 1; DROP FUNCTION made",
        "LISTEN made; UNLISTEN made; NOTIFY made",
        "SHOW search_path; SHOW TimeZone; SHOW max_connections; SHOW synchronous_commit",
        "SELECT count(*) FROM pg_authid",
    ];
    let attempts = logins
        .map(|login| (login, "SELECT 1"))
        .into_iter()
        .chain(actions.map(|sql| (logins[0], sql)));
    let mut all = Vec::new();
    for ((from, host), sql) in attempts {
        let login = format!("host={host} user=shop dbname=shop password=shop connect_timeout=5");
        let done = outcome(from.program("psql", &["-XAtqwc", sql, &login])?).await?;
        all.push((
            format!("{} to {host}: {sql}", from.host.name),
            done.succeeded().ok().map(|it| it.out),
        ));
    }
    Ok(all)
}

async fn no_worse_off([db1, db2]: &mut [Stock<'_>; 2]) -> Result<()> {
    tokio::try_join!(db1.install(), db2.install())?;
    db1.sql(&[
        "CREATE ROLE shop LOGIN PASSWORD 'shop'",
        "CREATE DATABASE shop OWNER shop",
        "CREATE TABLE counter (id serial PRIMARY KEY)",
    ])
    .await?;
    let before = abilities(db1, db2).await?;
    ensure!(before.iter().filter(|(_, out)| out.is_some()).count() == 6, "{before:#?}");
    let compare = async |db1: &Stock<'_>, db2: &Stock<'_>, step: &str| {
        let now = abilities(db1, db2).await?;
        ensure!(now == before, "after {step}: {now:#?}, before: {before:#?}");
        Ok(())
    };
    db1.ok(&format!("plimsoll init --source {URL} --yes")).await?;
    db1.pg_ctl("restart").await?;
    compare(db1, db2, "init").await?;
    db1.start_service()?;
    db1.until_status("one host runs", |status| status["healthy"] == true).await?;
    db2.ok(&invite(db1).await?).await?;
    db2.start_service()?;
    db2.host.logs("db2 is seeded and replicating").await?;
    compare(db1, db2, "join").await?;
    db1.ok("plimsoll protect on --force").await?;
    compare(db1, db2, "protect on").await?;
    Box::pin(leave(db1, db2)).await?;
    compare(db1, db2, "leave").await
}

/// db2 has no TLS.
async fn only_tls([db1, db2]: &mut [Stock<'_>; 2]) -> Result<()> {
    tokio::try_join!(db1.install(), db2.install())?;
    let (home, own) = (db1.host.home.join("pg"), rcgen::generate_simple_self_signed([])?);
    let more = format!(
        "ssl=on\nssl_cert_file='{0}/tls.pem'\nssl_key_file='{0}/tls.pem'\nlisten_addresses='*'\n",
        home.display()
    );
    for (name, text) in [
        ("tls.pem", own.cert.pem() + &own.signing_key.serialize_pem()),
        ("pg_hba.conf", "local all all peer\nhostssl all all all scram-sha-256\n".to_owned()),
        ("postgresql.conf", fs::read_to_string(home.join("postgresql.conf"))? + &more),
    ] {
        fs::write(home.join(name), text)?;
        fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o600))?;
        std::os::unix::fs::chown(home.join(name), Some(NOBODY), Some(NOBODY))?;
    }
    db1.pg_ctl("restart").await?;
    db1.ok(&format!("plimsoll init --source {URL} --yes")).await?;
    let password = fs::read_to_string(db1.host.home.join("etc/password"))?;
    for (from, host) in [(&*db1, "127.0.0.1"), (db1, "10.77.0.1"), (db2, "10.77.0.1")] {
        for (mode, is_admitted) in [("disable", false), ("require", true)] {
            let login = format!("host={host} user=plimsoll sslmode={mode}");
            let mut psql = from.program("psql", &["-Xwc", "", &login])?;
            psql.env("PGPASSWORD", password.trim()).env("HOME", &home);
            ensure!(outcome(psql).await?.succeeded().is_ok() == is_admitted, "{login}");
        }
    }
    db1.sql(&["CREATE TABLE counter (id serial PRIMARY KEY)"]).await?;
    db1.start_service()?;
    db1.until_status("one host runs", |status| status["healthy"] == true).await?;
    db2.ok(&invite(db1).await?).await?;
    // Without the key, too, it uses TLS towards another host.
    let config = fs::read_to_string(db2.host.config())?;
    ensure!(config.contains("tls = \"preferred\"\n"), "{config}");
    fs::write(db2.host.config(), config.replace("tls = \"preferred\"\n", ""))?;
    db2.start_service()?;
    db2.host.logs("db2 is seeded and replicating").await?;
    Writer::start(db1)?.reaches(db1, &[db2]).await
}

/// db2 has other data, db3 is a witness, db4 is a native standby, and db5 has no server.
async fn whole_path([db1, db2, db3, db4, db5]: &mut [Stock<'_>; 5]) -> Result<()> {
    tokio::try_join!(db1.install(), db2.install())?;
    db1.sql(&[
        &format!("CREATE TABLESPACE disk LOCATION '{}'", db1.disk.display()),
        "CREATE TABLE counter (id serial PRIMARY KEY) TABLESPACE disk",
        "CREATE UNLOGGED TABLE cache (id int)",
    ])
    .await?;
    db2.sql(&["CREATE DATABASE old"]).await?;
    let hba = db1.host.home.join("pg/pg_hba.conf");
    let rules = fs::read_to_string(&hba)?;
    Box::pin(init(db1)).await?;
    Box::pin(join_other_data(db1, db2)).await?;
    let mut writer = Writer::start(db1)?;
    let witness = db1.ok("plimsoll invite --witnesses 1").await?;
    db3.ok(&witness).await?;
    db3.start_service()?;
    Box::pin(join_native_standby(db1, db4)).await?;
    Box::pin(join_empty_directory(db1, db5)).await?;
    db1.until_status("all vote", |status| {
        let members = status["members"].as_array().into_iter().flatten();
        members.filter(|member| member["standing"] == "counts").count() == 5
    })
    .await?;
    writer.reaches(db1, &[db2, db4]).await?;
    ensure!(fs::read_dir(db5.host.home.join("pg/disk"))?.count() == 1, "db5 lacks the tablespace");
    db1.ok("plimsoll protect on").await?;
    db4.until_sql(operators::SENDER, "7432").await?;
    // The slot of its native replication would keep all WAL from now on.
    db1.until_sql("SELECT count(*) FROM pg_replication_slots WHERE slot_name='native'", "0")
        .await?;
    ensure!(db1.sql(&["SHOW synchronous_standby_names"]).await? == "plimsoll");
    writer.reaches(db1, &[db2, db4]).await?;

    Box::pin(operators::doctor(db1, db2)).await?;
    Box::pin(operators::rewind_and_rebuild(db1, db2)).await?;
    Box::pin(operators::restore_a_backup(db2)).await?;
    let writer = Box::pin(operators::release(db1, db2, writer)).await?;
    Box::pin(operators::detach_and_attach(db1, [db2, db4], writer)).await?;
    db5.stop_service().await?;
    Box::pin(rotate_the_password(db1, [db2, db4])).await?;
    Box::pin(leave(db1, db2)).await?;
    ensure!(fs::read_to_string(&hba)? == rules + REPLICATION_RULE, "pg_hba.conf is not as it was");
    for host in [db3, db4] {
        host.stop_service().await?;
    }
    Box::pin(a_standby_that_has_left_joins_a_new_cluster(db1, db2)).await
}

/// It has the old cluster's role, and gets no WAL.
async fn a_standby_that_has_left_joins_a_new_cluster<'a>(
    db1: &mut Stock<'a>,
    db2: &mut Stock<'a>,
) -> Result<()> {
    db1.ok(&format!("plimsoll init --source {URL} --yes")).await?;
    db1.start_service()?;
    db1.until_status("the new cluster runs", |status| status["healthy"] == true).await?;
    db2.ok(&(invite(db1).await? + " --overwrite")).await?;
    db2.start_service()?;
    Writer::start(db1)?.reaches(db1, &[db2]).await
}

async fn rotate_the_password(db1: &Stock<'_>, standbys: [&Stock<'_>; 2]) -> Result<()> {
    let password = |server: &Stock| fs::read_to_string(server.host.home.join("etc/password"));
    let (old, mut writer) = (password(db1)?, Writer::start(db1)?);
    db1.until_status("all agents have registered", all_registered).await?;
    standbys[0].ok("plimsoll rotate password --yes").await?;
    for server in [db1, standbys[0], standbys[1]] {
        ensure!(password(server)? == password(db1)? && password(server)? != old);
        let mut psql =
            server.program("psql", &["-Xw", "-h", "127.0.0.1", "-U", "plimsoll", "-c", ""])?;
        psql.env("PGPASSWORD", password(db1)?.trim());
        outcome(psql).await?.succeeded()?;
    }
    writer.reaches(db1, &standbys).await
}

/// The other hosts go on running.
async fn leave<'a>(db1: &mut Stock<'a>, db2: &mut Stock<'a>) -> Result<()> {
    let mut writer = Writer::start(db1)?;
    db1.run("plimsoll leave --yes").await?.failed_with("db1 is the source")?;
    for (server, option) in [(&mut *db2, ""), (&mut *db1, "--all")] {
        let command = server.command(&format!("plimsoll leave --yes {option}"))?;
        let leaving = server.host.start_leaving(command).await?;
        server.stop_service().await?;
        leaving.finish().await?;
        ensure!(
            !server.host.config().exists() && !server.host.home.join("etc/data/agent").exists()
        );
    }
    writer.reaches(db1, &[]).await?;
    drop(writer);
    db1.pg_ctl("restart").await?;
    let left = "SELECT rolname FROM pg_roles WHERE rolname LIKE 'plimsoll%' \
                UNION SELECT slot_name FROM pg_replication_slots WHERE slot_name LIKE 'plimsoll%' \
                UNION SELECT name FROM pg_file_settings WHERE setting ~ '(^|=)plimsoll'";
    let left = db1.sql(&["INSERT INTO counter DEFAULT VALUES", left]).await?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

async fn init(db1: &mut Stock<'_>) -> Result<()> {
    let (init, hba) =
        (format!("plimsoll init --source {URL}"), db1.host.home.join("pg/pg_hba.conf"));
    let (rules, started) =
        (fs::read_to_string(&hba)?, db1.sql(&["SELECT pg_postmaster_start_time()"]).await?);
    let findings = db1.ok(&format!("plimsoll doctor --source {URL}")).await?;
    ensure!(
        findings.contains("ALTER SYSTEM SET wal_log_hints") && findings.contains("public.cache"),
        "{findings}"
    );
    db1.run(&format!("{init}?sslmode=require")).await?.failed_with("ssl=off")?;
    db1.run(&init.replace("nobody@", "other@")).await?.failed_with("Peer authentication failed")?;
    let plan = db1.run(&init).await?.failed_with("PLM141")?.out;
    for expected in [
        "listen_addresses = 'localhost,10.77.0.1'",
        "max_slot_wal_keep_size = '",
        "\"plimsoll\" samenet scram-sha-256",
    ] {
        ensure!(plan.contains(expected), "{plan}");
    }
    ensure!(fs::read_to_string(&hba)? == rules && !db1.host.home.join("etc").exists());
    ensure!(db1.sql(&["SELECT count(*) FROM pg_roles WHERE rolname='plimsoll'"]).await? == "0");

    let init = format!("{init} --yes");
    db1.ok(&init).await?;
    let written = (fs::read_to_string(db1.host.config())?, fs::read_to_string(&hba)?);
    ensure!(written.1.ends_with(&rules) && hba.metadata()?.uid() == NOBODY);
    ensure!(db1.ok(&init).await?.contains("nothing was changed"));
    // As after an interruption.
    ensure!(written.0.contains("read_token_file"), "applications have no token: {}", written.0);
    fs::remove_file(db1.host.config())?;
    db1.ok(&init).await?;
    ensure!((fs::read_to_string(db1.host.config())?, fs::read_to_string(&hba)?) == written);
    db1.run(&format!("{init} --config other/p.toml")).await?.failed_with("already has a role")?;

    db1.start_service()?;
    db1.until_status("one host runs", |status| {
        status["healthy"] == true && status["mode"] == "observe"
    })
    .await?;
    ensure!(db1.sql(&["SELECT pg_postmaster_start_time()"]).await? == started);
    ensure!(db1.host.home.join("etc/data/agent/log").metadata()?.uid() == NOBODY);
    Ok(())
}

/// The printed command for a host with a server.
async fn invite(db1: &Stock<'_>) -> Result<String> {
    let printed = db1.ok("plimsoll invite").await?;
    Ok(printed.trim().replace("postgres://postgres@localhost", URL) + " --yes")
}

async fn join_other_data(db1: &Stock<'_>, db2: &mut Stock<'_>) -> Result<()> {
    let join = invite(db1).await?;
    db2.run(&join).await?.failed_with("listen_addresses on db1")?;
    db1.pg_ctl("restart").await?;
    db1.until_status("the source is back", |status| status["healthy"] == true).await?;
    db2.run(&join.replace(URL, "mysql://root@localhost?socket=none"))
        .await?
        .failed_with("PLM577")?;
    db1.run(&format!("{join} --config other/p.toml"))
        .await?
        .failed_with("replication slots of a Plimsoll")?;
    let plan = db2.run(&join).await?.failed_with("--overwrite")?.out;
    ensure!(
        plan.contains("DELETES these databases on it: old\n")
            && !db2.host.home.join("etc").exists(),
        "{plan}"
    );
    db2.ok(&format!("{join} --overwrite")).await?;
    ensure!(db2.ok(&join).await?.contains("nothing was changed"));
    db2.start_service()?;
    db2.host.logs("db2 is seeded and replicating").await?;
    ensure!(
        db2.sql(&["SELECT pg_is_in_recovery(), count(*) FROM pg_database WHERE datname='old'"])
            .await?
            == "t|0"
    );
    Ok(())
}

async fn join_native_standby(db1: &Stock<'_>, db4: &mut Stock<'_>) -> Result<()> {
    let hba = db1.host.home.join("pg/pg_hba.conf");
    fs::write(&hba, fs::read_to_string(&hba)? + REPLICATION_RULE)?;
    db1.sql(&["SELECT pg_reload_conf()", "CREATE ROLE repl LOGIN REPLICATION PASSWORD 'repl'"])
        .await?;
    db4.install_standby(db1).await?;
    let started = db4.sql(&["SELECT pg_postmaster_start_time()"]).await?;
    db4.run(&format!("plimsoll init --source {URL} --yes")).await?.failed_with("is a standby")?;
    db1.sql(&[
        "ALTER SYSTEM SET synchronous_standby_names='FIRST 1 (gone, native)'",
        "SELECT pg_reload_conf()",
    ])
    .await?;
    ensure!(db4.ok(&invite(db1).await?).await?.contains("The standby keeps its data"));
    db4.start_service()?;
    // Taking it over now would make all COMMITs hang.
    db4.host.logs("the source may have synchronous standbys").await?;
    ensure!(db4.sql(&["SELECT pg_postmaster_start_time()"]).await? == started);
    Ok(())
}

async fn join_empty_directory(db1: &Stock<'_>, db5: &mut Stock<'_>) -> Result<()> {
    let target = format!("--data-directory {} --port 5440 --bin-directory", db5.data.display());
    let join = invite(db1).await?.replace(&format!("--server {URL}"), &format!("{target} BIN"));
    let older = db5.host.home.join("postgres");
    fs::write(&older, "#!/bin/sh\necho 'postgres (PostgreSQL) 14.9'\n")?;
    fs::set_permissions(&older, fs::Permissions::from_mode(0o755))?;
    db5.run(&join.replace(" BIN ", " . ")).await?.failed_with("mixed major versions")?;
    ensure!(!db5.data.exists());
    db5.ok(
        &join.replace(" BIN ", &format!(" {} ", db5.programs.bin.to_str().context("not UTF-8")?))
    )
    .await?;
    db5.start_service()?;
    db5.host.logs("db5 is seeded and replicating").await
}
