//! A URL that works in the stock client works here, and is no less private. One that it refuses is refused.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use super::job::Job;
use super::server::{Kind, PASSWORD, Server};
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::{self, Role, Standalone};
use crate::support::random::Choices;
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn, programs, wait};

/// The ways of the servers' manuals, and some mistakes. `NAME.crt` has the server's chain.
const MAKE_CERTIFICATES: &str = r#"set -e
new='openssl req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
sign() { name=$1 ca=$2 subject=$3; shift 3
  $new -subj /CN=$subject -keyout $name.key | openssl x509 -req -CA $ca.crt -CAkey $ca.key -CAcreateserial -out $name.crt "$@"; }
with() { printf "$1\n" > extensions; echo -extfile extensions; }
$new -x509 -subj /CN=root -keyout root.key -out root.crt
$new -x509 -subj /CN=root -keyout namesake.key -out namesake.crt
openssl req -new -nodes -x509 -subj /CN=localhost -keyout self_signed.key -out self_signed.crt
sign version_1 root localhost
sign forged namesake localhost
sign expired root localhost -days -1
sign named root db $(with subjectAltName=DNS:localhost,IP:127.0.0.1)
sign misnamed root localhost $(with subjectAltName=DNS:db)
sign common_name root localhost $(with basicConstraints=CA:FALSE)
sign middle root middle $(with basicConstraints=critical,CA:TRUE)
sign chained middle localhost; cat middle.crt >> chained.crt
sign below_a_leaf named localhost; cat named.crt >> below_a_leaf.crt
sign client root plimsoll
cat root.crt middle.crt self_signed.crt > all.crt
chmod 600 *.key"#;
const CERTIFICATES: [&str; 9] = [
    "named",
    "self_signed",
    "version_1",
    "chained",
    "common_name",
    "misnamed",
    "forged",
    "expired",
    "below_a_leaf",
];
/// What `tail` and `mirror` say after their logins, since their state directory is the one with the certificates.
const LOGGED_IN: &str = "has other files";
const ENCODED: &str = "reader%27s%20secret";

struct Bench {
    home: TempDir,
    port: u16,
    /// What clients have sent through `port`.
    sent: Arc<Mutex<Vec<u8>>>,
    /// Of the comparisons so far, how many logins were refused, in clear text, and encrypted.
    seen: [usize; 3],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Refused,
    Clear,
    Encrypted,
}

impl Bench {
    async fn before(server: u16) -> Result<Bench> {
        let (home, listener) = (server_directory()?, TcpListener::bind("127.0.0.1:0").await?);
        programs::run(Command::new("sh").args(["-c", MAKE_CERTIFICATES]).current_dir(&home))
            .await?;
        let (port, sent) = (listener.local_addr()?.port(), Arc::<Mutex<Vec<u8>>>::default());
        let record = Arc::clone(&sent);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server, Arc::clone(&record)));
            }
        });
        Ok(Bench { home, port, sent, seen: [0; 3] })
    }

    fn read(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.home.path().join(name))?)
    }

    /// `success` is in the output of a command that has logged in, and `clear` in what a login without TLS sends.
    async fn run(
        &self,
        mut command: Command,
        variables: &[(&str, String)],
        (success, clear): (&str, &str),
    ) -> Result<(Outcome, String)> {
        self.sent.lock().expect("no panic").clear();
        command.current_dir(&self.home).stdin(Stdio::null()).env_clear();
        command.env("HOME", self.home.path()).env("PATH", "/usr/bin:/bin");
        let done = command.envs(variables.iter().cloned()).kill_on_drop(true).output().await?;
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        let is_clear =
            String::from_utf8_lossy(&self.sent.lock().expect("no panic")).contains(clear);
        let outcome = match said.contains(success) {
            false => Outcome::Refused,
            true if is_clear => Outcome::Clear,
            true => Outcome::Encrypted,
        };
        Ok((outcome, said))
    }

    fn compare(
        &mut self,
        what: &str,
        stock: (Outcome, String),
        own: (Outcome, String),
    ) -> Result<()> {
        let is_right =
            if stock.0 == Outcome::Refused { own.0 == stock.0 } else { own.0 >= stock.0 };
        ensure!(is_right, "{what}\nthe stock client: {stock:?}\nPlimsoll: {own:?}");
        ensure!(!own.1.contains("secret"), "{what}: it shows the password: {}", own.1);
        self.seen[stock.0 as usize] += 1;
        Ok(())
    }

    async fn compare_psql(
        &mut self,
        source: &str,
        url: &str,
        variables: &[(&str, String)],
    ) -> Result<()> {
        let mut psql = Command::new("psql");
        psql.args(["-XAtwc", "SELECT 'logged ' || 'in'", url]);
        let stock = self.run(psql, variables, ("logged in", "plimsoll")).await?;
        let mut mirror = Command::new(PLIMSOLL);
        mirror.args(["mirror", source, url, "--state-dir", "."]);
        let own = self.run(mirror, variables, (LOGGED_IN, "plimsoll")).await?;
        self.compare(&format!("{url} with {variables:?}"), stock, own)
    }
}

async fn relay(mut client: TcpStream, port: u16, sent: Arc<Mutex<Vec<u8>>>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let up = async {
        let mut bytes = Vec::with_capacity(4096);
        while from_client.read_buf(&mut bytes).await? > 0 {
            sent.lock().expect("no panic").extend(&bytes);
            to_server.write_all(&std::mem::take(&mut bytes)).await?;
        }
        Ok(())
    };
    tokio::select! {
        done = up => done,
        done = tokio::io::copy(&mut from_server, &mut to_client) => done.map(drop),
    }
}

/// The CA that should accept `certificate`.
fn root_of(certificate: &str) -> &'static str {
    if certificate == "self_signed" { "self_signed.crt" } else { "root.crt" }
}

async fn configure(
    (server, admin): (&Standalone, &tokio_postgres::Client),
    bench: &Bench,
    (certificate, rule): (Option<&str>, &str),
) -> Result<()> {
    for (from, to) in [("crt", "server.crt"), ("key", "server.key")] {
        server.write(to, &bench.read(&format!("{}.{from}", certificate.unwrap_or("named")))?)?;
    }
    server.write("ca.crt", &bench.read("root.crt")?)?;
    server.write("pg_hba.conf", &format!("host all postgres all scram-sha-256\n{rule}\n"))?;
    let loaded = "SELECT pg_conf_load_time()";
    let before = postgres::rows(admin, loaded).await?;
    admin.batch_execute(&format!("ALTER SYSTEM SET ssl={}", certificate.is_some())).await?;
    admin.batch_execute("SELECT pg_reload_conf()").await?;
    // The postmaster tells its backends first, but accepts no connection until it is done.
    wait::until("the server reloads", SOON, async || {
        ensure!(postgres::rows(admin, loaded).await? != before, "not yet");
        Ok(())
    })
    .await
}

async fn postgres_urls() -> Result<()> {
    let (mysql, server) = tokio::try_join!(
        Server::start(Kind::Mariadb, 1, ""),
        Standalone::start(&["ssl_ca_file='ca.crt'"])
    )?;
    mysql.run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT 1 id").await?;
    let source = &format!("mysql://reader:{ENCODED}@127.0.0.1:{}/shop", mysql.port);
    let (mut bench, admin) =
        (Bench::before(server.address.port()).await?, server.connect(Role::Superuser).await?);
    let (port, mut choices) = (bench.port, Choices::new("postgres_urls"));
    let login = |host: &str| format!("postgres://plimsoll:pg-secret@{host}:{port}/app");
    for certificate in CERTIFICATES {
        configure((&server, &admin), &bench, (Some(certificate), "host all all all scram-sha-256"))
            .await?;
        for mode in ["verify-ca", "verify-full", choices.one_of(&["require", "verify-full"])] {
            let host = choices.one_of(&["localhost", "localhost", "127.0.0.1"]);
            let (mut url, mut variables) = (login(host) + "?connect_timeout=20", Vec::new());
            for (name, variable, value) in [
                ("sslmode", "PGSSLMODE", mode),
                ("sslrootcert", "PGSSLROOTCERT", root_of(certificate)),
            ] {
                match choices.pick(0..2) {
                    0 => url += &format!("&{name}={value}"),
                    _ => variables.push((variable, value.to_owned())),
                }
            }
            bench.compare_psql(source, &url, &variables).await.context(certificate)?;
        }
    }
    for (certificate, kind) in [
        (None, "host"),
        (Some("version_1"), "host"),
        (Some("expired"), "hostssl"),
        (Some("named"), "hostnossl"),
    ] {
        let rule = format!("{kind} all all all scram-sha-256");
        configure((&server, &admin), &bench, (certificate, &rule)).await?;
        for query in [
            "",
            "?sslmode=disable",
            "?sslmode=allow",
            "?sslmode=require",
            "?channel_binding=require",
        ] {
            let url = login("localhost") + query;
            bench
                .compare_psql(source, &url, &[])
                .await
                .context(format!("{certificate:?} {kind}"))?;
        }
    }
    configure((&server, &admin), &bench, (Some("version_1"), "hostssl all all all scram-sha-256"))
        .await?;
    Box::pin(passwords_and_variables(&mut bench, source)).await?;
    ensure!(bench.seen.iter().all(|count| *count >= 5), "{:?}", bench.seen);
    Box::pin(mirror_runs(&mut bench, source, (&server, &admin))).await?;
    // Looking for TLS at a server without it is no failed connection, which would count towards blocking this host.
    let aborted = mysql.rows("SHOW GLOBAL STATUS LIKE 'Aborted_connects'").await?;
    ensure!(aborted == ["Aborted_connects|0"], "{aborted:?}");
    Ok(())
}

/// The agent gets the same from its configuration file.
async fn mirror_runs(
    bench: &mut Bench,
    source: &str,
    (server, admin): (&Standalone, &tokio_postgres::Client),
) -> Result<()> {
    let url = format!("postgres://plimsoll:pg-secret@localhost:{}/app", bench.port);
    let rule = "hostssl all all all scram-sha-256 clientcert=verify-full";
    configure((server, admin), bench, (Some("version_1"), rule)).await?;
    bench.compare_psql(source, &url, &[]).await?;
    let at = bench.home.path().display();
    let mut job = Job::new(&format!(
        "mirror {source} {url}?sslmode=verify-full&sslrootcert={at}/root.crt&sslcert={at}/client.crt&sslkey={at}/client.key\
         &channel_binding=require&options=-c%20work_mem%3D5MB"
    ))?;
    job.says("applying changes").await?;
    postgres::expect(admin, "TABLE shop.t", &["1"]).await?;
    job.stop(Signal::Terminate).await
}

async fn passwords_and_variables(bench: &mut Bench, source: &str) -> Result<()> {
    let (port, file) = (bench.port, bench.home.path().join(".pgpass"));
    let url = format!("postgres://plimsoll@localhost:{port}/app");
    for (mode, lines) in [
        (
            0o600,
            format!(
                "# *:*:*:*:a\nlocalhost:1:*:*:a\n*:*:other:*:a\nlocalhost:{port}:app:plimsoll:pg\\-secret:x\r\n"
            ),
        ),
        (0o600, "*:*:*:*:wrong\n*:*:*:*:pg-secret".to_owned()),
        (0o644, "*:*:*:*:pg-secret".to_owned()),
        (0o600, "\\*:*:*:*:wrong\n*:*:*:plimsoll:pg-secret".to_owned()),
    ] {
        fs::write(&file, &lines)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(mode))?;
        bench.compare_psql(source, &url, &[]).await.context(lines)?;
    }
    let service =
        format!("[other]\nport=1\n[app]\nhost=localhost\nport={port}\nuser=plimsoll\ndbname=app\n");
    fs::write(bench.home.path().join(".pg_service.conf"), service)?;
    let text = |name, value: &str| (name, value.to_owned());
    let place =
        [text("PGHOST", "127.0.0.1"), ("PGPORT", port.to_string()), text("PGUSER", "plimsoll")];
    for (url, variables) in [
        (&*url, &[text("PGPASSWORD", "wrong")][..]),
        (&url, &[text("PGPASSWORD", ""), text("PGPORT", "1")]),
        (&url, &[text("PGPASSFILE", "none")]),
        (&format!("{url}?password=pg%2Dsecret"), &[text("PGPASSWORD", "wrong")]),
        ("postgres:///app", &place),
        ("postgres://?service=app", &[text("PGPORT", "1")]),
    ] {
        bench.compare_psql(source, url, variables).await?;
    }
    // The psql of PostgreSQL 15 has no sslrootcert=system.
    for (roots, expected) in [("root.crt", Outcome::Encrypted), ("namesake.crt", Outcome::Refused)]
    {
        let mut mirror = Command::new(PLIMSOLL);
        mirror.args(["mirror", source, &format!("{url}?sslrootcert=system"), "--state-dir", "."]);
        let own =
            bench.run(mirror, &[text("SSL_CERT_FILE", roots)], (LOGGED_IN, "plimsoll")).await?;
        ensure!(own.0 == expected, "{roots}: {own:?}");
    }
    Ok(())
}

async fn compare_mysql(
    bench: &mut Bench,
    server: &Server,
    host: &str,
    options: &[(&str, &str)],
) -> Result<()> {
    let (port, mut client) = (bench.port, server.mysql_client()?);
    client.args(["--no-defaults", "--protocol=tcp", "--get-server-public-key", "-ureader", "-Ne"]);
    client.args(["SELECT CONCAT('logged ', 'in')", &format!("-h{host}"), &format!("-P{port}")]);
    client.args(options.iter().map(|(name, value)| format!("--{name}={value}")));
    let stock =
        bench.run(client, &[("MYSQL_PWD", PASSWORD.to_owned())], ("logged in", "reader")).await?;
    let query: Vec<String> =
        options.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let url = format!("mysql://reader:{ENCODED}@{host}:{port}?{}", query.join("&"));
    let mut tail = Command::new(PLIMSOLL);
    tail.args(["tail", "--source", &url, "--state-dir", "."]);
    let own = bench.run(tail, &[], (LOGGED_IN, "reader")).await?;
    bench.compare(&url, stock, own)
}

async fn present(server: &Server, directory: &Path, certificate: &str) -> Result<()> {
    let at = directory.display();
    server
        .run(&format!(
            "SET GLOBAL ssl_cert='{at}/{certificate}.crt', GLOBAL ssl_key='{at}/{certificate}.key', GLOBAL ssl_ca='{at}/all.crt'; \
             ALTER INSTANCE RELOAD TLS"
        ))
        .await
}

async fn mysql_urls() -> Result<()> {
    let server = Server::start(Kind::Mysql, 1, "").await?;
    server
        .run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, b LONGTEXT)")
        .await?;
    let (mut bench, mut choices) = (Bench::before(server.port).await?, Choices::new("mysql_urls"));
    let directory = bench.home.path().to_owned();
    // MySQL refuses to present the others.
    for certificate in &CERTIFICATES[..6] {
        present(&server, &directory, certificate).await.context(*certificate)?;
        let ca = ("ssl-ca", root_of(certificate));
        let host = choices.one_of(&["localhost", "localhost", "127.0.0.1"]);
        for options in [
            &[ca][..],
            &[ca, ("ssl-mode", "VERIFY_IDENTITY")],
            &[("ssl-ca", "namesake.crt"), ("ssl-mode", choices.one_of(&["VERIFY_CA", "REQUIRED"]))],
        ] {
            compare_mysql(&mut bench, &server, host, options).await.context(*certificate)?;
        }
    }
    present(&server, &directory, "version_1").await?;
    let own = [("ssl-cert", "client.crt"), ("ssl-key", "client.key")];
    for requirement in ["NONE", "SSL", "X509"] {
        server.run(&format!("ALTER USER reader REQUIRE {requirement}")).await?;
        for options in [&[][..], &[("ssl-mode", "DISABLED")], &[("ssl-mode", "REQUIRED")], &own] {
            compare_mysql(&mut bench, &server, "127.0.0.1", options).await.context(requirement)?;
        }
    }
    ensure!(bench.seen.iter().all(|count| *count > 0), "{:?}", bench.seen);

    // The agent's sessions, its snapshot and its binlog stream.
    server
        .run("ALTER USER reader REQUIRE SSL; INSERT INTO shop.t VALUES (1, REPEAT('x', 3000000))")
        .await?;
    let mut job = Job::tail(&format!("reader:{ENCODED}"), server.port, "--snapshot")?;
    job.prints(1).await?;
    server.run("INSERT INTO shop.t VALUES (2, '')").await?;
    job.prints(2).await?;
    job.stop(Signal::Terminate).await?;
    let mut mistyped = Job::new(&format!("tail mysql://reader:{ENCODED}@127.0.0.1"))?;
    mistyped.fails_with("mysql://reader:***@127.0.0.1").await?;
    ensure!(!mistyped.said().contains("secret"), "{}", mistyped.said());
    Ok(())
}

#[test]
fn postgres_urls_work_as_in_psql_long() {
    in_turn("mariadb", TEST_MAX, Box::pin(postgres_urls()));
}

#[test]
fn mysql_urls_work_as_in_mysql() {
    in_turn("mysql", TEST_MAX, Box::pin(mysql_urls()));
}
