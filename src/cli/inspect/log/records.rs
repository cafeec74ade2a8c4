//! The flags that say where the log is, for `restore`, `backup-position` and `log undo`.

use std::path::PathBuf;

use anyhow::Context;
use plimsoll_mysql::capture_filter::DEPENDENCIES_FILE;
use plimsoll_mysql_backend::restore::{History, LogDirectory};
use plimsoll_node::config::{AgentPart, ConfigFile};
use tokio::runtime::Runtime;
use wal::ClusterId;

use super::archive::{only_one, place};
use crate::archive::Archive;
use crate::explain::{Code, Coded};
use crate::terminal::default_config;
use crate::terminal::failure::Usage;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Records {
    /// A member's log directory, a copy of one, or the result of `plimsoll log fetch`.
    #[arg(long, value_name = "DIR")]
    pub log: Option<PathBuf>,
    /// The archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR.
    /// With --log, it provides the records that are older than that directory.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// An agent's configuration file, for its log directory, archive and storage credentials.
    /// Default without --log and --archive: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The ID of the cluster. Needed if the archive holds several and there is no log directory.
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// Where to keep the records from the archive meanwhile. Default: $TMPDIR, or /tmp.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
}

impl Records {
    /// `needs_end` refuses a log that has lost its last records.
    pub fn open(
        &self,
        runtime: &Runtime,
        assume_committed: bool,
        needs_end: bool,
    ) -> anyhow::Result<History> {
        let file = match &self.config {
            None if self.log.is_none() && self.archive.is_none() => {
                Some(default_config::existing("--log DIR, --archive URL or --config FILE")?)
            }
            file => file.clone(),
        };
        let agent =
            file.map(|file| ConfigFile::read(&file)?.agent(&[AgentPart::Archive])).transpose()?;
        let configured = agent.as_ref().and_then(|agent| agent.archive.as_ref());
        let has_archive = self.archive.is_some() || configured.is_some();
        let archive =
            has_archive.then(|| place(self.archive.as_deref(), configured)).transpose()?;
        let own =
            agent.as_ref().map(|agent| agent.log_dir()).filter(|dir| !has_archive || dir.exists());
        let dir = self.log.clone().or(own);
        if dir.as_ref().is_some_and(|dir| dir.join("..").join(DEPENDENCIES_FILE).exists()) {
            let text = "the log of `tail --source` or `mirror` has only one database's part of each \
                        transaction. Use the log or the archive of a cluster";
            return Err(Usage(text.to_owned()).into());
        }
        let reader = dir.map(|dir| super::open_copy(&dir, needs_end)).transpose()?;
        let cluster = match (&reader, self.cluster) {
            (Some(reader), Some(cluster)) if reader.cluster() != cluster => {
                let text = format!("the log is of cluster {}, not {cluster}", reader.cluster());
                return Err(Coded::new(Code::OTHER_CLUSTER, text).into());
            }
            (Some(reader), _) => reader.cluster(),
            (None, Some(cluster)) => cluster,
            (None, None) => {
                only_one(runtime, archive.as_ref().context("pass --log or --archive")?)?
            }
        };
        Ok(History {
            cluster,
            log: reader.map(|reader| LogDirectory::new(reader, assume_committed)),
            archive: archive.map(|config| Archive::new(&config, cluster)),
        })
    }

    pub fn temp_dir(&self) -> PathBuf {
        self.temp_dir.clone().unwrap_or_else(std::env::temp_dir)
    }
}
