//! The servers' own command-line clients.

use anyhow::Result;
use tokio::process::Command;
use xtask::servers;

use crate::cluster::{Flavor, Server};

/// The name of the client that reads a binlog.
pub fn binlog(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mariadb => "mariadb-binlog",
        Flavor::Mysql => "mysqlbinlog",
    }
}

/// The name of the client that prints tables as SQL.
pub fn dump(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mariadb => "mariadb-dump",
        Flavor::Mysql => "mysqldump",
    }
}

/// The client `name` with the login of `server`, and without TLS.
pub fn command(flavor: Flavor, name: &str, server: &Server) -> Result<Command> {
    let Server { host, port, user, password, .. } = server;
    let mut command = match flavor {
        Flavor::Mariadb => Command::new(name),
        Flavor::Mysql => servers::mysql_client(name)?.into(),
    };
    command.args(["--no-defaults", "--protocol=tcp"]);
    match flavor {
        Flavor::Mariadb => command.arg("--skip-ssl"),
        Flavor::Mysql => command.args(["--ssl-mode=DISABLED", "--get-server-public-key"]),
    };
    command.arg(format!("--host={host}")).arg(format!("--port={port}"));
    command.arg(format!("--user={user}")).arg(format!("--password={password}"));
    Ok(command)
}
