//! The servers have host names. The cluster has its own `/etc/hosts`, and a name server that never answers.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::operator::{self, SOON};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{
    Flavor, Playground, Result, Signal, bail, ensure, http, privileges, run, sql, wait,
};

#[test]
fn the_last_good_address_is_used_on_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let folder = tempfile::tempdir()?;
        let hosts = |line: &str| {
            std::fs::write(folder.path().join("hosts"), format!("127.0.0.1 localhost\n{line}\n"))
        };
        hosts("127.0.0.1 s1.test s2.test")?;
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let name_server = Ipv4Addr::new(127, 53, high, low);
        let play = start(flavor, folder.path(), name_server).await?;
        let routed = Server { port: play.router()?.port, ..play.source()? };
        let over_http = async |sql: &str| {
            let (status, text) =
                http::post(&play.router()?.http, "/v1/query", json!({ "sql": sql })).await?;
            ensure!(status == 200, "{text}");
            Ok(())
        };
        let writes = async |when: &str| {
            let write = "CREATE DATABASE IF NOT EXISTS d";
            wait::until(when, SOON, async || sql::run(&routed, &[write]).await).await?;
            wait::until(when, SOON, async || over_http(write).await).await
        };
        writes("writes by name").await?;

        hosts("")?;
        writes("writes while the name server refuses").await?;
        let _silent = UdpSocket::bind((name_server, 53))?;
        writes("writes while the name server is silent").await?;
        operator::promotable(&play, "s2").await?;
        play.signal("s1", Signal::Kill).await?;
        writes("writes after a failover without DNS").await?;

        let moved = tokio::net::TcpListener::bind((name_server, play.server("s2")?.port)).await?;
        hosts(&format!("{name_server} s2.test"))?;
        let logins = async {
            loop {
                drop(sql::run(&routed, &["DO 0"]).await);
            }
        };
        tokio::select! {
            accepted = moved.accept() => drop(accepted?),
            _ = tokio::time::timeout(SOON, logins) => bail!("the new address is not used"),
        }
        play.end().await
    });
}

async fn start(flavor: Flavor, folder: &Path, name_server: Ipv4Addr) -> Result<Playground> {
    privileges::require_mounts()?;
    std::fs::write(
        folder.join("resolv.conf"),
        format!("nameserver {name_server}\noptions timeout:3 attempts:1\n"),
    )?;
    std::fs::write(folder.join("nsswitch.conf"), "hosts: files dns\n")?;
    let script = r#"for f in hosts resolv.conf nsswitch.conf; do mount --bind "$0/$f" /etc/$f || exit; done; exec "$@""#;
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "--propagation", "private", "sh", "-c", script])
        .arg(folder)
        .arg(PLIMSOLL);
    let arguments = ["--replicas", "1", "--witnesses", "1", "--routers", "1", "--promote", "auto"];
    let play = Playground::start_by(command, flavor, &arguments).await?;
    // s1 cannot be replaced while s2's agent is down.
    operator::stop(&play, &["s2-agent"], Signal::Kill).await?;
    for name in ["s1", "s2"] {
        let agent = format!("{name}-agent");
        operator::edit(&play, &agent, "host = \"127.0.0.1\"", &format!("host = \"{name}.test\""))?;
        play.restart(&agent).await?;
    }
    operator::protected(&play, "s2").await?;
    operator::promotable(&play, "s2").await?;
    play.restart("router-1").await?;
    Ok(play)
}
