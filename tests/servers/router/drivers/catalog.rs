//! The drivers under test: how each one's program is built and started, and what the driver can do.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::support::environment::cache;
use crate::support::{Context, Flavor, Result, ensure};

/// Names the jar of MySQL's Connector/J, which no distribution packages.
const MYSQL_CONNECTOR_J: &str = "PLIMSOLL_TEST_MYSQL_CONNECTOR_J";
const SERVER_PREPARE: &str = "&useServerPrepStmts=true";

/// How an application stops a running statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cancel {
    /// With the id from the handshake. The connection stays open.
    KeepsConnection,
    /// The driver closes the connection.
    ClosesConnection,
    /// The driver has no means: another process sends `KILL QUERY` with the session's `CONNECTION_ID()`.
    FromOutside,
}

/// One driver in one configuration.
pub struct Driver {
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub variable: Option<(&'static str, PathBuf)>,
    pub cancel: Cancel,
    pub has_query_timeout: bool,
}

fn source(file: &str) -> String {
    format!("{}/tests/servers/router/drivers/{file}", env!("CARGO_MANIFEST_DIR"))
}

/// Node's `mariadb`.
pub fn node(flavor: Flavor) -> Result<Driver> {
    Ok(Driver {
        name: "Node mariadb".to_owned(),
        program: "node".into(),
        arguments: vec![source("driver.js")],
        variable: Some(("NODE_PATH", cache()?.join("node/node_modules"))),
        cancel: Cancel::ClosesConnection,
        has_query_timeout: flavor == Flavor::Mariadb,
    })
}

/// mysqli, and PDO with emulated and with server-side prepared statements.
pub fn php() -> [Driver; 3] {
    let variants = [
        ("mysqli", Cancel::KeepsConnection),
        ("pdo", Cancel::FromOutside),
        ("pdo-server-prepare", Cancel::FromOutside),
    ];
    variants.map(|(api, cancel)| Driver {
        name: format!("PHP {api}"),
        program: "php".into(),
        arguments: vec![source("driver.php"), api.to_owned()],
        variable: None,
        cancel,
        has_query_timeout: false,
    })
}

/// Compiles the Go program into `build`.
pub async fn go(build: &Path) -> Result<Driver> {
    let (root, program) = (installed("drivers-sid")?, build.join("driver"));
    let mut command = Command::new(root.join("lib/go/bin/go"));
    command.args(["build", "-o"]).arg(&program).arg(source("driver.go"));
    command.env_remove("GOROOT").env("GOPATH", root.join("share/gocode"));
    command.env("GOCACHE", cache()?.join("go-build"));
    command.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0"), ("GOTOOLCHAIN", "local")]);
    compile(command).await?;
    Ok(Driver {
        name: "go-sql-driver".to_owned(),
        program,
        arguments: Vec::new(),
        variable: None,
        cancel: Cancel::ClosesConnection,
        has_query_timeout: true,
    })
}

/// Compiles the Java program into `build`. Each Connector/J runs with its defaults and with server-side prepared
/// statements.
pub async fn java(build: &Path) -> Result<Vec<Driver>> {
    let jar = |suite: &str, name: &str| -> Result<String> {
        Ok(installed(suite)?.join(format!("share/java/{name}.jar")).display().to_string())
    };
    let version_2 = jar("drivers-bookworm", "mariadb-java-client")?;
    let version_3 = jar("drivers-sid", "mariadb-java-client")?;
    let mut common = vec![build.display().to_string()];
    for name in ["HikariCP", "slf4j-api", "slf4j-nop"] {
        common.push(jar("drivers-bookworm", name)?);
    }
    let common = common.join(":");
    let mut command = Command::new("javac");
    command.args(["-cp", &format!("{version_2}:{common}"), "-d"]).arg(build);
    command.arg(source("Driver.java"));
    compile(command).await?;

    let mut variants = vec![
        ("MariaDB Connector/J 2.7", &version_2, ["mariadb", "own", ""]),
        ("MariaDB Connector/J 2.7", &version_2, ["mariadb", "own", SERVER_PREPARE]),
        ("MariaDB Connector/J 3", &version_3, ["mariadb", "own", ""]),
        ("MariaDB Connector/J 3", &version_3, ["mariadb", "hikari", SERVER_PREPARE]),
    ];
    let mysql = std::env::var(MYSQL_CONNECTOR_J).ok();
    if let Some(jar) = &mysql {
        ensure!(Path::new(jar).is_file(), "{MYSQL_CONNECTOR_J}: {jar} is not a file");
        variants.push(("MySQL Connector/J", jar, ["mysql", "hikari", ""]));
        variants.push(("MySQL Connector/J", jar, ["mysql", "hikari", SERVER_PREPARE]));
    }
    let drivers = variants.into_iter().map(|(name, jar, arguments)| {
        let small_vm = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
        let main = ["-cp", &format!("{jar}:{common}"), "Driver"];
        Driver {
            name: format!("{name}, {} pool{}", arguments[1], arguments[2].replace('&', ", ")),
            program: "java".into(),
            arguments: small_vm.into_iter().chain(main).chain(arguments).map(From::from).collect(),
            variable: None,
            cancel: Cancel::KeepsConnection,
            has_query_timeout: true,
        }
    });
    Ok(drivers.collect())
}

/// The `usr` directory of the Debian packages that xtask has unpacked under this name.
fn installed(name: &str) -> Result<PathBuf> {
    let usr = cache()?.join(name).join("root/usr");
    ensure!(usr.exists(), "{} is missing; run: cargo xtask test --drivers", usr.display());
    Ok(usr)
}

async fn compile(mut command: Command) -> Result<()> {
    let output = command.output().await.with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
