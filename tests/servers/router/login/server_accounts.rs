//! With `router.server_accounts`, a client logs in with its account on the servers.

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, Conn, Error};

use super::tls::mariadb_11;
use crate::servers::router::clients::{mysql, run};
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{
    Flavor, Playground, Result, compare, ensure, on_both_flavors, programs, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] the_servers_decide_who_logs_in,
    #[long_on_mysql] a_changed_password_locks_no_account,
}

async fn the_servers_decide_who_logs_in(flavor: Flavor) -> Result<()> {
    let play = crate::servers::router::start(flavor).await?;
    let accounts = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY AUTO_INCREMENT)",
        "CREATE USER ann IDENTIFIED BY 'first pässword', bob IDENTIFIED BY 'bob', nobody",
        "GRANT SELECT, INSERT ON d.* TO ann",
    ];
    sql::run(&play.source()?, &accounts).await?;
    compare::caught_up(&play).await?;
    let mut ann = wait::until("the router serves", SOON, async || {
        Ok(log_in(&play, "ann", "first pässword").await?)
    })
    .await?;
    ann.query_drop("INSERT INTO d.t VALUES ()").await?;
    for (user, password) in [("ann", "wrong"), ("ann", ""), ("unknown", "x"), ("nobody", "x")] {
        refused(log_in(&play, user, password).await, &[1045, 1698])?;
    }
    ensure!(current_user(&mut log_in(&play, "nobody", "").await?).await? == "nobody@%");
    the_command_line_client_logs_in(&play, flavor).await?;
    if flavor == Flavor::Mariadb {
        Box::pin(each_of_several_methods_admits(&play)).await?;
    }

    let mut changed = log_in(&play, "ann", "first pässword").await?;
    let bob = ChangeUserOpts::new().with_user(Some("bob".into())).with_pass(Some("bob".into()));
    changed.change_user(bob).await?;
    ensure!(current_user(&mut changed).await? == "bob@%");
    refused(changed.query_drop("INSERT INTO d.t VALUES ()").await, &[1142])?;

    // The router repeats the login at the new source.
    operator::switchover(&play, "s2").await?;
    wait::until("the open session writes", SOON, async || {
        Ok(ann.query_drop("INSERT INTO d.t VALUES ()").await?)
    })
    .await?;

    let s2 = play.server("s2")?;
    sql::run(&s2, &["ALTER USER ann IDENTIFIED BY 'second'", "ALTER USER bob ACCOUNT LOCK"])
        .await?;
    ensure!(current_user(&mut log_in(&play, "ann", "second").await?).await? == "ann@%");
    refused(log_in(&play, "ann", "first pässword").await, &[1045])?;
    wait::until("the lock applies", SOON, async || {
        refused(log_in(&play, "bob", "bob").await, &[3118, 4151])
    })
    .await?;
    // The listed user is still there.
    crate::servers::router::connect(&play.router()?).await?;
    play.end().await
}

/// Open sessions have the old password, and a replica that lags does not know the new one.
async fn a_changed_password_locks_no_account(flavor: Flavor) -> Result<()> {
    let play = crate::servers::router::start(flavor).await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    let accounts = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "CREATE USER ann IDENTIFIED BY 'old'",
        "GRANT ALL ON d.* TO ann",
    ];
    sql::run(&source, &accounts).await?;
    if flavor == Flavor::Mysql {
        sql::run(&source, &["ALTER USER ann FAILED_LOGIN_ATTEMPTS 4 PASSWORD_LOCK_TIME 1"]).await?;
    } else {
        for server in [&source, &replica] {
            sql::run(server, &["SET GLOBAL max_password_errors = 4"]).await?;
        }
    }
    compare::caught_up(&play).await?;
    let mut pool = Vec::new();
    for _ in 0..20 {
        pool.push(
            wait::until("the router serves", SOON, async || Ok(log_in(&play, "ann", "old").await?))
                .await?,
        );
    }
    let mut lock = sql::connect(&replica).await?;
    lock.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    sql::run(&source, &["ALTER USER ann IDENTIFIED BY 'new'"]).await?;
    let writes = pool.iter_mut().map(|conn| conn.query_drop("DELETE FROM d.t"));
    for outcome in futures_util::future::join_all(writes).await {
        refused(outcome, &[1045])?;
    }
    ensure!(pool[0].ping().await.is_err(), "a pool would keep a session that cannot write");
    drop(pool);
    let reads_at_replica = async || -> Result<bool> {
        let mut conn = log_in(&play, "ann", "new").await?;
        let read = "SELECT /* plimsoll: consistency=eventual */ COUNT(*) FROM d.t";
        conn.query_drop(read).await?;
        let served = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'ann'";
        Ok(sql::number(&replica, served).await? > 0)
    };
    for _ in 0..20 {
        reads_at_replica().await?;
    }
    lock.disconnect().await?;
    compare::caught_up(&play).await?;
    for server in [&source, &replica] {
        sql::open(sql::options(&server.host, server.port, "ann", "new"))
            .await?
            .disconnect()
            .await?;
    }
    wait::until("the replica serves the account again", SOON, async || {
        ensure!(reads_at_replica().await?, "the source serves it");
        Ok(())
    })
    .await?;
    play.end().await
}

async fn log_in(play: &Playground, user: &str, password: &str) -> Result<Conn, Error> {
    let router = play.router().expect("a router");
    // With a timeout given, the driver runs no query after the login, so the session has no server connection yet.
    Conn::new(sql::options(&router.host, router.port, user, password).wait_timeout(Some(600))).await
}

async fn current_user(conn: &mut Conn) -> Result<String> {
    Ok(conn.query_first("SELECT CURRENT_USER()").await?.unwrap_or_default())
}

fn refused<T>(outcome: Result<T, Error>, codes: &[u16]) -> Result<()> {
    let error = outcome.err();
    ensure!(matches!(&error, Some(Error::Server(e)) if codes.contains(&e.code)), "{error:?}");
    Ok(())
}

/// On MySQL, a new account's password travels under TLS or RSA.
/// `IDENTIFIED VIA ... OR ...`: the router admits the passwords that the server admits.
async fn each_of_several_methods_admits(play: &Playground) -> Result<()> {
    let (source, router) = (play.source()?, play.router()?);
    sql::run(&source, &["INSTALL SONAME 'auth_ed25519'"]).await?;
    let methods =
        ["mysql_native_password USING PASSWORD('?')", "ed25519 USING PASSWORD('?')", "unix_socket"];
    let pairs = methods.iter().flat_map(|first| methods.map(|second| (*first, second)));
    for (number, (first, second)) in pairs.take(8).enumerate() {
        let how = format!("{} OR {}", first.replace('?', "one"), second.replace('?', "two"));
        let create = format!("CREATE USER several{number} IDENTIFIED VIA {how}");
        sql::run(&source, &["SET sql_log_bin=0", &create]).await?;
        for (password, is_right) in
            [("one", first.contains('?')), ("two", second.contains('?')), ("wrong", false)]
        {
            for port in [source.port, router.port] {
                let (user, password) = (format!("several{number}"), password.to_owned());
                let mut client =
                    programs::client(&Server { port, user, password, ..source.clone() })?;
                let said = programs::run(client.args(["-e", "SELECT CURRENT_USER()"])).await;
                ensure!(said.is_ok() == is_right, "{how}, port {port}: {said:?}");
            }
        }
        sql::run(&source, &["SET sql_log_bin=0", &format!("DROP USER several{number}")]).await?;
    }
    Ok(())
}

async fn the_command_line_client_logs_in(play: &Playground, flavor: Flavor) -> Result<()> {
    let router = play.router()?;
    for (user, tls) in [("with_tls", true), ("without_tls", false)] {
        sql::run(&play.source()?, &[&format!("CREATE USER {user} IDENTIFIED BY 'secret'")]).await?;
        for (password, expected) in [("-pwrong", "ERROR 1045"), ("-psecret", &format!("{user}@%"))]
        {
            let (mut client, transport) = match (flavor, tls) {
                (Flavor::Mysql, true) => (mysql()?, "--ssl-mode=REQUIRED"),
                (Flavor::Mysql, false) => (mysql()?, "--ssl-mode=DISABLED --get-server-public-key"),
                (Flavor::Mariadb, true) => (mariadb_11()?, "--ssl"),
                (Flavor::Mariadb, false) => (mariadb_11()?, "--skip-ssl"),
            };
            client.arg("--no-defaults").args(transport.split(' ')).args([
                "--protocol=tcp",
                "-h",
                "localhost",
            ]);
            client.args([&format!("-P{}", router.port), "-u", user, password]);
            client.args(["--default-character-set=latin1", "-e", "SELECT CURRENT_USER()"]);
            let output = run(client, b"").await?;
            ensure!(output.contains(expected), "{user} {password}: {output}");
        }
    }
    Ok(())
}
