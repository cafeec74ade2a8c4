//! Where the binlog of a source that died must end, before it starts again.
//!
//! A server that starts after a crash commits whatever its binlog holds, also what was on its way to the
//! quorum and is on no other server. Cut in front of that while it is down, its binlog makes the engine roll
//! back what was only prepared, and the server follows at once (`plimsoll rewind`). That its server was opened is noted
//! beside the log until it follows again: nobody can ask a server that is down.

use std::path::Path;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wal::{BinlogPosition, Disk, Epoch};

use super::demote::{Reigns, end_of};
use super::evidence::Evidence;
use crate::Parts;
use crate::http::server::refuse;

const FILE: &str = "source.json";

/// The server was opened as source, and has not followed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    pub epoch: Epoch,
    pub server_uuid: String,
}

/// What `GET /v1/rewind` answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewind {
    /// Where the binlog must end; `None`: it may stay as it is.
    pub end: Option<BinlogPosition>,
}

/// The whole answer: `plimsoll rewind` needs the evidence to tell what the engine will roll back.
#[derive(Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct RewindAnswer {
    #[serde(flatten)]
    pub rewind: Rewind,
    pub evidence: Option<Evidence>,
}

impl Tenure {
    /// Notes it, durably; before the server is opened.
    pub fn begin(&self, config: &AgentConfig) -> Result<(), wal::Error> {
        let text = serde_json::to_vec(self).expect("plain data");
        Disk::system().replace(&config.data_dir.join(FILE), &text)
    }

    /// It is over; said before the server's checkpoint says so: a binlog that grows again is never cut.
    pub fn end(config: &AgentConfig) -> std::io::Result<()> {
        Evidence::remove(&config.data_dir)?;
        match std::fs::remove_file(config.data_dir.join(FILE)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => std::fs::File::open(&config.data_dir)?.sync_all(),
        }
    }

    /// What is noted in an agent's folder.
    pub fn load(folder: &Path) -> Result<Option<Tenure>, wal::Error> {
        let text = Disk::system().read(&folder.join(FILE))?;
        // One that cannot be read was never finished: then the server was not opened.
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
    }
}

/// Where the binlog of this member's server must end.
pub(crate) async fn rewind(State(parts): State<Parts>) -> Response {
    let tenure = match Tenure::load(&parts.config.data_dir) {
        Ok(Some(tenure)) => tenure,
        Ok(None) => return Json(Rewind { end: None }).into_response(),
        Err(error) => return refuse(StatusCode::INTERNAL_SERVER_ERROR, Code::LOG_IO, error),
    };
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let visible = parts.log.progress().borrow().visible;
    let reigns = visible
        .map(|visible| end_of(parts.log.reader(), tenure.epoch, &tenure.server_uuid, visible));
    match reigns.transpose() {
        Ok(Some(Reigns::Over(end))) => {
            let rewind = Rewind { end: end.map(|end| end.context.position) };
            let evidence = Some(Evidence::of_epoch(&parts, tenure.epoch));
            Json(RewindAnswer { rewind, evidence }).into_response()
        }
        // It goes on as the source: what is on its way is shipped.
        Ok(_) if source.as_ref() == Some(&parts.config.name) => {
            parts.shared.change(|state| {
                if std::mem::take(&mut state.gone) {
                    state.goes_on = Some(Instant::now());
                }
            });
            Json(Rewind { end: None }).into_response()
        }
        Ok(_) => {
            let why =
                "another source is taking over, and its start is not known to be committed yet";
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::REWIND, why)
        }
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.code(), causes(&error)),
    }
}
