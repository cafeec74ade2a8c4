//! The data directories of a cluster whose source is PostgreSQL.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result};

use super::{DATABASE, Instance, Passwords, user};
use crate::playground::layout::{AGENT_USER, Layout, Server, USER};

/// In addition to those of every PostgreSQL server.
const SETTINGS: &str = "max_slot_wal_keep_size = 8GB";

impl Instance {
    /// Creates the files of a member's server and of its agent. The first server is the primary. The others get an
    /// empty directory, which their agents fill with `pg_basebackup`.
    pub(in crate::playground) fn create_member(
        &self,
        layout: &Layout,
        server: &Server,
        passwords: Passwords<'_>,
    ) -> Result<()> {
        let (work, log) = (server.agent.data_dir(layout), layout.log_of(&server.name));
        let sockets = layout.sockets.as_ref().map(|parent| parent.join(&server.name));
        for directory in [Some(&work), sockets.as_ref()].into_iter().flatten() {
            let created = fs::create_dir(directory);
            created.with_context(|| format!("cannot create {}", directory.display()))?;
            user::give(directory)?;
        }
        // One log, whoever starts the server.
        fs::write(&log, "").with_context(|| format!("cannot create {}", log.display()))?;
        user::give(&log)?;
        symlink(&log, work.join("postgresql.log")).context("cannot link the server's log")?;
        if server.number == 1 {
            return self.create_primary(layout, server, passwords);
        }
        self.create_directories()?;
        plimsoll_agent::request_seed(&work, false).context("cannot request a base backup")?;
        fs::read_dir(&work)?.try_for_each(|entry| user::give(&entry?.path()))
    }

    fn create_primary(
        &self,
        layout: &Layout,
        server: &Server,
        passwords: Passwords<'_>,
    ) -> Result<()> {
        let (megabytes, added) = segment_size(&layout.postgres_options)?;
        let kind = format!("postgresql-source-{megabytes}");
        self.copy_template(&kind, |template| template.initialize_primary(megabytes))?;
        let settings = [vec![SETTINGS.to_owned()], added].concat();
        self.configure(server.listen, passwords, &settings)
    }

    fn initialize_primary(&self, segment_megabytes: u32) -> Result<()> {
        self.initdb(&["--data-checksums", &format!("--wal-segsize={segment_megabytes}")])?;
        let rules = ["all", "replication"].map(|to| format!("host {to} all all scram-sha-256\n"));
        self.replace("pg_hba.conf", &rules.concat())?;
        let roles = format!(
            "CREATE ROLE {USER} LOGIN SUPERUSER\nCREATE ROLE {AGENT_USER} LOGIN SUPERUSER\n\
             CREATE DATABASE {DATABASE} OWNER {USER}\n"
        );
        self.execute("postgres", &roles)
    }
}

/// Only initdb can set `wal_segment_size`. Returns it in megabytes, and the other options.
fn segment_size(options: &[String]) -> Result<(u32, Vec<String>)> {
    let (mut megabytes, mut others) = (16, Vec::new());
    for option in options {
        match option.split_once('=') {
            Some((name, value)) if name.trim() == "wal_segment_size" => {
                let number = value.trim().strip_suffix("MB").and_then(|text| text.parse().ok());
                megabytes = number.with_context(|| {
                    format!("--postgres-option {option}: write the size in MB, such as 1MB")
                })?;
            }
            _ => others.push(option.clone()),
        }
    }
    Ok((megabytes, others))
}
