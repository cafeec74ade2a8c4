//! The part of a server's option file that lets its agent decide whether it starts read-only.

use std::path::Path;

use plimsoll_mysql::server::startup::{self, READ_ONLY_OPTIONS, Startup};

use super::option_file;
use crate::server::{Flavor, Session};
use crate::setup::host::files;

/// Stores `wanted`, and makes the option file obey what is stored. `is_replica`: a MariaDB that has lost it starts read-only.
pub(crate) async fn install(
    session: &mut Session,
    option_file: &Path,
    wanted: Startup,
    is_replica: bool,
) -> anyhow::Result<()> {
    startup::store(session, wanted).await?;
    let fixed = READ_ONLY_OPTIONS.map(str::to_owned);
    if session.flavor() == Flavor::Mysql {
        return option_file::edit(option_file, &[], &fixed);
    }
    let own = startup::init_file(option_file);
    let running = session.value("SELECT @@init_file").await?.unwrap_or_default();
    if !running.is_empty() && Path::new(&running) != own {
        // A server has only one, so this host must be told of each change.
        return set_read_only(option_file, wanted == Startup::ReadOnly);
    }
    if !own.exists() {
        files::replace(&own, &startup::init_file_text(is_replica), 0o644, None)?;
    }
    option_file::edit(option_file, &[startup::init_file_option(option_file)], &fixed)
}

/// Takes the decision away from the agent, for a server that leaves the cluster.
pub(crate) fn set_read_only(option_file: &Path, read_only: bool) -> anyhow::Result<()> {
    let (fixed, mut unset) =
        (READ_ONLY_OPTIONS.map(str::to_owned), vec![startup::init_file_option(option_file)]);
    if !read_only {
        unset.extend(fixed.clone());
    }
    option_file::edit(option_file, if read_only { &fixed } else { &[] }, &unset)?;
    // Only now: a server does not start without its `init_file`.
    drop(std::fs::remove_file(startup::init_file(option_file)));
    Ok(())
}

/// Whether this line of an option file is one of these.
pub(crate) fn is_own_line(line: &str) -> bool {
    READ_ONLY_OPTIONS.contains(&line) || line.starts_with("init_file=")
}
