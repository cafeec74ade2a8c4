//! `plimsoll log archive` and `plimsoll log fetch`: a log into object storage, and out of it, by hand.
//! A running agent does both by itself.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{AgentPart, ArchiveConfig, ConfigFile};
use serde_json::json;
use tokio::runtime::Runtime;
use wal::{ClusterId, Incarnation, Log, LogOptions, LogReader, Lsn};

use crate::archive::{self, Archive, Catalog, LEVEL, OBJECT_RAW_BYTES, due_in, proven, reached};
use crate::client::discovery::Discovery;
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::log::PromiseFile;
use crate::terminal::default_config;
use crate::terminal::output::note;

/// A running agent answers at once.
const STATUS: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(super) struct Upload {
    /// An agent's log directory: `log` under its data_dir.
    dir: PathBuf,
    /// The agent's configuration file, with the archive and its credentials. Default:
    /// $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Upload to this URL instead of `agent.archive`, with the same credentials. Needs --config.
    #[arg(long, value_name = "URL", requires = "config")]
    to: Option<String>,
    /// The last record that is known to be committed. Default: ask the running agent. Needs --config.
    #[arg(long, value_name = "LSN", value_parser = super::parse_lsn, requires = "config")]
    through: Option<Lsn>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Fetch {
    /// The log directory to create, or one from an earlier fetch to continue.
    dir: PathBuf,
    /// An agent's configuration file, with the archive and its credentials. Default without
    /// --archive: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR.
    /// Credentials may come from the environment.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// The ID of the cluster to fetch. Needed if the archive holds several.
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// Start at or before this record. Default: the oldest record after the last gap.
    #[arg(long, value_name = "LSN", value_parser = super::parse_lsn)]
    from: Option<Lsn>,
    /// Fetch at least up to this record. Default: the newest.
    #[arg(long, value_name = "LSN", value_parser = super::parse_lsn)]
    through: Option<Lsn>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

impl Fetch {
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// Uploads every sealed segment that is committed and not there yet.
pub(super) fn upload(out: &mut impl Write, args: &Upload) -> anyhow::Result<ExitCode> {
    let file = ConfigFile::read(&default_config::or(args.config.clone())?)?;
    let agent = file.agent(&[AgentPart::Archive])?;
    let config = place(args.to.as_deref(), agent.archive.as_ref())?;
    let mut reader = super::open(&args.dir)?;
    let committed = match args.through {
        Some(through) => through,
        None => committed(file, &reader)?,
    };
    let (runtime, archive) = (runtime()?, Archive::new(&config, reader.cluster()));
    let (mut parcels, mut bytes) = (0, 0);
    let mut upload_due = |reader: &LogReader| -> anyhow::Result<Catalog> {
        let mut catalog = runtime.block_on(archive.list_all())?;
        proven(reader, &archive, &catalog, Some(committed))?;
        while let Some(due) = due_in(reader, &catalog, Some(committed)) {
            let packed =
                reader.archive_object(due.first, due.through, OBJECT_RAW_BYTES, LEVEL, |_| true)?;
            let Some(parcel) = packed else { break };
            runtime.block_on(archive.put(&parcel))?;
            catalog.extend([*parcel.label()]);
            (parcels, bytes) = (parcels + 1, bytes + parcel.bytes().len());
            if !args.json {
                writeln!(out, "records {} to {}", parcel.label().first, parcel.label().last.lsn)?;
                out.flush()?;
            }
        }
        Ok(catalog)
    };
    let first_at_start = reader.first_lsn();
    let catalog = loop {
        let first = reader.first_lsn();
        let error = match upload_due(&reader) {
            Ok(catalog) => break catalog,
            Err(error) => error,
        };
        // The running agent may have removed the segment that was to be read.
        reader = super::open(&args.dir)?;
        if reader.first_lsn() <= first {
            return Err(error);
        }
    };
    if let Some((from, to)) = first_at_start.zip(reader.first_archivable().and_then(Lsn::previous))
    {
        let missing = catalog.reaches(from).map_or(from, |label| label.last.lsn.next());
        if missing <= to {
            note(format!(
                "warning: the agent removed records {missing} to {to} from its log before they were \
                 uploaded; if it has an archive, `plimsoll log fetch` gets them from there"
            ));
        }
    }
    runtime.block_on(archive.note(&catalog))?;
    let through = reached(&reader, &catalog, Some(committed)).map(|label| label.last.lsn);
    if args.json {
        let done = json!({ "archived": through, "parcels": parcels, "bytes": bytes });
        writeln!(out, "{done}")?;
    } else {
        let reached =
            through.map_or("nothing".to_owned(), |through| format!("up to record {through}"));
        writeln!(
            out,
            "{}: uploaded {parcels} objects, {bytes} bytes; archived: {reached}",
            archive.url()
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a log directory, or updates one that never belonged to a member.
pub(super) fn fetch(args: &Fetch) -> anyhow::Result<()> {
    let file = match (&args.config, &args.archive) {
        (Some(file), _) => Some(file.clone()),
        // The default file's storage credentials may be for another archive.
        (None, Some(_)) => None,
        (None, None) => Some(default_config::existing("--config FILE or --archive URL")?),
    };
    let configured = match file {
        Some(file) => ConfigFile::read(&file)?.agent(&[AgentPart::Archive])?.archive,
        None => None,
    };
    let config = place(args.archive.as_deref(), configured.as_ref())?;
    let runtime = runtime()?;
    let _owner = crate::terminal::owner::KeepOwner::of(&args.dir);
    let made = std::fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some());
    let mut log = if made {
        if PromiseFile::new(&wal::Disk::system(), &args.dir).load()?.is_some() {
            let text = format!(
                "{} is a member's log, which its agent keeps up to date; fetch into another directory",
                args.dir.display()
            );
            return Err(Coded::new(Code::LOG_FOLDER, text).into());
        }
        Log::open(&args.dir, LogOptions::default())?
    } else {
        let cluster = match args.cluster {
            Some(cluster) => cluster,
            None => only_one(&runtime, &config)?,
        };
        let incarnation = Incarnation::from_bytes(rand::random());
        Log::create(&args.dir, cluster, incarnation, LogOptions::default())?
    };
    let archive = Archive::new(&config, log.cluster());
    let catalog = runtime.block_on(archive.list_all())?;
    let from = match (args.from, catalog.last()) {
        (Some(from), _) => from,
        (None, Some(last)) => catalog.begins(last.next()),
        (None, None) => {
            return Err(plimsoll_node::Error::from(archive::Gap {
                url: config.url,
                lsn: Lsn::FIRST,
            })
            .into());
        }
    };
    archive::fill((runtime.handle(), &archive), &mut log, from, args.through, |_| true)?;
    Ok(())
}

pub(in crate::cli) fn runtime() -> anyhow::Result<Runtime> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.context("cannot start the runtime")
}

/// The archive location from the command line, or else the configured one.
pub(in crate::cli) fn place(
    named: Option<&str>,
    configured: Option<&ArchiveConfig>,
) -> anyhow::Result<ArchiveConfig> {
    let refused = |text: &str| Coded::new(Code::ARCHIVE_CONFIG, text);
    let Some(url) = named else {
        let none =
            "the configuration has no agent.archive: set it, or pass the URL on the command line";
        return configured.cloned().ok_or_else(|| refused(none).into());
    };
    let wrong = format!(
        "{url:?} is not an archive URL; expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or \
         file:///DIR"
    );
    let named = ArchiveConfig::of(url).ok_or_else(|| refused(&wrong))?;
    let options = configured.map(|configured| configured.options.clone()).unwrap_or_default();
    Ok(ArchiveConfig { options, ..named })
}

pub(in crate::cli) fn only_one(
    runtime: &Runtime,
    config: &ArchiveConfig,
) -> anyhow::Result<ClusterId> {
    let clusters = runtime.block_on(Archive::clusters(config))?;
    if let [cluster] = clusters[..] {
        return Ok(cluster);
    }
    let names: Vec<String> = clusters.iter().map(ClusterId::to_string).collect();
    let text = match names.is_empty() {
        true => format!("{} holds no log", config.url),
        false => format!(
            "{} holds several logs; pass --cluster with one of: {}",
            config.url,
            names.join(", ")
        ),
    };
    Err(Coded::new(Code::ARCHIVE_GAP, text).into())
}

/// Asks the log's running agent for the commit point, which the directory does not record.
fn committed(file: ConfigFile, reader: &LogReader) -> anyhow::Result<Lsn> {
    let unproven = |why: &str| {
        let text = format!(
            "only the running agent knows which records are committed, and {why}: start it (it \
             archives automatically), or pass --through LSN"
        );
        anyhow::Error::from(Coded::new(Code::ARCHIVE_UNPROVEN, text))
    };
    let discovery = Discovery::with_file(&Credentials::default(), file)?;
    let client = discovery.client(STATUS)?;
    let answer = discovery.own_agent().iter().find_map(|at| client.get(at, "/v1/status").ok());
    let answer = answer.ok_or_else(|| unproven("it does not answer"))?;
    let status: serde_json::Value = serde_json::from_str(&answer.text).unwrap_or_default();
    if status["incarnation"] != json!(reader.incarnation()) {
        return Err(unproven("this configuration's agent uses another log directory"));
    }
    let visible = status["visible"].as_u64().and_then(Lsn::new);
    visible.ok_or_else(|| unproven("it does not know yet"))
}
