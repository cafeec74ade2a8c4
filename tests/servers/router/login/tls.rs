//! The servers' command-line clients connect with their defaults, whether or not the router has a certificate.

use tokio::process::Command;

use crate::servers::router::clients::{mysql, run};
use crate::support::environment::cache;
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure};

/// The cluster has a router without `tls`. On MariaDB, version 11.8 is installed.
pub async fn clients_connect_with_their_defaults(play: &Playground, flavor: Flavor) -> Result<()> {
    all_connect(play, flavor).await.context("without router.tls")?;
    let own = rcgen::generate_simple_self_signed(["router.invalid".to_owned()])?;
    let conf = play.dir().join("conf");
    std::fs::write(conf.join("router.pem"), own.cert.pem())?;
    std::fs::write(conf.join("router.key"), own.signing_key.serialize_pem())?;
    restart_with(play, "self_signed_tls = false\n").await?;
    let router = play.router()?;
    let mut client = mysql()?;
    client.args(["--no-defaults", "--ssl-mode=REQUIRED", "-h", &router.host]);
    client.arg(format!("-P{}", router.port));
    let output = run(client, b"").await?;
    ensure!(output.contains("SSL is required"), "with self_signed_tls = false: {output}");

    restart_with(play, "tls = { cert = \"router.pem\", key = \"router.key\" }\n").await?;
    all_connect(play, flavor).await.context("with a self-signed certificate")
}

/// Adds a key to `[router]`, the file's last table.
pub async fn restart_with(play: &Playground, line: &str) -> Result<()> {
    let file = play.dir().join("conf/router-1.toml");
    std::fs::write(&file, std::fs::read_to_string(&file)? + line)?;
    play.signal("router-1", Signal::Kill).await?;
    play.restart("router-1").await
}

async fn all_connect(play: &Playground, flavor: Flavor) -> Result<()> {
    let router = play.router()?;
    let mut clients = vec![mysql()?];
    if flavor == Flavor::Mariadb {
        clients.push(mariadb_11()?);
    }
    for mut client in clients {
        // MariaDB's client skips the verification for 127.0.0.1, but not for this name.
        client.args(["--no-defaults", "--protocol=tcp", "-h", "localhost", "-u", &router.user]);
        client.args([format!("-P{}", router.port), format!("-p{}", router.password)]);
        client.args(["-e", "SELECT 6 * 7 AS answer"]);
        let output = run(client, b"").await?;
        ensure!(output.starts_with("answer\n42\n") && output.ends_with(": 0"), "{output}");
    }
    Ok(())
}

/// It runs with the loader and the libraries of its own distribution.
pub fn mariadb_11() -> Result<Command> {
    let root = cache()?.join("mariadb-11.8/root");
    let libraries = root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    let files = std::fs::read_dir(&libraries).context("run: cargo xtask servers")?;
    let mut loaders =
        files.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("ld-linux"));
    let mut command = Command::new(loaders.next().context("no loader")?.path());
    command.arg("--library-path").arg(libraries).arg(root.join("usr/bin/mariadb"));
    Ok(command)
}
