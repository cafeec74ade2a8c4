//! Programs that applications are made of, at a server and through the router: they say the same.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{start, start_reference};
use crate::support::environment::cache;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, on_both_flavors};

on_both_flavors! {
    #[long_on_mysql] the_command_line_says_the_same,
    #[long_on_mysql] pythons_libraries_say_the_same,
    #[long] nodes_libraries_say_the_same,
}

/// A client that takes longer hangs.
const CLIENT_MAX: Duration = Duration::from_secs(120);

/// Where to log in.
pub struct At<'a> {
    pub host: &'a str,
    pub port: u16,
    pub user: &'a str,
    pub password: &'a str,
}

impl At<'_> {
    /// Through the router there is another port only.
    pub fn server(server: &Server) -> At<'_> {
        let Server { host, port, user, password, .. } = server;
        At { host, port: *port, user, password }
    }
}

const SCRIPT: &str = "\
CREATE DATABASE c; USE c;
CREATE TABLE t (id INT PRIMARY KEY, v TEXT);
INSERT INTO t VALUES (1, 'a'), (2, NULL), (3, 'ü');
SELECT * FROM t ORDER BY id;
SELECT nonsense;
delimiter //
CREATE PROCEDURE p () BEGIN SELECT 1; SELECT 2 FROM DUAL; END //
delimiter ;
CALL p();
SET NAMES latin1; SELECT HEX(v), v FROM t WHERE id = 3;
BEGIN; DELETE FROM t; SELECT COUNT(*) FROM t; ROLLBACK; SELECT COUNT(*) FROM t;
SHOW TABLES; SHOW CREATE TABLE t; EXPLAIN SELECT * FROM t WHERE id = 1;
DROP DATABASE c;
";

async fn the_command_line_says_the_same(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, router) = (play.source()?, play.router()?);
    let direct = At::server(&source);
    let through = At { port: router.port, ..direct };
    for options in [&["--table", "--verbose"][..], &["--quick", "--column-type-info"], &["--xml"]] {
        let expected = command_line(flavor, &direct, options).await?;
        ensure!(expected.contains("nonsense") && expected.len() > 300, "{expected}");
        let said = command_line(flavor, &through, options).await?;
        ensure!(said == expected, "{options:?}:\n{said}\n---- at the server\n{expected}");
    }
    compare::all_equal(&play).await?;
    play.end().await
}

/// Runs the script in the flavor's own client.
async fn command_line(flavor: Flavor, at: &At<'_>, options: &[&str]) -> Result<String> {
    let mut command = match flavor {
        Flavor::Mariadb => Command::new("mariadb"),
        Flavor::Mysql => mysql()?,
    };
    command.args(["--no-defaults", "--force", "--protocol=tcp"]).args(options);
    command.args(["-h", at.host, "-u", at.user, "-P", &at.port.to_string()]);
    command.env("MYSQL_PWD", at.password);
    run(command, SCRIPT.as_bytes()).await
}

/// MySQL's client lives in a root of its own, with its own loader and libraries.
pub fn mysql() -> Result<Command> {
    let root = cache()?.join("mysql");
    let loaders = ["lib64/ld-linux-x86-64.so.2", "usr/lib64/ld-linux-x86-64.so.2"];
    let arm = ["lib/ld-linux-aarch64.so.1", "usr/lib/ld-linux-aarch64.so.1"];
    let loaders = loaders.map(|l| (l, "x86_64-linux-gnu")).into_iter();
    let mut loaders = loaders.chain(arm.map(|l| (l, "aarch64-linux-gnu")));
    let (loader, triplet) =
        loaders.find(|(l, _)| root.join(l).exists()).context("run: cargo xtask servers")?;
    let libraries = format!("{root}/usr/lib/{triplet}:{root}/lib/{triplet}", root = root.display());
    let mut command = Command::new(root.join(loader));
    command.args(["--library-path", &libraries]).arg(root.join("usr/bin/mysql"));
    Ok(command)
}

/// With the libraries that `cargo xtask servers` brings.
pub fn python() -> Result<Command> {
    Ok(Command::new(cache()?.join("python/bin/python")))
}

/// A file or folder in `scripts/`.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/router/scripts").join(name)
}

/// Runs a client to its end; all that it says, and how it ended.
pub async fn run(command: Command, input: &[u8]) -> Result<String> {
    run_within(CLIENT_MAX, command, input).await
}

/// The same for one that may take longer.
pub async fn run_within(max: Duration, mut command: Command, input: &[u8]) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("{command:?}"))?;
    let mut stdin = child.stdin.take().context("no standard input")?;
    let talk = async {
        stdin.write_all(input).await?;
        drop(stdin);
        child.wait_with_output().await
    };
    let done = tokio::time::timeout(max, talk).await.context("the client hangs")??;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(format!("{}\n{}\n{}", text(&done.stdout), text(&done.stderr), done.status))
}

async fn pythons_libraries_say_the_same(flavor: Flavor) -> Result<()> {
    say_the_same(flavor, &["pymysql", "connector", "connector-c", "mysqlclient"], || {
        let mut command = python()?;
        command.arg(script("clients.py"));
        Ok(command)
    })
    .await
}

async fn nodes_libraries_say_the_same(flavor: Flavor) -> Result<()> {
    say_the_same(flavor, &["mysql2", "mariadb"], || {
        let mut command = Command::new("node");
        command.arg(script("clients.js")).env("NODE_PATH", cache()?.join("node/node_modules"));
        Ok(command)
    })
    .await
}

/// Runs a program that takes a library's name and where to log in: at a server, and through the router.
async fn say_the_same(
    flavor: Flavor,
    libraries: &[&str],
    program: impl Fn() -> Result<Command>,
) -> Result<()> {
    let output = async |library: &str, at: &At<'_>| {
        let mut command = program()?;
        command.args([library, at.host, &at.port.to_string(), at.user]);
        command.env("CLIENT_PASSWORD", at.password);
        run(command, b"").await.with_context(|| library.to_owned())
    };
    // LOAD DATA LOCAL is off by default on MySQL.
    let files = ["--server-option", "local_infile=ON"];
    let reference = start_reference(flavor, &files).await?;
    let mut expected = Vec::new();
    for library in libraries {
        let said = output(library, &At::server(&reference.source()?)).await?;
        ensure!(said.ends_with("exit status: 0"), "{library} at the server:\n{said}");
        expected.push(said);
    }
    reference.end().await?;

    let play = Playground::start_pair(flavor, &[&["--routers", "1"], &files[..]].concat()).await?;
    let source = play.source()?;
    let through = At { port: play.router()?.port, ..At::server(&source) };
    for (library, expected) in libraries.iter().zip(expected) {
        same_lines(&output(library, &through).await?, &expected).context((*library).to_owned())?;
    }
    compare::all_equal(&play).await?;
    play.end().await
}

/// Shows the first line that differs, with what came before it.
pub fn same_lines(said: &str, expected: &str) -> Result<()> {
    let (mut said, mut expected) = (said.lines(), expected.lines());
    let mut before = Vec::new();
    loop {
        let (line, wanted) = (said.next(), expected.next());
        ensure!(
            line == wanted,
            "{}\n{}\n---- at the server\n{}",
            before[before.len().saturating_sub(3)..].join("\n"),
            line.unwrap_or("(the end)"),
            wanted.unwrap_or("(the end)"),
        );
        let Some(line) = line else { return Ok(()) };
        before.push(line);
    }
}
