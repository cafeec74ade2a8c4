//! With `router.server_accounts`, a client logs in with its account on the servers.

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, Conn, Error};

use super::clients::{mysql, run};
use super::tls::{mariadb_11, restart_with};
use crate::support::operator::{self, SOON};
use crate::support::{Family, Playground, Result, compare, ensure, on_both_families, sql, wait};

on_both_families!(the_servers_decide_who_logs_in);

async fn the_servers_decide_who_logs_in(family: Family) -> Result<()> {
    let play = super::start(family).await?;
    restart_with(&play, "server_accounts = true\n").await?;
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
    the_command_line_client_logs_in(&play, family).await?;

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
    super::connect(&play.router()?).await?;
    play.end().await
}

async fn log_in(play: &Playground, user: &str, password: &str) -> Result<Conn, Error> {
    let router = play.router().expect("a router");
    Conn::new(sql::options(&router.host, router.port, user, password)).await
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
async fn the_command_line_client_logs_in(play: &Playground, family: Family) -> Result<()> {
    let router = play.router()?;
    for (user, tls) in [("with_tls", true), ("without_tls", false)] {
        sql::run(&play.source()?, &[&format!("CREATE USER {user} IDENTIFIED BY 'secret'")]).await?;
        for (password, expected) in [("-pwrong", "ERROR 1045"), ("-psecret", &format!("{user}@%"))]
        {
            let (mut client, transport) = match (family, tls) {
                (Family::Mysql, true) => (mysql()?, "--ssl-mode=REQUIRED"),
                (Family::Mysql, false) => (mysql()?, "--ssl-mode=DISABLED --get-server-public-key"),
                (Family::Mariadb, true) => (mariadb_11()?, "--ssl"),
                (Family::Mariadb, false) => (mariadb_11()?, "--skip-ssl"),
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
