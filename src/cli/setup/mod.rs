//! `plimsoll init`, `invite` and `join`: from running servers to a configured cluster.
//!
//! `init` and `join` work in the same order: check, ask, change the server's settings, write the secrets,
//! create the accounts, and write the configuration file last. Each step keeps what an interrupted run
//! left, and a host whose configuration file exists is not changed at all. No server is restarted.
//!
//! `invite` leaves an invitation's hash in the coordinator's directory. `join` presents the invitation to
//! `service`, over TLS with a pinned certificate, and receives the cluster's secrets.

mod accounts;
mod address;
mod binlog_port;
mod certificates;
mod channel;
mod config_text;
mod coordinator_table;
pub(super) mod enable_coordinator;
pub(crate) mod external;
mod files;
mod gtid_trial;
mod inherited;
pub(super) mod init;
pub(crate) mod invitation;
mod invitation_store;
pub(super) mod invite;
pub(super) mod join;
pub(super) mod leave;
mod left_settings;
pub(super) mod login;
pub(super) mod lost_server;
mod option_file;
mod other_servers;
mod plan;
pub(super) mod postgres;
pub(crate) mod postgres_source;
pub(crate) mod postgres_url;
mod prepare;
pub(super) mod protection;
pub(super) mod replacement;
mod replica;
pub(crate) mod service;
mod socket_unit;
pub(super) mod startup;
mod tls;
pub(crate) mod url;

use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::Context;

pub(super) use self::accounts::{new_password, set_agent_password};
use super::inspect::status::clean;
use super::terminal::confirm::confirmed;
use super::terminal::failure::Usage;
use super::terminal::output::{say, say_lines};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};

const DEFAULT_AGENT_PORT: u16 = 7001;

/// The options that `init` and `join` share.
#[derive(Debug, clap::Args)]
struct HostArgs {
    /// File with the password of the URL's account. Default: $PLIMSOLL_PASSWORD; otherwise no
    /// password, and a prompt if the server refuses that.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Change the server's settings and create the accounts without asking.
    #[arg(long)]
    yes: bool,
    /// This member's name. Default: the host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// IP address or host name at which the other hosts reach this one. Default: detected.
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// The agent's port for other members. Its HTTP API gets the next port, and the server's spare
    /// port, if one is added, the port after that.
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_AGENT_PORT, value_parser = first_port())]
    agent_port: u16,
    /// The configuration file to write; the secrets go beside it. Default: $PLIMSOLL_CONFIG, or
    /// /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory for the log and other state. Default: /var/lib/plimsoll, or `data` beside a
    /// configuration file outside /etc/plimsoll.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The option file to write the server's settings to. The server must read it after its other
    /// files. Default: a new file that the server's option file includes.
    #[arg(long, value_name = "FILE")]
    option_file: Option<PathBuf>,
    /// MySQL and MariaDB: whether this server writes what it applies as a replica to its binlog. Default:
    /// true if a native replica or CDC tool reads the binlog, or the first host has it.
    #[arg(long, value_name = "BOOL")]
    replica_binlog: Option<bool>,
    /// MySQL and MariaDB: the port on which the agent serves the log to native replicas and CDC tools, or 0 for none.
    /// Default: 7306, moved along with --agent-port; none if it is taken, or if the first host has none.
    #[arg(long, value_name = "PORT")]
    binlog_port: Option<u16>,
}

/// Prints `lines` under a heading, unless there are none.
fn list(heading: &str, lines: &[impl AsRef<str>]) -> std::io::Result<()> {
    if !lines.is_empty() {
        say_lines(format!("\n{heading}:"))?;
    }
    lines.iter().try_for_each(|line| say(format!("  {}", clean(line.as_ref()))))
}

/// The first of three consecutive ports.
pub(super) fn first_port() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=65_533)
}

impl HostArgs {
    fn member_name(&self) -> Result<MemberName, Usage> {
        let host = || {
            let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            name.trim().split('.').next().unwrap_or_default().to_owned()
        };
        MemberName::new(self.name.clone().unwrap_or_else(host))
            .map_err(|bad| Usage(format!("{bad}; pass another name with --name")))
    }
}

/// Succeeds if `flag` was `given` or the user agrees on a terminal.
pub(super) fn confirm(given: bool, question: &str, flag: &str) -> anyhow::Result<()> {
    if given || std::io::stdin().is_terminal() && confirmed(question)? {
        return Ok(());
    }
    let text = format!("nothing was changed; to go ahead, confirm on a terminal or pass {flag}");
    Err(Coded::new(Code::SETUP_NOT_CONFIRMED, text).into())
}

pub(super) fn server_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::SETUP_SERVER, text)
}

fn host_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::SETUP_HOST, text)
}

fn invitation_refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::INVITATION, text)
}

pub(super) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(Box::pin(work))
}

/// 256 random bits, in hexadecimal.
pub(super) fn random_secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    hash
}
