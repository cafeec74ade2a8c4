//! The durable request to seed this member's server: a file in the agent's data directory.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::Seeding;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use wal::Disk;

use crate::state::Shared;

const FILE: &str = "seed.json";
/// The start time of the server whose power loss has last caused a request.
const LOST_RUN: &str = "seeded-server-start";

/// How to seed a member's server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SeedOptions {
    /// Replace the server's data and accounts, even if it is a working replica.
    pub overwrite: bool,
    /// The databases whose deletion was confirmed. Seeding stops if another one holds data. Default: all with
    /// `overwrite`, otherwise none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub databases: Option<Vec<String>>,
    /// The member whose server is copied. Default: the source.
    pub from: Option<MemberName>,
    /// Bytes of rows per second, before compression. Default: no limit.
    pub max_rate: Option<u64>,
    /// Sessions that load rows, from 1 to 32. Default: 4.
    pub parallel: Option<usize>,
    /// At a PostgreSQL replica: only these tables, as `database.table`. Default: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<String>,
}

impl SeedOptions {
    /// Has the agent seed its server when it next starts as a replica.
    ///
    /// # Errors
    /// `data_dir` cannot be created or written.
    pub fn request(self, data_dir: &Path) -> io::Result<()> {
        Disk::system().create_folders(data_dir).map_err(io::Error::other)?;
        store(data_dir, Some(&Request::new(self)))
    }

    /// Whether the agent has a request to carry out.
    pub fn are_pending(data_dir: &Path) -> bool {
        data_dir.join(FILE).exists()
    }

    /// The databases that may be deleted. `None` stands for all.
    pub(crate) fn confirmed(&self) -> Option<Vec<String>> {
        self.databases.clone().or_else(|| (!self.overwrite).then(Vec::new))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Request {
    /// Distinguishes this request from one that replaces it.
    pub id: u32,
    pub options: SeedOptions,
    /// The server's checkpoint has been marked. If it is valid again, the copy is complete.
    pub started: bool,
    /// Made by the agent, so it confirms only the donor's databases.
    pub after_power_loss: bool,
    /// Rows that equal the donor's may stay. An operator's rebuild first drops every table, since one may be damaged.
    pub keeps_rows: bool,
    /// Made by the agent under `agent.auto_repair`.
    pub repair: bool,
    /// The accounts with these user names are not dropped.
    pub kept_users: BTreeSet<String>,
}

impl Request {
    fn new(options: SeedOptions) -> Request {
        Request { id: rand::random(), options, ..Request::default() }
    }
}

/// Has the agent seed its server when it next starts as a replica. Without `overwrite` it refuses a server that holds
/// data, and leaves a replica of the cluster as it is.
///
/// # Errors
/// `data_dir` cannot be created or written.
pub fn request_seed(data_dir: &Path, overwrite: bool) -> io::Result<()> {
    SeedOptions { overwrite, ..SeedOptions::default() }.request(data_dir)
}

fn store(data_dir: &Path, request: Option<&Request>) -> io::Result<()> {
    let path = data_dir.join(FILE);
    if let Some(request) = request {
        return Disk::system()
            .replace(&path, &serde_json::to_vec(request)?)
            .map_err(io::Error::other);
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => std::fs::File::open(data_dir)?.sync_all(),
    }
}

/// The pending request, if any. Each change is durable before it takes effect.
#[derive(Clone)]
pub(crate) struct Requests {
    data_dir: PathBuf,
    pending: watch::Sender<Option<Request>>,
    last_error: watch::Sender<Option<Coded>>,
    shared: Shared,
}

impl Requests {
    /// A corrupt file counts as a request that overwrites nothing.
    pub fn load(data_dir: &Path, shared: Shared) -> Requests {
        let text = std::fs::read(data_dir.join(FILE)).ok();
        let pending = text.map(|text| serde_json::from_slice(&text).unwrap_or_default());
        let requests = Requests {
            data_dir: data_dir.to_owned(),
            pending: watch::Sender::new(None),
            last_error: watch::Sender::new(None),
            shared,
        };
        requests.announce(pending.as_ref());
        requests.pending.send_replace(pending);
        requests
    }

    pub fn pending(&self) -> Option<Request> {
        self.pending.borrow().clone()
    }

    /// Returns when the pending request is not the one with this id. `None` stands for no request.
    pub async fn other_than(&self, id: Option<u32>) {
        let differs = |now: &Option<Request>| now.as_ref().map(|request| request.id) != id;
        // `self` holds the sender, so the channel cannot close.
        let _ = self.pending.subscribe().wait_for(differs).await;
    }

    /// Replaces the pending request, or with `None` cancels it.
    pub fn set(&self, options: Option<SeedOptions>) -> io::Result<()> {
        self.replace_if(|_| true, options.map(Request::new))
    }

    /// Requests a rebuild, unless an operator has done so. Only once for each `run` of the server, so that it can be canceled.
    pub fn after_power_loss(&self, run: i64) -> io::Result<bool> {
        let (file, run) = (self.data_dir.join(LOST_RUN), run.to_string());
        if std::fs::read_to_string(&file).is_ok_and(|last| last == run) {
            return Ok(false);
        }
        let options =
            SeedOptions { overwrite: true, databases: Some(Vec::new()), ..SeedOptions::default() };
        let request = Request { after_power_loss: true, ..Request::new(options) };
        self.replace_if(|now| now.is_none(), Some(request))?;
        Disk::system().replace(&file, run.as_bytes()).map_err(io::Error::other)?;
        Ok(true)
    }

    /// Requests a repair, unless an operator has requested a rebuild.
    pub fn repair(&self, keeps_rows: bool) -> Result<(), String> {
        let options = SeedOptions { overwrite: true, ..SeedOptions::default() };
        let request = Request { repair: true, keeps_rows, ..Request::new(options) };
        self.replace_if(|now| now.is_none(), Some(request))
            .map_err(|error| format!("cannot write to agent.data_dir: {error}"))
    }

    /// Why the last attempt has failed, even if its request is gone.
    pub fn last_error(&self) -> Option<Coded> {
        self.last_error.borrow().clone()
    }

    pub fn start(&self, request: &Request) -> io::Result<()> {
        self.amend(request.id, |now| now.started = true)
    }

    /// Changes the request `id`, if that is still pending.
    pub fn amend(&self, id: u32, change: impl FnOnce(&mut Request)) -> io::Result<()> {
        let Some(mut changed) = self.pending() else { return Ok(()) };
        change(&mut changed);
        let is_news =
            |now: Option<&Request>| now.is_some_and(|now| now.id == id && *now != changed);
        self.replace_if(is_news, Some(changed.clone()))
    }

    /// Sets [`Request::keeps_rows`] once the request `id` has started.
    pub fn keep_rows(&self, id: u32, keeps_rows: bool) -> io::Result<()> {
        self.amend(id, |now| now.keeps_rows = if now.started { keeps_rows } else { now.keeps_rows })
    }

    pub fn complete(&self, request: &Request) -> io::Result<()> {
        self.replace_if(|now| now.is_some_and(|now| now.id == request.id), None)
    }

    /// This member is the source. What was confirmed for a replica must not destroy what a source has written.
    pub fn drop_unstarted(&self) -> io::Result<()> {
        self.replace_if(|now| now.is_some_and(|now| !now.started), None)
    }

    /// Shows the progress of the request `id`, unless that was replaced.
    pub fn show(&self, id: u32, seeding: Seeding) {
        let pending = self.pending.borrow();
        if pending.as_ref().is_some_and(|request| request.id == id) {
            self.last_error.send_replace(seeding.error.clone());
            self.shared.change(|state| state.seeding = Some(seeding));
        }
    }

    fn replace_if(
        &self,
        applies: impl FnOnce(Option<&Request>) -> bool,
        new: Option<Request>,
    ) -> io::Result<()> {
        let mut stored = Ok(());
        self.pending.send_if_modified(|now| {
            if !applies(now.as_ref()) {
                return false;
            }
            stored = store(&self.data_dir, new.as_ref());
            if stored.is_ok() {
                if !new.as_ref().is_some_and(|request| request.started) {
                    self.announce(new.as_ref());
                }
                *now = new;
            }
            stored.is_ok()
        });
        stored
    }

    fn announce(&self, pending: Option<&Request>) {
        let waiting =
            pending.map(|_| Seeding { phase: "waiting".to_owned(), ..Seeding::default() });
        self.shared.change(|state| state.seeding = waiting);
    }
}
