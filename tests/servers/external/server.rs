//! Servers that Plimsoll has not prepared, and an address that moves between them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::{Arc, Mutex};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use plimsoll::playground::{Installation, ReservedPorts, ServerFlavor, copy_template};
use plimsoll_driver::end_with_this_thread;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::{Context, Flavor, Result, Signal, ensure, footprint, sql, wait};

/// Of every account but root.
pub const PASSWORD: &str = "reader's secret";
/// `reader` has the least privileges, and `admin` all.
const ACCOUNTS: &str = "CREATE USER reader IDENTIFIED BY 'reader''s secret', admin IDENTIFIED BY 'reader''s secret', \
    repl IDENTIFIED BY 'repl'; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader, repl; \
    GRANT ALL ON *.* TO admin";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Mariadb,
    Mysql,
    Mysql57,
}

impl Kind {
    /// The options for native replication by GTID in both directions.
    pub fn gtids(self) -> &'static str {
        match self {
            Kind::Mariadb => "log_slave_updates",
            _ => "log_slave_updates\ngtid_mode=ON\nenforce_gtid_consistency=ON",
        }
    }

    /// The word in `START SLAVE`.
    pub fn replica(self) -> &'static str {
        if self == Kind::Mysql { "REPLICA" } else { "SLAVE" }
    }
}

/// Its binlog has rows, and no column names.
pub struct Server {
    pub kind: Kind,
    pub port: u16,
    /// For the next restart.
    pub environment: Vec<(&'static str, &'static str)>,
    installation: Installation,
    home: TempDir,
    process: Option<Child>,
    _ports: ReservedPorts,
}

impl Server {
    /// `more` are lines for its option file.
    pub async fn start(kind: Kind, server_id: u32, more: &str) -> Result<Server> {
        let version = std::env::var("PLIMSOLL_TEST_VERSION").ok();
        Server::start_version(kind, version.as_deref(), server_id, more).await
    }

    pub async fn start_version(
        kind: Kind,
        version: Option<&str>,
        server_id: u32,
        more: &str,
    ) -> Result<Server> {
        let (installed, flavor) = match kind {
            Kind::Mariadb => (ServerFlavor::Mariadb, Flavor::Mariadb),
            _ => (ServerFlavor::Mysql, Flavor::Mysql),
        };
        let version = if kind == Kind::Mysql57 { Some("5.7") } else { version };
        let (installation, home) = (Installation::find(installed, version)?, server_directory()?);
        copy_template(&installation, &home.path().join("data"))?;
        let mut ports = ReservedPorts::default();
        let port = ports.take()?;
        ports.release(&[port]);
        let small = footprint::arguments(flavor, &["segment ="]).into_iter();
        let small = small.filter(|word| *word != "--server-option").map(|it| format!("loose-{it}"));
        let lines: Vec<String> = installation.needs.iter().cloned().chain(small).collect();
        let log_size = if kind == Kind::Mariadb { "innodb_log_file_size=64M" } else { "" };
        let (at, lines) = (home.path().display(), lines.join("\n"));
        let options = format!(
            "[mysqld]\n{lines}\n{log_size}\ndatadir={at}/data\ntmpdir={at}\nsocket={at}/socket\npid-file={at}/pid\n\
             bind-address=127.0.0.1\nport={port}\nskip-name-resolve\nperformance_schema=OFF\n\
             innodb_buffer_pool_size=64M\nserver_id={server_id}\nlog_bin=binlog\nrelay_log=relay\nbinlog_format=ROW\n\
             general_log=ON\ngeneral_log_file={at}/general.log\n{more}\n"
        );
        fs::write(home.path().join("my.cnf"), options)?;
        let mut server = Server {
            kind,
            port,
            environment: Vec::new(),
            installation,
            home,
            process: None,
            _ports: ports,
        };
        server.restart().await?;
        server.run(&format!("SET sql_log_bin = 0; {ACCOUNTS}")).await?;
        Ok(server)
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // MySQL 5.7 may not start again after a crash that follows RENAME TABLE.
            let signal = if self.kind == Kind::Mysql57 { Signal::Terminate } else { Signal::Kill };
            drop(plimsoll_driver::send(process.id(), signal));
            // Rarely, its shutdown waits forever for a connection that no longer exists. It has flushed by then.
            let began = std::time::Instant::now();
            while matches!(process.try_wait(), Ok(None)) && began.elapsed() < SOON {
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            drop(process.kill());
            drop(process.wait());
        }
    }

    /// Kills it first if it runs.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill();
        let (mut command, log) = (self.installation.server(), self.home.path().join("error.log"));
        command.arg(format!("--defaults-file={}", self.home.path().join("my.cnf").display()));
        command.envs(self.environment.iter().copied());
        end_with_this_thread(&mut command);
        self.process = Some(command.stderr(File::create(&log)?).spawn()?);
        let started = wait::until("the server starts", SOON, async || self.run("DO 1").await);
        started.await.with_context(|| fs::read_to_string(log).unwrap_or_default())
    }

    /// Restarts it with the binlog files in `directory`.
    pub async fn replace_binlog(&mut self, directory: &Path) -> Result<()> {
        self.kill();
        for file in fs::read_dir(directory)? {
            let file = file?;
            fs::copy(file.path(), self.home.path().join("data").join(file.file_name()))?;
        }
        self.restart().await
    }

    /// The `mysql` of its installation, which runs through the same loader as the server.
    pub fn mysql_client(&self) -> Result<tokio::process::Command> {
        let server = self.installation.server();
        let words = [server.get_program()].into_iter().chain(server.get_args()).map(Path::new);
        let mut words: Vec<PathBuf> = words.map(Path::to_owned).collect();
        let at = words.iter().position(|word| word.ends_with("mysqld")).context("no mysqld")?;
        words[at] = words[at].ancestors().nth(2).context("no directory")?.join("bin/mysql");
        let mut client = tokio::process::Command::new(&words[0]);
        client.args(&words[1..=at]);
        Ok(client)
    }

    pub async fn root(&self) -> Result<Conn> {
        let socket = self.home.path().join("socket");
        let options = OptsBuilder::default().socket(socket.to_str()).user(Some("root"));
        sql::open(options.init(vec!["SET NAMES utf8mb4"])).await
    }

    /// Runs statements as root.
    pub async fn run(&self, statements: &str) -> Result<()> {
        let mut root = self.root().await?;
        for statement in statements.split(';') {
            root.query_drop(statement).await.context(statement.to_owned())?;
        }
        Ok(root.disconnect().await?)
    }

    /// Values are joined by `|`.
    pub async fn rows(&self, query: &str) -> Result<Vec<String>> {
        let mut root = self.root().await?;
        let line = |row: mysql_async::Row| {
            let value = |at| row.get::<Option<String>, usize>(at).flatten();
            let values = (0..row.len()).map(|at| value(at).unwrap_or_else(|| "NULL".to_owned()));
            values.collect::<Vec<_>>().join("|")
        };
        let rows = root.query_map(query, line).await.context(query.to_owned())?;
        root.disconnect().await?;
        Ok(rows)
    }

    /// Makes it a read-only native replica.
    pub async fn follow(&self, source: &Server) -> Result<()> {
        let (port, replica) = (source.port, self.kind.replica());
        let login = format!(
            "MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='repl', MASTER_PASSWORD='repl'"
        );
        let change = match self.kind {
            Kind::Mariadb => format!(
                "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE MASTER TO {login}, MASTER_USE_GTID=slave_pos"
            ),
            Kind::Mysql57 => format!("CHANGE MASTER TO {login}, MASTER_AUTO_POSITION=1"),
            Kind::Mysql => format!(
                "CHANGE REPLICATION SOURCE TO {}, SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
                login.replace("MASTER", "SOURCE")
            ),
        };
        self.run(&format!("SET GLOBAL read_only = 1; {change}; START {replica}")).await
    }

    /// Waits until it has replicated everything.
    pub async fn catch_up(&self, source: &Server) -> Result<()> {
        let query = match self.kind {
            Kind::Mariadb => "SELECT @@global.gtid_binlog_pos",
            _ => "SELECT @@global.gtid_executed",
        };
        wait::until("the native replica catches up", SOON, async || {
            let (own, wanted) = (self.rows(query).await?, source.rows(query).await?);
            ensure!(own == wanted, "{own:?} of {wanted:?}");
            Ok(())
        })
        .await
    }

    pub async fn promote(&self) -> Result<()> {
        let replica = self.kind.replica();
        self.run(&format!("STOP {replica}; RESET {replica} ALL; SET GLOBAL read_only = 0")).await
    }

    /// Deletes every binlog file that has a transaction.
    pub async fn purge(&self) -> Result<()> {
        self.run("FLUSH BINARY LOGS").await?;
        // A file stays while a reader or crash recovery needs it.
        wait::until("the binlogs are purged", SOON, async || {
            let files = self.rows("SHOW BINARY LOGS").await?;
            let last = files.last().and_then(|row| row.split('|').next()).context("no file")?;
            self.run(&format!("PURGE BINARY LOGS TO '{last}'")).await?;
            ensure!(files.len() == 1, "{files:?}");
            Ok(())
        })
        .await
    }

    pub fn only_read(&self) -> Result<()> {
        only_read(&self.home.path().join("general.log"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.iter_mut().for_each(|process| drop(process.kill()));
        self.kill();
    }
}

/// Fails unless the general log shows that `reader` and `admin` have read the binlog, and have changed nothing.
pub fn only_read(general_log: &Path) -> Result<()> {
    let log = fs::read(general_log)?;
    let (log, mut ours, mut dumps) = (String::from_utf8_lossy(&log), BTreeSet::new(), 0);
    for line in log.lines() {
        let mut fields = line.splitn(3, '\t').skip(1);
        // MariaDB leaves out the time of all but the first line in a second.
        let line = line.strip_prefix("\t\t").and_then(|rest| rest.split_once('\t'));
        let Some((head, argument)) = line.or(fields.next().zip(fields.next())) else { continue };
        let Some((id, command)) = head.trim().split_once(' ') else { continue };
        match command {
            "Connect" if argument.starts_with("reader@") || argument.starts_with("admin@") => {
                ours.insert(id);
            }
            "Connect" => drop(ours.remove(id)),
            _ if !ours.contains(id) => {}
            "Binlog Dump" | "Binlog Dump GTID" => dumps += 1,
            "Query" | "Prepare" | "Execute" => {
                ensure!(argument.split(';').all(is_reading), "it ran {argument}")
            }
            _ => ensure!(["Quit", "Close stmt"].contains(&command), "it sent {command}"),
        }
    }
    ensure!(dumps > 0, "the general log has no binlog dump");
    Ok(())
}

fn is_reading(statement: &str) -> bool {
    let statement = statement.trim_start_matches([' ', '(', '\n']).to_uppercase();
    let statement = statement.trim_start_matches("SET STATEMENT SQL_MODE='' FOR BEGIN NOT ATOMIC ");
    let starts = ["SELECT", "SHOW", "START TRANSACTION", "SAVEPOINT", "ROLLBACK", "COMMIT", "DO "];
    let lasts =
        ["GLOBAL ", "PERSIST", "PASSWORD", " FOR "].iter().any(|word| statement.contains(word));
    starts.iter().any(|start| statement.starts_with(start))
        || matches!(statement.trim(), "" | "END")
        || statement.starts_with("DECLARE") && statement.contains(" TYPE OF ")
        || statement.starts_with("SET STATEMENT LOCK_WAIT_TIMEOUT=0 FOR SELECT")
        || statement.starts_with("SET STATEMENT TIME_ZONE=@@GLOBAL.TIME_ZONE FOR SELECT")
        || statement.starts_with("XA RECOVER")
        || statement.starts_with("KILL")
        || (statement.starts_with("SET") && !lasts)
}

/// A port that leads to one server at a time, as a provider's host name does.
pub struct Address {
    pub port: u16,
    /// The servers of the next connections. The last one gets all later ones.
    servers: Arc<Mutex<Vec<u16>>>,
}

impl Address {
    pub async fn of(server: &Server) -> Result<Address> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, servers) =
            (listener.local_addr()?.port(), Arc::new(Mutex::new(vec![server.port])));
        let next = Arc::clone(&servers);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut next = next.lock().expect("no panic");
                let port = if next.len() > 1 { next.remove(0) } else { next[0] };
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Ok(Address { port, servers })
    }

    /// Open connections stay where they are.
    pub fn move_to(&self, server: &Server) {
        *self.servers.lock().expect("no panic") = vec![server.port];
    }

    /// Leads to `old` for so many more connections.
    pub fn move_after(&self, connections: usize, old: &Server, new: &Server) {
        *self.servers.lock().expect("no panic") =
            [vec![old.port; connections], vec![new.port]].concat();
    }
}
