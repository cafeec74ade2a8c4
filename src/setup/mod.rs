//! The steps of `plimsoll init`, `invite` and `join`: from running servers to a configured cluster.
//!
//! `init` and `join` work in the same order: check, ask, change the server's settings, write the secrets,
//! create the accounts, and write the configuration file last. Each step keeps what an interrupted run
//! left, and a host whose configuration file exists is not changed at all. No server is restarted.
//!
//! `invite` leaves an invitation's hash in the coordinator's directory. `join` presents the invitation to
//! `invitations::service`, over TLS with a pinned certificate, and receives the cluster's secrets.

pub(crate) mod external;
pub(crate) mod host;
pub(crate) mod invitations;
pub(crate) mod mysql;
pub(crate) mod password;
pub(crate) mod postgres_replica;
pub(crate) mod postgres_source;
pub(crate) mod properties;
pub(crate) mod url;

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::Context;

pub(crate) use self::mysql::accounts::{new_password, set_agent_password};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::{say, say_lines};

pub(crate) const DEFAULT_AGENT_PORT: u16 = 7001;

/// The options that `init` and `join` share.
#[derive(Debug, clap::Args)]
pub(crate) struct HostArgs {
    /// File with the password of the URL's account. Default: $PLIMSOLL_PASSWORD; otherwise no
    /// password, and a prompt if the server refuses that.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Change the server's settings and create the accounts without asking.
    #[arg(long)]
    pub(crate) yes: bool,
    /// This member's name. Default: the host name.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// IP address or host name at which the other hosts reach this one. Default: detected.
    #[arg(long, value_name = "HOST")]
    pub(crate) address: Option<String>,
    /// The agent's port for other members. Its HTTP API gets the next port, and the server's spare
    /// port, if one is added, the port after that.
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_AGENT_PORT, value_parser = first_port())]
    pub(crate) agent_port: u16,
    /// The configuration file to write; the secrets go beside it. Default: $PLIMSOLL_CONFIG, or
    /// /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Directory for the log and other state. Default: /var/lib/plimsoll, or `data` beside a
    /// configuration file outside /etc/plimsoll.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// The option file to write the server's settings to. The server must read it after its other
    /// files. Default: a new file that the server's option file includes.
    #[arg(long, value_name = "FILE")]
    pub(crate) option_file: Option<PathBuf>,
    /// MySQL and MariaDB: whether this server writes what it applies as a replica to its binlog. Default:
    /// true if a native replica or CDC tool reads the binlog, or the first host has it.
    #[arg(long, value_name = "BOOL")]
    pub(crate) replica_binlog: Option<bool>,
    /// MySQL and MariaDB: the port on which the agent serves the log to native replicas and CDC tools, or 0 for none.
    /// Default: 7306, moved along with --agent-port; none if it is taken, if the first host has none, or with --external.
    #[arg(long, value_name = "PORT")]
    pub(crate) binlog_port: Option<u16>,
    /// MySQL and MariaDB: the port for applications of the router beside this server, or 0 for none. Its HTTP API
    /// gets the next one. Default: 6446, moved along with --agent-port, or the next free one; none if the inviting
    /// host has none.
    #[arg(long, value_name = "PORT")]
    pub(crate) router_port: Option<u16>,
}

/// Prints `lines` under a heading, unless there are none.
pub(crate) fn list(heading: &str, lines: &[impl AsRef<str>]) -> std::io::Result<()> {
    if !lines.is_empty() {
        say_lines(format!("\n{heading}:"))?;
    }
    lines.iter().try_for_each(|line| say(format!("  {}", clean(line.as_ref()))))
}

/// Checks the table filter of any subcommand.
pub(crate) fn table_filter(text: &str) -> Result<String, String> {
    text.parse::<crate::feed::Tables>().map(|_| text.to_owned()).map_err(|error| error.to_string())
}

/// The first of three consecutive ports.
pub(crate) fn first_port() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=65_533)
}

impl HostArgs {
    pub(crate) fn member_name(&self) -> Result<MemberName, Usage> {
        let host =
            || plimsoll_node::address::host_name().split('.').next().unwrap_or_default().to_owned();
        MemberName::new(self.name.clone().unwrap_or_else(host))
            .map_err(|bad| Usage(format!("{bad}; pass another name with --name")))
    }
}

/// Succeeds if `flag` was `given` or the user agrees on a terminal.
pub(crate) fn confirm(given: bool, question: &str, flag: &str) -> anyhow::Result<()> {
    if given || std::io::stdin().is_terminal() && confirmed(question)? {
        return Ok(());
    }
    let text = format!("nothing was changed; to go ahead, confirm on a terminal or pass {flag}");
    Err(Coded::new(Code::SETUP_NOT_CONFIRMED, text).into())
}

pub(crate) fn server_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::SETUP_SERVER, text)
}

pub(crate) fn host_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::SETUP_HOST, text)
}

pub(crate) fn invitation_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::INVITATION, text)
}

pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(Box::pin(work))
}

/// 256 random bits, in hexadecimal.
pub(crate) fn random_secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    hash
}
