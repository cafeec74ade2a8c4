//! `plimsoll detach` and `plimsoll attach`: servers go over to native replication, and come back from it.
//!
//! In: what the verb asks, one server after another. Out: a replica that replicates natively from exactly where its
//! applier stood, and the reverse; a source whose COMMITs wait for nobody. Writes go on.
//!
//! While replicas go or come, the source is shipped and its COMMITs wait for nobody ([`Grip::Loose`]): no quorum of
//! appliers is missed, no backlog is waited for, and whatever was acknowledged before is in every server that goes.
//!
//! Invariants: a server has one master of its rows. Whoever applies sees native replication at the server, and
//! keeps off (`apply/worker.rs`): so that alone says whose a replica is, also after a crash at any point. How the
//! source is held stands in a file beside the log: nothing at the server would tell a restarted agent.

pub(crate) mod account_check;
mod replica;
mod source;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Upstream;
use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::config::{AgentConfig, AgentServer};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Disk, Lsn};

use crate::http::server::refuse;
use crate::state::shared::Topic;
use crate::{Error, Parts};

/// Beside the log of a source whose COMMITs do not wait for the quorum.
const FILE: &str = "native";

fn refused<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Native { why: why.into() })
}

/// Body of `POST /v1/native`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case", deny_unknown_fields)]
pub enum Ask {
    /// The source: no COMMIT waits from now on, and it is shipped as before.
    Release,
    /// The source: what it has executed, and which record of the log that is; nothing where it was handed back.
    Place,
    /// A replica: replicate natively from now on.
    Follow {
        /// From whom.
        upstream: Upstream,
        /// What that had at some record; the replica finds its own place from there.
        from: Place,
    },
    /// The source: leave it alone.
    Leave,
    /// Whoever was handed back, or never was ours: take it. No COMMIT waits for that.
    Take,
    /// The source: COMMITs wait for the quorum from now on.
    Hold,
}

/// The source at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The source.
    pub member: MemberName,
    /// With `ack = "applied"`: so many servers have to apply a transaction before its COMMIT returns, the source among
    /// them.
    pub appliers: usize,
    /// Every transaction up to this record, and no other, is meant.
    pub lsn: Lsn,
    /// Their names; empty where they have none.
    pub gtids: String,
    /// The end of the last one in the source's binlog.
    pub position: BinlogPosition,
}

/// What became of it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Done {
    /// For a person.
    pub done: String,
}

/// How the source's server is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grip {
    /// Its COMMITs wait for the quorum.
    Firm,
    /// It is shipped, and its COMMITs wait for nobody.
    Loose,
    /// It was handed back.
    Gone,
}

impl Grip {
    const LOOSE: &'static str = "loose";

    fn read(file: &Path) -> Grip {
        match std::fs::read_to_string(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Grip::Firm,
            Ok(text) if text == Grip::LOOSE => Grip::Loose,
            // Whatever it is: a server that is left alone is not opened by mistake.
            _ => Grip::Gone,
        }
    }
}

/// Who has this member's server.
#[derive(Clone)]
pub(super) struct Custody {
    /// The applier is to keep off for a moment.
    off: watch::Sender<bool>,
    grip: watch::Sender<Grip>,
    file: PathBuf,
    /// One at a time.
    turn: Arc<Mutex<()>>,
    /// Whoever switches semi-sync has it: a reign that begins, or a verb.
    switch: Arc<Mutex<()>>,
}

/// Lets the applier begin again when it is dropped.
pub(super) struct KeptOff<'a>(&'a Custody);

impl Drop for KeptOff<'_> {
    fn drop(&mut self) {
        self.0.off.send_replace(false);
    }
}

impl Custody {
    /// As it was left.
    pub fn new(config: &AgentConfig) -> Custody {
        let file = config.data_dir.join(FILE);
        let grip = watch::Sender::new(Grip::read(&file));
        let (turn, switch) = Default::default();
        Custody { off: watch::Sender::new(false), grip, file, turn, switch }
    }

    /// How the source is held now.
    pub fn grip(&self) -> Grip {
        *self.grip.borrow()
    }

    /// Hears when that changes.
    pub fn watch(&self) -> watch::Receiver<Grip> {
        self.grip.subscribe()
    }

    /// Until it is dropped nobody else switches the source's semi-sync.
    pub async fn switches(&self) -> MutexGuard<'_, ()> {
        self.switch.lock().await
    }

    /// Returns when the applier is to keep off, or no longer.
    pub async fn keeps_off(&self, off: bool) {
        let mut now = self.off.subscribe();
        if now.wait_for(|now| *now == off).await.is_err() {
            std::future::pending().await
        }
    }

    pub fn keep_off(&self) -> KeptOff<'_> {
        self.off.send_replace(true);
        KeptOff(self)
    }

    /// Durable on return. The role that the agent plays begins anew.
    ///
    /// # Errors
    /// The agent's folder cannot be written: nothing has changed.
    fn take(&self, grip: Grip) -> Result<(), Error> {
        self.write(grip)?;
        self.grip.send_replace(grip);
        Ok(())
    }

    /// Another server is the source: what was agreed with this one is over.
    ///
    /// # Errors
    /// The agent's folder cannot be written.
    pub fn forget(&self) -> Result<(), Error> {
        if self.grip() == Grip::Firm { Ok(()) } else { self.take(Grip::Firm) }
    }

    /// Durable on return, for the agent's next start.
    fn write(&self, grip: Grip) -> Result<(), Error> {
        let text = match grip {
            Grip::Firm => return self.remove(),
            Grip::Loose => Grip::LOOSE,
            Grip::Gone => "gone",
        };
        let written = Disk::system().replace(&self.file, text.as_bytes());
        Ok(written.map_err(plimsoll_replication::log::Error::Log)?)
    }

    fn remove(&self) -> Result<(), Error> {
        match std::fs::remove_file(&self.file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::Tenure(error));
            }
            _ => {}
        }
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::Tenure)
    }
}

/// The role of a source that was handed back: says so, and does nothing.
pub(super) async fn leave_alone(parts: Parts, term: CancellationToken) -> Result<(), Error> {
    parts.shared.phase(MemberRole::Source, "handed back to native replication");
    let text = "the server was handed back to native replication: its COMMITs wait for no quorum. `plimsoll \
                attach` takes it again; otherwise stop the agents";
    parts.shared.alarm(Topic::Source, Some(Coded::new(Code::HANDED_BACK, text)));
    term.cancelled().await;
    Ok(())
}

/// `POST /v1/native`.
pub(super) async fn native(
    State(parts): State<Parts>,
    asked: Result<Json<Ask>, JsonRejection>,
) -> Response {
    let Ok(Json(ask)) = asked else {
        let why =
            r#"say {"ask": "take"}, or what else `plimsoll detach` and `attach` ask, as JSON"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let Some(server) = parts.config.server.clone() else {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    };
    // What has begun comes to its end, also where nobody waits for it any more.
    let done = tokio::spawn(async move { Box::pin(answer(&parts, &server, ask)).await });
    match done.await.unwrap_or(Err(Error::RoleTask)) {
        Ok(answer) => answer,
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}

async fn answer(parts: &Parts, server: &AgentServer, ask: Ask) -> Result<Response, Error> {
    let _turn = parts.custody.turn.lock().await;
    let name = &parts.config.name;
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let leads = source.as_ref().map(|source| source == name);
    let done = match (ask, leads) {
        (Ask::Place, Some(true)) => {
            return Ok(Json(source::place(parts, server).await?).into_response());
        }
        (Ask::Release, Some(true)) => source::release(parts, server).await?,
        (Ask::Leave, Some(true)) => source::leave(parts, server).await?,
        (Ask::Take, Some(true)) => source::take(parts, server).await?,
        (Ask::Hold, Some(true)) => source::hold(parts, server).await?,
        (Ask::Follow { upstream, from }, Some(false)) if source.as_ref() == Some(&from.member) => {
            replica::follow(parts, server, &upstream, from).await?
        }
        (Ask::Take, Some(false)) => replica::take(parts, server).await?,
        _ => {
            let source = source.map_or("not known yet".to_owned(), |source| source.to_string());
            let why = format!("at {name} the source is {source}: ask again when nothing changes");
            return Err(Error::Native { why });
        }
    };
    Ok(Json(Done { done }).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_a_source_is_held_outlives_its_agent() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let grip = watch::Sender::new(Grip::read(&file));
        let (turn, switch) = Default::default();
        let custody =
            Custody { off: watch::Sender::new(false), grip, file: file.clone(), turn, switch };
        assert_eq!(custody.grip(), Grip::Firm);
        for grip in [Grip::Loose, Grip::Gone, Grip::Loose, Grip::Firm, Grip::Firm, Grip::Gone] {
            custody.take(grip).unwrap();
            assert_eq!((custody.grip(), Grip::read(&file)), (grip, grip));
        }
        custody.forget().unwrap();
        assert_eq!((custody.grip(), Grip::read(&file)), (Grip::Firm, Grip::Firm));
    }
}
