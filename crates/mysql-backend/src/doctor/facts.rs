//! The facts collected from one server. Plain data.

use std::collections::BTreeMap;

use plimsoll_mysql::server::{Flavor, Variables};
use serde::{Deserialize, Serialize};

/// What the server is to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Takes writes; its binlog is shipped.
    Source,
    /// Its agent applies.
    Replica,
}

/// A server's settings and sessions, which an agent checks before each epoch.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The server's intended role.
    pub role: Role,
    pub flavor: Flavor,
    /// `@@version`.
    pub version: String,
    /// Running values.
    pub variables: Variables,
    /// Status counters of semi-sync.
    pub status: Variables,
    /// Each variable's value after a restart of the server.
    pub after_restart: BTreeMap<String, AfterRestart>,
    /// Sessions that read the binlog.
    pub readers: Vec<Reader>,
    /// How many acknowledging replicas are ours (0 or 1).
    pub own_clients: u32,
}

impl Facts {
    /// An agent reads the binlog.
    pub fn is_captured(&self) -> bool {
        self.readers.iter().any(|reader| reader.ours)
    }

    /// An agent reads the binlog and no COMMIT waits for it, as in observe mode.
    pub fn is_observed(&self) -> bool {
        self.role == Role::Source && self.is_captured() && self.own_clients == 0
    }
}

/// A variable's value after the server's next start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AfterRestart {
    /// This value: it is persisted, in an option file, on the command line or built in.
    Value(String),
    /// It was set at run time, and what the option file says cannot be seen from here.
    Unknown,
}

/// A session that reads the server's binlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reader {
    /// Its account's name.
    pub user: String,
    /// The client's host and port.
    pub host: String,
    /// It logged in as our account.
    pub ours: bool,
}

/// The facts that only `plimsoll doctor` collects, because they are slow to read.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The agent's account.
    pub account: Account,
    /// The port that is configured for when all connections are in use.
    pub fallback_port: Option<u16>,
    /// Base tables without a primary key.
    pub without_key: Listing,
    /// Base tables of an engine without transactions.
    pub not_transactional: Listing,
    /// Enabled events of definers whom `read_only` does not stop.
    pub privileged_events: Listing,
    /// Accounts, besides ours and the server's own, whom `read_only` does not stop.
    pub writers: Listing,
    /// The sources of native replication into this server. `None` if the account may not list them.
    pub native_sources: Option<Listing>,
}

/// The agent's account and its privileges, including those of its active roles.
#[derive(Debug, Clone, Default)]
pub struct Account {
    /// As the server quotes it: `'user'@'host'`.
    pub grantee: String,
    /// Privileges on `*.*`, upper case.
    pub global: Vec<String>,
    /// Privileges on `plimsoll.*`, upper case.
    pub schema: Vec<String>,
    /// It may grant them.
    pub grant_option: bool,
}

impl Account {
    /// Whether it has this privilege on `*.*`.
    pub fn may(&self, privilege: &str) -> bool {
        has(&self.global, privilege)
    }

    /// Whether it has this privilege on `plimsoll.*`.
    pub(crate) fn may_here(&self, privilege: &str) -> bool {
        has(&self.global, privilege) || has(&self.schema, privilege)
    }
}

fn has(privileges: &[String], wanted: &str) -> bool {
    privileges.iter().any(|privilege| privilege == wanted || privilege == ALL)
}

/// As MariaDB shows all of them.
const ALL: &str = "ALL PRIVILEGES";

/// A count, and the first few names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub count: usize,
    pub first: Vec<String>,
}

/// How many names a [`Listing`] shows.
const SHOWN: usize = 10;

impl Listing {
    pub fn of(names: Vec<String>) -> Listing {
        let count = names.len();
        Listing { count, first: names.into_iter().take(SHOWN).collect() }
    }

    /// `3: a, b, c`
    pub fn text(&self) -> String {
        let more = if self.count > self.first.len() { ", ..." } else { "" };
        format!("{}: {}{more}", self.count, self.first.join(", "))
    }
}
