//! Joining a cluster that has TLS everywhere, a read-only token and an archive; and what seeding may then delete.

use std::fs;
use std::process::Stdio;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::io::AsyncWriteExt;

use super::host::{Host, Outcome, STEP_TIMEOUT, Site, with_logs};
use super::until_status;
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, a_host_joins_with_tls_and_only_listed_databases_are_deleted);

const READ_TOKEN: &str = "a-token-that-only-reads\n";
const CREDENTIALS: &str = "AWS_SECRET_ACCESS_KEY=a=b/c+\n";

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// With the key, which must stay on its host.
    pub pem: String,
}

impl Authority {
    pub fn new(name: &str) -> Result<Authority> {
        let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(Vec::new())?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let pem = params.self_signed(&key)?.pem() + &key.serialize_pem();
        Ok(Authority { issuer: Issuer::new(params, key), pem })
    }

    /// Writes `NAME.pem` and `NAME.key`, and returns the server's options for them.
    pub fn sign(&self, host: &Host, name: &str, address: &str) -> Result<String> {
        let key = KeyPair::generate()?;
        let cert = CertificateParams::new([address.to_owned()])?.signed_by(&key, &self.issuer)?;
        let path = host.home.join(name).display().to_string();
        fs::write(format!("{path}.pem"), cert.pem())?;
        fs::write(format!("{path}.key"), key.serialize_pem())?;
        Ok(format!("ssl_cert={path}.pem\nssl_key={path}.key\nlog_bin=binlog\nbind-address=0.0.0.0"))
    }
}

async fn a_host_joins_with_tls_and_only_listed_databases_are_deleted(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut hosts = [Host::new("db1", &site)?, Host::new("db2", &site)?];
    let done = Box::pin(join(flavor, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn join(flavor: Flavor, [db1, db2]: &mut [Host<'_>; 2]) -> Result<()> {
    let ca = Authority::new("ours")?;
    let options = [ca.sign(db1, "own", "10.77.0.1")?, ca.sign(db2, "own", "10.77.0.2")?];
    tokio::try_join!(
        db1.install_with(flavor, true, &options[0]),
        db2.install_with(flavor, true, &options[1])
    )?;
    db1.value(super::writer::EXISTING_DATA).await?;
    db2.value("CREATE DATABASE old; CREATE TABLE old.t (id INT PRIMARY KEY)").await?;
    init_beside_a_binlog_reader(db1).await?;
    let archive = secure(db1, &ca)?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;

    server_certificates_are_checked(db1).await?;

    let join = db1.run("plimsoll invite").await?.succeeded()?.out + " --yes --overwrite";
    ca.sign(db2, "misnamed", "10.77.0.9")?;
    Authority::new("foreign")?.sign(db2, "foreign", "10.77.0.2")?;
    for (flags, refusal) in [
        ("", "pass --cert and --key"),
        ("--cert own.pem --key foreign.key", "not a usable key"),
        ("--cert foreign.pem --key foreign.key", "signed by the CA of [cluster] tls"),
        ("--cert misnamed.pem --key misnamed.key", "and name 10.77.0.2"),
    ] {
        db2.run(&format!("{join} {flags}")).await?.failed_with(refusal)?;
    }
    ensure!(!db2.home.join("etc").exists());
    db2.run(&format!("{join} --cert own.pem --key own.key")).await?.succeeded()?;
    let written = super::files(db2, "etc")?;
    let config = &written["plimsoll.toml"].1;
    ensure!(config.contains("replica_binlog = true"), "{config}");
    ensure!(config.contains(&archive) && config.contains("verify-ca"), "{config}");
    ensure!(config.contains("read_token_file") && written["http-read-token"].1 == READ_TOKEN);
    ensure!(config.contains("credentials_file") && written["archive-credentials"].1 == CREDENTIALS);
    for (name, (mode, text)) in written.iter().filter(|(name, _)| *name != "plimsoll-db2.json") {
        ensure!(*mode == 0o600 && (name.ends_with("key") || !text.contains("PRIVATE")), "{name}");
    }
    only_listed_databases_are_deleted(db1, db2).await
}

/// Replicas then keep a binlog, also those that join after the reader has gone.
async fn init_beside_a_binlog_reader(db1: &Host<'_>) -> Result<()> {
    let mut reader = tokio::process::Command::new("mariadb-binlog");
    reader.args(["--no-defaults", "--read-from-remote-server", "--stop-never", "--user=root"]);
    reader.arg("--socket").arg(db1.socket()).arg("binlog.000001");
    let _reader = reader.stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let dump = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Binlog Dump'";
    let id: u64 =
        wait::until("it reads", STEP_TIMEOUT, async || Ok(db1.value(dump).await?.parse()?)).await?;
    let said =
        db1.run("plimsoll init --source mysql://root@localhost --yes").await?.succeeded()?.out;
    ensure!(said.contains("replica_binlog = true") && said.contains("more slowly"), "{said}");
    db1.value(&format!("KILL {id}")).await.map(drop)
}

/// Edits the configuration as docs/operate/security.md says. Returns the archive's line.
fn secure(db1: &Host, ca: &Authority) -> Result<String> {
    fs::write(db1.home.join("ca.pem"), &ca.pem)?;
    fs::write(db1.home.join("etc/http-read-token"), READ_TOKEN)?;
    fs::write(db1.home.join("etc/archive.env"), CREDENTIALS)?;
    fs::create_dir(db1.home.join("archive"))?;
    let archive = format!("archive = \"file://{}/archive\"", db1.home.display());
    let tls =
        |ca| format!("tls = {{ {ca} = '../ca.pem', cert = '../own.pem', key = '../own.key' }}");
    let mut config = fs::read_to_string(db1.config())?;
    for (table, keys) in [
        ("[cluster]", tls("ca")),
        ("[http]", tls("client_ca")),
        ("[agent]", format!("{archive}\narchive_credentials_file = 'archive.env'")),
        ("[agent.server]", "tls = 'verify-ca'\ntls_ca = '../ca.pem'".to_owned()),
    ] {
        config = config.replace(table, &format!("{table}\n{keys}"));
    }
    fs::write(db1.config(), config)?;
    Ok(archive)
}

/// The agent connects to 127.0.0.1, which the certificate does not name. "verify-ca" allows only that.
async fn server_certificates_are_checked(db1: &Host<'_>) -> Result<()> {
    fs::write(db1.home.join("foreign.pem"), Authority::new("foreign")?.pem)?;
    let config = fs::read_to_string(db1.config())?;
    for (from, to) in [("verify-ca", "verify-full"), ("tls_ca = '../ca", "tls_ca = '../foreign")] {
        fs::write(db1.home.join("etc/other.toml"), config.replace(from, to))?;
        let Outcome { code, out, err } = db1.run("plimsoll doctor --config etc/other.toml").await?;
        let printed = out + &err;
        ensure!(code != Some(0) && printed.contains("invalid peer certificate"), "{printed}");
    }
    Ok(())
}

/// `join` has listed the database `old`, and the service has not started yet.
async fn only_listed_databases_are_deleted(db1: &Host<'_>, db2: &mut Host<'_>) -> Result<()> {
    let create =
        |name| format!("SET sql_log_bin=0; CREATE DATABASE {name}; CREATE TABLE {name}.t (id INT)");
    db2.value(&create("late")).await?;
    db2.start_service()?;
    db2.logs("holds data in late, whose deletion was not confirmed").await?;
    db2.value("SELECT COUNT(*) FROM late.t, old.t").await?;

    // A database appears while the question is open.
    let mut command = tokio::process::Command::from(db1.command("plimsoll member rebuild db2")?);
    let printed = db1.home.join("rebuild.log");
    command.stdin(Stdio::piped()).stderr(fs::File::create(&printed)?).kill_on_drop(true);
    let mut rebuild = command.spawn()?;
    wait::until("it asks", STEP_TIMEOUT, async || {
        let text = fs::read_to_string(&printed)?;
        ensure!(text.contains("on db2: late, old\n") && text.contains("[y/N]"), "{text}");
        Ok(())
    })
    .await?;
    db2.value(&create("later")).await?;
    rebuild.stdin.take().context("no stdin")?.write_all(b"y\n").await?;
    let (succeeded, text) = (rebuild.wait().await?.success(), fs::read_to_string(&printed)?);
    ensure!(!succeeded && text.contains("holds data in later,"), "{text}");
    db2.value("SELECT COUNT(*) FROM later.t, late.t, old.t").await?;

    // A request without names, as earlier builds stored it, confirms all.
    db2.stop_service().await?;
    let options = r#"{"overwrite":true,"from":null,"max_rate":null,"parallel":null}"#;
    let request = format!(r#"{{"id":7,"options":{options},"started":false}}"#);
    fs::write(db2.home.join("etc/data/agent/seed.json"), request)?;
    db2.start_service()?;
    until_status(db2, "db2 is seeded", |status| status["members"][1]["promotable"] == true).await?;
    ensure!(db2.value("SHOW DATABASES LIKE 'late%'").await?.is_empty());
    db2.run("plimsoll verify").await?.succeeded().map(drop)
}
