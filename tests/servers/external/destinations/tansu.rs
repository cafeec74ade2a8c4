//! Delivery to Tansu, a real broker, with SCRAM. It does not serve TLS, so a proxy does that.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use plimsoll_driver::end_with_this_thread;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::super::job::Job;
use super::super::server::{Kind, Server};
use super::broker::topic;
use super::copy::{Rows, becomes, query, text};
use super::python::Script;
use crate::support::environment::{cache, server_directory};
use crate::support::operator::SOON;
use crate::support::ports::free_port;
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn, wait};

const PASSWORD: &str = "a=pass word";

#[test]
fn a_restart_of_a_real_broker_loses_nothing_long() {
    in_turn("mariadb", TEST_MAX, Box::pin(restarts()));
}

fn tansu(home: &Path) -> Result<Command> {
    let mut command = Command::new(cache()?.join("tansu/bin/tansu"));
    let log = File::options().create(true).append(true).open(home.join("tansu.log"))?;
    command.env_clear().current_dir(home).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    end_with_this_thread(command.as_std_mut());
    Ok(command)
}

/// Clients are sent to the port `advertised`. If that is another, they must log in.
async fn broker(home: &Path, port: u16, advertised: u16) -> Result<Child> {
    let mut command = tansu(home)?;
    command.args(["broker", "--storage-engine", "sqlite://tansu.db"]);
    command.arg(format!("--listener-url=tcp://127.0.0.1:{port}"));
    command.arg(format!("--advertised-listener-url=tcp://127.0.0.1:{advertised}"));
    command.args((port != advertised).then_some("--authentication"));
    let child = command.spawn().context("start Tansu, which `cargo xtask test --long` installs")?;
    let listens = async || Ok(TcpStream::connect(("127.0.0.1", port)).await.map(drop)?);
    let listens = wait::until("Tansu listens", SOON, listens).await;
    listens.with_context(|| fs::read_to_string(home.join("tansu.log")).unwrap_or_default())?;
    Ok(child)
}

async fn create_topic_and_user(home: &Path, port: u16) -> Result<()> {
    let mut open = broker(home, port, port).await?;
    for arguments in [&["topic", "create", &topic("t")][..], &["user", "create", "cdc", PASSWORD]] {
        let mut command = tansu(home)?;
        let status =
            command.args(arguments).arg(format!("--broker=tcp://127.0.0.1:{port}")).status();
        ensure!(status.await?.success(), "{}", fs::read_to_string(home.join("tansu.log"))?);
    }
    Ok(open.kill().await?)
}

/// Compacts the topic. Fails unless each message is in the partition that Java's client chooses.
fn compacted(reader: &Script) -> Result<Rows> {
    let mut rows = Rows::new();
    for message in reader.lines()? {
        ensure!(message["partition"] == message["java_partition"], "{message}");
        match &message["value"] {
            Value::Null => rows.remove(&message["key"].to_string()),
            value => rows.insert(message["key"].to_string(), text(&value["after"])),
        };
    }
    Ok(rows)
}

async fn restarts() -> Result<()> {
    let (home, inner, outer) = (server_directory()?, free_port()?, free_port()?);
    let arguments = [home.path().display().to_string(), outer.to_string(), inner.to_string()];
    let proxy = Script::start(home, include_str!("tls_proxy.py"), &arguments)?;
    let (home, server) = (proxy.home(), Server::start(Kind::Mariadb, 1, "").await?);
    wait::until("the proxy listens", SOON, async || proxy.lines()).await?;
    create_topic_and_user(home, inner).await?;
    let mut running = broker(home, inner, outer).await?;
    let (ca, file) = (home.join("cert.pem"), home.join("client.properties"));
    let configure = |password: &str, trust: &str| {
        fs::write(
            &file,
            format!(
                "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n{trust}\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username=\"cdc\" password=\"{password}\";"
            ),
        )
    };
    let trust = format!("ssl.truststore.type=PEM\nssl.truststore.location={}", ca.display());
    server
        .run(
            "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v INT); \
                INSERT INTO shop.t SELECT seq, 0 FROM shop.seq_1_to_200",
        )
        .await?;

    configure(PASSWORD, "")?;
    let to = format!("--snapshot --format debezium --to kafka://127.0.0.1:{outer}/cdc");
    let mut tail =
        Job::tail("reader", server.port, &format!("{to} --kafka-config {}", file.display()))?;
    tail.says("certificate verify failed").await?;
    tail.stop(Signal::Kill).await?;
    configure("wrong-password", &trust)?;
    tail.start()?;
    tail.says("waiting for kafka://").await?;
    ensure!(!tail.said().contains("wrong-password"), "{}", tail.said());
    tail.stop(Signal::Kill).await?;
    configure(PASSWORD, &trust)?;
    tail.start()?;

    for round in 1..=3 {
        let settings = json!({
            "api_version": null, "security_protocol": "SASL_SSL", "ssl_cafile": ca, "sasl_mechanism": "SCRAM-SHA-512",
            "sasl_plain_username": "cdc", "sasl_plain_password": PASSWORD,
        });
        let arguments =
            [format!("127.0.0.1:{outer}"), "3".to_owned(), settings.to_string(), topic("t")];
        let reader = Script::start(server_directory()?, include_str!("topics.py"), &arguments)?;
        becomes(server.rows(&query("t")).await?, &tail, || compacted(&reader)).await?;
        tail.running()?;
        if round == 3 {
            break;
        }
        drop(reader);
        server.run("UPDATE shop.t SET v = v + 1").await?;
        running.kill().await?;
        server.run(&format!("UPDATE shop.t SET id = id + 1000 WHERE id % 7 = {round}; \
                             DELETE FROM shop.t WHERE id % 11 = {round}; UPDATE shop.t SET v = v * 3")).await?;
        tail.says("waiting for kafka://").await?;
        running = broker(home, inner, outer).await?;
    }
    Ok(())
}
