//! `socket` in `[agent.server]`: the agent reaches its own server through a Unix socket.

use std::path::PathBuf;

use plimsoll::config::{Config, ServerConfig};
use plimsoll::protocol::login::{Connection, LoginOptions};
use plimsoll::server::Session;

use crate::servers::failover::{finish, follows, succeeded};
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long] commits_apply_and_failover_work, a_localhost_account_logs_in }

fn socket(play: &Playground, server: &str) -> PathBuf {
    play.dir().join(server).join("server.sock")
}

/// Adds the socket and `more` to the configuration of the server's agent.
fn configure(play: &Playground, server: &str, more: &str) -> Result<()> {
    let lines = format!("[agent.server]\nsocket = {:?}\n{more}", socket(play, server));
    operator::edit(play, &format!("{server}-agent"), "[agent.server]\n", &lines)
}

fn connection(play: &Playground, server: &str) -> Result<ServerConfig> {
    let config = Config::load(&operator::config(play, &format!("{server}-agent")))?;
    Ok(config.into_agent()?.server().context("no server")?.connection.clone())
}

/// Waits until the agent has a session that meets `condition`, and none over TCP.
async fn uses_only_the_socket(play: &Playground, name: &str, condition: &str) -> Result<()> {
    let (server, user) = (play.server(name)?, connection(play, name)?.user);
    let count =
        format!("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = '{user}'");
    wait::until("the agent's sessions use the socket", SOON, async || {
        let local = sql::number(&server, &format!("{count} AND {condition}")).await?;
        let tcp = sql::number(&server, &format!("{count} AND HOST <> 'localhost'")).await?;
        ensure!(local > 0 && tcp == 0, "{name}: {local} such sessions, {tcp} over TCP");
        Ok(())
    })
    .await
}

async fn commits_apply_and_failover_work(flavor: Flavor) -> Result<()> {
    const DUMP: &str = "COMMAND LIKE 'Binlog Dump%'";
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    for name in ["s2", "s3", "s1"] {
        configure(&play, name, "")?;
        play.signal(&format!("{name}-agent"), Signal::Kill).await?;
        play.restart(&format!("{name}-agent")).await?;
    }
    ensure!(operator::protected(&play, "").await? == "s1", "the restarts caused a failover");
    let (source, servers) = (play.source()?, play.ready()?.servers);
    let ledger = Ledger::start_following(&source, &servers, 4).await?;
    ledger.grows(100, SOON).await?;
    uses_only_the_socket(&play, "s1", DUMP).await?;
    uses_only_the_socket(&play, "s2", "TRUE").await?;
    let status = http::json(&play.coordinator()?, "/v1/status").await?;
    let mut members = status["members"].as_array().context("no members")?.iter();
    let told = &members.find(|member| member["name"] == "s1").context("no s1")?["server"];
    ensure!(told["host"] == source.host && told["port"] == source.port, "others are told {told}");

    // A killed server leaves its socket file behind.
    play.signal("s1", Signal::Kill).await?;
    let second = succeeded(&play, "s1").await?;
    uses_only_the_socket(&play, &second, DUMP).await?;
    play.restart("s1").await?;
    follows(&play, "s1").await?;
    ledger.grows(100, SOON).await?;

    // As after a shutdown, there is no socket file.
    std::fs::remove_file(socket(&play, &second))?;
    play.signal(&second, Signal::Kill).await?;
    succeeded(&play, &second).await?;
    play.restart(&second).await?;
    follows(&play, &second).await?;
    finish(play, ledger).await
}

async fn a_localhost_account_logs_in(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--replicas", "0"]).await?;
    let (source, user) = (play.source()?, connection(&play, "s1")?.user);
    let account = format!("'{user}'@'localhost'");
    let create = format!("CREATE USER {account} IDENTIFIED BY 'local'");
    sql::run(&source, &[&create, &format!("GRANT ALL ON *.* TO {account}")]).await?;
    // The CA file does not exist, so any attempt at TLS fails.
    configure(&play, "s1", "tls = 'verify-full'\ntls_ca = 'no-such-ca.pem'\n")?;
    let password = play.dir().join("conf/local-password");
    let file = operator::config(&play, "s1-agent");
    operator::edit(&play, "s1-agent", "password_file =", "password_file = 'local-password' #")?;

    std::fs::write(&password, "local \n")?;
    let server = connection(&play, "s1")?;
    let by_driver = Session::open(&server, SOON).await.err().context("wrong password")?;
    let by_us = Box::pin(Connection::connect(&server, &LoginOptions::default())).await;
    for error in [by_driver.to_string(), by_us.err().context("wrong password")?.to_string()] {
        ensure!(error.contains("ends with a space") && error.contains("REQUIRE SSL"), "{error}");
    }
    let checked = operator::plimsoll(&["config", "check", &file.to_string_lossy()]).await?;
    ensure!(checked.contains("agent.server ends with a space"), "{checked}");

    std::fs::write(&password, "local\n")?;
    let server = connection(&play, "s1")?;
    // Empties the cache of MySQL's caching_sha2_password, so that each client does the full exchange.
    sql::run(&source, &["FLUSH PRIVILEGES"]).await?;
    Box::pin(Connection::connect(&server, &LoginOptions::default())).await?;
    sql::run(&source, &["FLUSH PRIVILEGES"]).await?;
    let current = Session::open(&server, SOON).await?.value("SELECT CURRENT_USER()").await?;
    ensure!(current == Some(format!("{user}@localhost")), "{current:?}");

    let mut late = Session::open(&server, SOON).await?;
    late.set_deadline(std::time::Duration::from_millis(100));
    ensure!(late.value("SELECT SLEEP(5)").await.is_err());
    late.set_deadline(SOON);
    let next = late.value("SELECT 'next'").await;
    ensure!(next.is_err(), "a session has taken the late answer to its last statement: {next:?}");

    // While the server answers over TCP, a missing socket file must not count as its death.
    std::fs::remove_file(socket(&play, "s1"))?;
    let error = Session::open(&server, SOON).await.err().context("no socket")?;
    ensure!(error.code().to_string() == "PLM201", "{error}");
    ensure!(error.to_string().contains("s1/server.sock: "), "{error}");
    plimsoll_mysql::reach::LocalProbe::connect(&server).await?.finish();
    play.signal("s1", Signal::Kill).await?;
    let down = plimsoll_mysql::reach::LocalProbe::connect(&server).await.err();
    let down = down.map(|error| error.kind());
    ensure!(down == Some(std::io::ErrorKind::ConnectionRefused), "{down:?}");
    play.end().await
}
