//! The part of `plimsoll init` and `join` that concerns a cluster whose source is PostgreSQL.
//!
//! `source` and `standby` decide whether a server can take that role. `plan` collects the changes that both need: the
//! `settings`, the lines for `pg_hba.conf` (`hba`), and the files for `systemd`. `primary` is what the coordinator
//! sends a joining standby.

pub(crate) mod altered;
pub(crate) mod hba;
pub(crate) mod local_server;
mod login;
mod plan;
pub(crate) mod primary;
pub(crate) mod settings;
pub(crate) mod source;
pub(crate) mod standby;
pub(crate) mod systemd;
pub(crate) mod target;

use std::path::PathBuf;

pub(crate) use self::login::is_same_server;
use super::HostArgs;
use super::host::systemd::unit_name;
use crate::terminal::failure::Usage;

/// The options of `init` and `join` for a server that can be a PostgreSQL source.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[group(id = "postgres_source_options")]
pub(crate) struct Options {
    /// For a PostgreSQL source: the network of the members' hosts, for pg_hba.conf, such as
    /// 10.0.0.0/16, or `all`. Can be repeated. Default: what the source allows, or else `samenet`.
    #[arg(long, value_name = "NETWORK", value_parser = hba::network)]
    allow_from: Vec<String>,
    /// For a PostgreSQL source: the directory of pg_ctl and pg_basebackup. Default: detected.
    #[arg(long, value_name = "DIR")]
    bin_directory: Option<PathBuf>,
    /// For a PostgreSQL source: the systemd unit that starts this host's server, such as
    /// postgresql@18-main. Default: that of the running server.
    #[arg(long, value_name = "UNIT", value_parser = unit_name)]
    postgres_unit: Option<String>,
}

impl Options {
    /// Refuses the options of the other engine. `applies`: the member has such a server.
    pub(crate) fn check(&self, applies: bool, host: &HostArgs) -> Result<(), Usage> {
        let text = if applies && host.option_file.is_some() {
            "--option-file is not for PostgreSQL, whose settings are changed with ALTER SYSTEM"
        } else if !applies && *self != Options::default() {
            "--allow-from, --bin-directory and --postgres-unit are only for a PostgreSQL source and its standbys"
        } else {
            return Ok(());
        };
        Err(Usage(text.to_owned()))
    }

    fn bin_directory(&self) -> std::io::Result<Option<PathBuf>> {
        self.bin_directory.as_deref().map(std::path::absolute).transpose()
    }
}
