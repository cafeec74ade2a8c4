//! The connection to the donor's agent.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::{self, Identity, PeerRole, Receiver, Sender};
use plimsoll_replication::ship::message::{LIMIT, kind};
use tokio::time::timeout;

use super::Rows;
use super::message::{Answer, Ask, ExportRequest, Note, Question, Range, Start, Want};
use crate::feed::snapshot::export::{Choice, Export};
use crate::snapshot::Digest;

const CONNECT: Duration = Duration::from_secs(5);
/// A donor that has sent no byte for so long is frozen or cut off.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Receives one snapshot.
pub struct Download {
    donor: MemberName,
    /// The donor stops when this is dropped.
    to: Sender,
    from: Receiver,
    /// The donor's verdicts so far on the tables of a [`Download::copy`]: confirmed, or why one is skipped.
    pub verdicts: BTreeMap<usize, Result<(), Coded>>,
}

enum Received {
    Start(Box<Start>),
    Export(Box<Export>),
    Answer(Answer),
    Rows(Rows),
    Range(Range),
    Digest(Option<Digest>),
    Done,
}

/// What follows a [`Choice`] with a cursor.
pub enum Piece {
    /// Rows, which are not confirmed yet.
    Rows(Rows),
    /// It confirms the rows since the last one.
    Range(Range),
}

fn interrupted(donor: &MemberName, why: &str) -> Coded {
    Coded::new(Code::SEED_INTERRUPTED, format!("no snapshot from {donor}: {why}"))
}

impl Download {
    /// Asks for a snapshot, and waits until it is open.
    pub async fn start(
        identity: &Identity,
        donor: &MemberName,
        address: &str,
        ask: &Ask,
    ) -> Result<(Download, Box<Start>), Coded> {
        let mut download = Download::connect(identity, donor, address).await?;
        download.send(kind::SEED, ask).await?;
        match download.receive().await? {
            Received::Start(start) => Ok((download, start)),
            _ => Err(download.unexpected()),
        }
    }

    /// Asks for a snapshot for another engine, and waits until it is open. Rows follow [`Download::choose`].
    pub async fn export(
        identity: &Identity,
        donor: &MemberName,
        address: &str,
    ) -> Result<(Download, Box<Export>), Coded> {
        Download::connect(identity, donor, address).await?.open(None).await
    }

    /// As [`Download::export`], but a table that changes does not spoil the others. See [`Download::verdicts`].
    pub async fn copy(
        identity: &Identity,
        donor: &MemberName,
        address: &str,
    ) -> Result<(Download, Box<Export>), Coded> {
        Download::connect(identity, donor, address).await?.open(Some(ExportRequest::Copy)).await
    }

    async fn open(
        mut self,
        request: Option<ExportRequest>,
    ) -> Result<(Download, Box<Export>), Coded> {
        self.send(kind::EXPORT, &request).await?;
        match self.receive().await? {
            Received::Export(export) => Ok((self, export)),
            _ => Err(self.unexpected()),
        }
    }

    /// Asks about the donor's server.
    pub async fn ask(
        identity: &Identity,
        donor: &MemberName,
        address: &str,
        question: Question,
    ) -> Result<Answer, Coded> {
        let mut download = Download::connect(identity, donor, address).await?;
        download.send(kind::EXPORT, &ExportRequest::Question(question)).await?;
        match download.receive().await? {
            Received::Answer(answer) => Ok(answer),
            _ => Err(download.unexpected()),
        }
    }

    /// Starts the rows of an export. [`Rows::table`] is then an index into [`Choice::tables`].
    pub async fn choose(&mut self, choice: &Choice) -> Result<(), Coded> {
        self.send(kind::EXPORT, choice).await
    }

    /// Only after [`Start::selective`].
    pub async fn want(&mut self, want: &Want) -> Result<(), Coded> {
        self.send(kind::SEED, want).await
    }

    /// Returns when the donor has read these tables to their end. Only after [`Start::selective`].
    pub async fn check_readable(&mut self, tables: Vec<usize>) -> Result<(), Coded> {
        self.want(&Want::Readable(tables)).await?;
        match self.receive().await? {
            Received::Done => Ok(()),
            _ => Err(self.unexpected()),
        }
    }

    pub(super) async fn next_digest(&mut self) -> Result<Option<Digest>, Coded> {
        match self.receive().await? {
            Received::Digest(digest) => Ok(digest),
            _ => Err(self.unexpected()),
        }
    }

    async fn connect(
        identity: &Identity,
        donor: &MemberName,
        address: &str,
    ) -> Result<Download, Coded> {
        let connection = wire::connect(address, identity, PeerRole::Member, CONNECT).await;
        let (to, from) = connection.map_err(|error| interrupted(donor, &causes(&error)))?.split();
        Ok(Download {
            donor: donor.clone(),
            to,
            from: from.with_limit(LIMIT),
            verdicts: BTreeMap::new(),
        })
    }

    async fn send(&mut self, kind: u8, body: &(impl serde::Serialize + Sync)) -> Result<(), Coded> {
        self.to
            .send_json(kind, body)
            .await
            .map_err(|error| interrupted(&self.donor, &causes(&error)))
    }

    /// `None` when the donor has confirmed that the snapshot is complete and valid.
    pub async fn next(&mut self) -> Result<Option<Rows>, Coded> {
        match self.receive().await? {
            Received::Rows(rows) => Ok(Some(rows)),
            Received::Done => Ok(None),
            _ => Err(self.unexpected()),
        }
    }

    /// In place of [`Download::next`], until a range is the table's last.
    pub async fn next_piece(&mut self) -> Result<Piece, Coded> {
        match self.receive().await? {
            Received::Rows(rows) => Ok(Piece::Rows(rows)),
            Received::Range(range) => Ok(Piece::Range(range)),
            _ => Err(self.unexpected()),
        }
    }

    /// The error for a message that does not fit.
    pub fn unexpected(&self) -> Coded {
        Coded::new(Code::SEED_FAILED, format!("{} has sent an unexpected message", self.donor))
    }

    async fn receive(&mut self) -> Result<Received, Coded> {
        loop {
            let (before, donor) = (self.from.received(), &self.donor);
            let lost = |error: wire::Error| interrupted(donor, &causes(&error));
            let message = match timeout(SILENCE_MAX, self.from.next()).await {
                Ok(message) => message.map_err(lost)?,
                Err(_) if self.from.received() > before => continue,
                Err(_) => return Err(interrupted(donor, "its agent does not answer")),
            };
            let closed =
                "its agent closed the connection, because it is stopping or is an older release";
            let message = message.ok_or_else(|| interrupted(donor, closed))?;
            match message.kind {
                kind::SEED_ROWS => {
                    let rows = Rows::decode(&message.body);
                    return rows
                        .map(Received::Rows)
                        .map_err(|error| Coded::new(error.code(), causes(&error)));
                }
                kind::SEED_NOTE => match message.json().map_err(lost)? {
                    Note::Working => {}
                    Note::Start(start) => return Ok(Received::Start(start)),
                    Note::Export(export) => return Ok(Received::Export(export)),
                    Note::Answer(answer) => return Ok(Received::Answer(answer)),
                    Note::Confirmed(tables) => {
                        self.verdicts.extend(tables.into_iter().map(|table| (table, Ok(()))))
                    }
                    Note::Skipped(table, why) => drop(self.verdicts.insert(table, Err(why))),
                    Note::Range(range) => return Ok(Received::Range(range)),
                    Note::Digest(digest) => return Ok(Received::Digest(digest)),
                    Note::Done => return Ok(Received::Done),
                    Note::Failed(Coded { code, text }) => {
                        return Err(Coded::new(code, format!("at {donor}: {text}")));
                    }
                },
                _ => return Err(self.unexpected()),
            }
        }
    }
}
