//! The servers' own client programs.

use std::fs::File;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use super::playground::Server;
use super::{Context, Flavor, Playground, Result, ensure};

/// The flavor's own client, with what the documentation says.
pub fn client(target: &Server) -> Result<Command> {
    let mut command = tool(target, "usr/bin/mysql", "mariadb")?;
    command.args(["--binary-mode", "--comments", "--max-allowed-packet=1G"]);
    Ok(command)
}

/// One of the server's client programs, with the options to log in.
pub fn tool(target: &Server, mysql: &str, mariadb: &str) -> Result<Command> {
    let running = std::fs::read_to_string(format!("/proc/{}/cmdline", target.pid))?;
    let words: Vec<&str> = running.split('\0').collect();
    // MySQL runs through the loader of its own root.
    let server = words.iter().position(|word| word.ends_with("/usr/sbin/mysqld"));
    let mut command = match server {
        Some(server) if server > 0 => {
            let root = Path::new(words[server]).ancestors().nth(3).context("a root")?;
            let mut command = Command::new(words[0]);
            command.args(&words[1..server]).arg(root.join(mysql));
            command
        }
        _ => Command::new(mariadb),
    };
    command.arg("--no-defaults");
    command.args(["--protocol=tcp", "--host", &target.host, "--port", &target.port.to_string()]);
    command.args(["--user", &target.user]).env("MYSQL_PWD", &target.password);
    Ok(command)
}

/// Runs a program to its end; gives its output, which is the error's text if it fails.
pub async fn run(command: &mut Command) -> Result<String> {
    let done = command.kill_on_drop(true).output().await?;
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    ensure!(done.status.success(), "{}: {said}", done.status);
    Ok(said)
}

/// Dumps the databases as docs/operate/backup-restore.md says, into a file of the playground.
pub async fn dump(
    play: &Playground,
    flavor: Flavor,
    server: &Server,
    arguments: &[&str],
) -> Result<PathBuf> {
    let file = play.dir().join(format!("{}.sql", server.name));
    let position = match flavor {
        Flavor::Mariadb => &["--master-data=2"][..],
        Flavor::Mysql => &["--source-data=2", "--set-gtid-purged=COMMENTED"],
    };
    let mut dump = tool(server, "usr/bin/mysqldump", "mariadb-dump")?;
    dump.args(["--single-transaction", "--routines", "--events", "--add-drop-database"]);
    run(dump.args(position).arg("--result-file").arg(&file).arg("--databases").args(arguments))
        .await?;
    Ok(file)
}

/// Loads a dump with the binlog off.
pub async fn load(server: &Server, dump: &Path) -> Result<()> {
    let mut client = client(server)?;
    run(client.arg("--init-command=SET sql_log_bin=0").stdin(File::open(dump)?)).await.map(drop)
}
