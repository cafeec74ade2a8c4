//! Undoes a former source's tail, or holds it for an operator. Either way it is first saved in files.
//!
//! It is undone if no client received OK for it (`evidence`) and its binlog has enough to undo it (`apply/undo`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::binlog::FormatDescription;
use plimsoll_mysql::binlog::commit::commits;
use plimsoll_mysql::server::committed::crashed_after;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply::{self, Obstacle, Undo};
use plimsoll_mysql_backend::power_loss;
use plimsoll_node::Error;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use wal::{BinlogPosition, Epoch, Gtid, LogReader};

use super::binlog_backup::BinlogBackup;
use super::evidence::{Evidence, Findings};
use super::held_tail::{HeldTail, PAGE, Summary, Tail};
use super::tail_export::{self, Special};
use super::{RejoinParts, binlog_readers, dead_mans_switch, replay};
use crate::engine::mysql::capture::reader::Rest;
use crate::engine::mysql::session::{listed, prepared};
use crate::error;

/// On MariaDB, a query about foreign keys scans all tables.
const WITHIN: Duration = Duration::from_secs(60);

/// Undoes what the server's binlog has after `end`, where its `epoch` ended in the log.
///
/// # Errors
/// Fatal if the tail is held for an operator. Other errors may be transient, and leave the tail intact or fully
/// undone.
pub(crate) async fn undo(
    parts: &RejoinParts,
    server: &AgentServer,
    (epoch, end): (Epoch, &BinlogPosition),
    rest: Rest,
) -> Result<(), Error> {
    let mut tail = FormerTail::read(parts, server, (epoch, end), rest).await?;
    let doubt = tail.doubt().await?;
    let outcome = match tail.plan().await {
        Ok(undo) if doubt.is_none() => tail.take_back(server, &undo).await,
        planned => planned.map(drop),
    };
    let obstacle = match outcome {
        Ok(()) if doubt.is_none() => return Ok(()),
        Ok(()) => None,
        Err(error) if error.class() == ErrorClass::Fatal => Some(causes(&error)),
        Err(error) => return Err(error),
    };
    Err(tail.hold(doubt, obstacle).await?)
}

/// As [`undo`], at a server that is going to be seeded: its tables may lack the tail, so it is only saved.
pub(crate) async fn give_up(
    parts: &RejoinParts,
    server: &AgentServer,
    (epoch, end): (Epoch, &BinlogPosition),
    rest: Rest,
) -> Result<(), Error> {
    let mut tail = FormerTail::read(parts, server, (epoch, end), rest).await?;
    match tail.doubt().await? {
        None => tail.save("undone").await.map(drop),
        doubt => Err(tail.hold(doubt, Some(power_loss::CAUSE.to_owned())).await?),
    }
}

struct FormerTail<'a> {
    parts: &'a RejoinParts,
    session: Session,
    epoch: Epoch,
    end: &'a BinlogPosition,
    rest: Arc<Rest>,
    special: Special,
    binlog_end: BinlogPosition,
}

impl<'a> FormerTail<'a> {
    async fn read(
        parts: &'a RejoinParts,
        server: &AgentServer,
        (epoch, end): (Epoch, &'a BinlogPosition),
        rest: Rest,
    ) -> Result<FormerTail<'a>, Error> {
        let mut session = Session::open(&server.connection, WITHIN).await?;
        // In the binlog, but not in the tables yet.
        let waiting = server::semi_sync(&mut session).await?.map_or(0, |now| now.waiting);
        if waiting > 0 {
            return Err(error::still_open(waiting));
        }
        let binlog_end = server::binlog_end(&mut session).await?;
        let mut special = Special::new();
        for table in tail_export::tables(&rest) {
            let listed = listed(&mut session, &table.0, &table.1).await?;
            special.insert(table, listed);
        }
        let tail =
            FormerTail { parts, session, epoch, end, rest: Arc::new(rest), special, binlog_end };
        binlog_readers::record_tail(parts, &tail.gtids(), &tail.rest.to_string()).await?;
        Ok(tail)
    }

    fn up_to(&self) -> BinlogPosition {
        self.rest.transactions.last().map_or(self.end, |last| &last.end).clone()
    }

    fn gtids(&self) -> Vec<Gtid> {
        self.rest.transactions.iter().filter_map(|one| one.gtid.clone()).collect()
    }

    /// Why a client may have received OK for the tail.
    async fn doubt(&mut self) -> Result<Option<String>, Error> {
        if self.rest.obstacle.is_some() {
            return Ok(Some("only its beginning was read; the binlog has the rest".to_owned()));
        }
        let format = FormatDescription::decode(&self.rest.format).map_err(apply::Error::from)?;
        let (mut tail, up_to) = (Vec::new(), self.up_to());
        for one in &self.rest.transactions {
            let found = commits(&one.events, &one.start, format.checksum);
            tail.extend(found.map_err(apply::Error::from)?);
        }
        let found = Findings {
            end: self.end,
            tail: &tail,
            crashed: crashed_after(&mut self.session, &up_to).await?,
            outlived: dead_mans_switch::outlived(&mut self.session).await?,
            released: server::release_mark(&mut self.session).await?.is_some(),
        };
        Ok(Evidence::of_epoch(self.parts, self.epoch).objection(&found).map(str::to_owned))
    }

    /// The inverse row events; a fatal error if there are none.
    async fn plan(&mut self) -> Result<Undo, Error> {
        let known = acknowledged(self.parts.log.reader().clone(), &self.gtids()).await?;
        let xa = prepared(&mut self.session).await?.map(Obstacle::NoRows);
        let obstacle = self.rest.obstacle.clone().or(known.map(Obstacle::Acknowledged)).or(xa);
        if let Some(obstacle) = obstacle {
            return Err(apply::Error::from(obstacle).into());
        }
        let undo = Undo::of(self.rest.format.clone(), &self.rest.transactions)?;
        undo.check(&mut self.session).await?;
        Ok(undo)
    }

    async fn take_back(&mut self, server: &AgentServer, undo: &Undo) -> Result<(), Error> {
        let (file, _) = self.save("undone").await?;
        let (gtids, mut before) = (self.gtids(), None);
        // Only a reset of the binlog takes GTIDs back.
        if !gtids.is_empty() {
            // The file in which the log ends may be purged.
            let start = self.rest.transactions.first().map_or(self.end, |first| &first.start);
            before = Some(server::gtids_before(&mut self.session, start, &gtids).await?);
            let name = format!("of-epoch-{}", self.epoch);
            let backup =
                BinlogBackup::plan(self.parts, (server, &mut self.session), &name, self.end)
                    .await?;
            let folder = backup.run(self.parts, (server, &mut self.session)).await?;
            tracing::info!(folder = %folder.display(), "copied the server's binlogs");
        }
        undo.execute(&server.connection, &self.up_to(), before.as_deref()).await?;
        tracing::warn!(code = %Code::UNDONE, what = %self.rest, behind = %self.end,
            kept_in = %file.display(), "undid transactions that no quorum had stored");
        Ok(())
    }

    /// Offers the tail to `plimsoll rejoin`, and returns the error that reports this.
    async fn hold(
        &mut self,
        doubt: Option<String>,
        cannot_undo: Option<String>,
    ) -> Result<Error, Error> {
        let answered = doubt.as_ref().map(|why| format!("clients may have heard OK ({why})"));
        let why = answered.into_iter().chain(cannot_undo.clone()).collect::<Vec<_>>().join("; ");
        let (file, sql) = self.save("held").await?;
        let (rest, special) = (self.rest.clone(), self.special.clone());
        let steps = tokio::task::spawn_blocking(move || replay::steps(&rest, special));
        let steps = steps.await.map_err(|_| Error::task_failed())?;
        let summary = Summary {
            id: format!("{} {} {}", self.parts.log.cluster(), self.epoch, self.up_to()),
            from: self.end.clone(),
            up_to: self.up_to(),
            transactions: self.rest.transactions.len(),
            doubt,
            cannot_undo,
            cannot_replay: steps.as_ref().err().map(|error| format!("{error:#}")),
            file,
            sql: String::from_utf8_lossy(sql.get(..PAGE).unwrap_or(&sql)).into_owned(),
            sql_truncated: sql.len() > PAGE,
        };
        let held = HeldTail {
            tail: Arc::new(Tail { summary, steps: steps.unwrap_or_default() }),
            epoch: self.epoch,
            rest: self.rest.clone(),
            binlog_end: self.binlog_end.clone(),
            is_in_log: acknowledged(self.parts.log.reader().clone(), &self.gtids())
                .await?
                .is_some(),
        };
        self.parts.held_tail.send_replace(Some(Arc::new(held)));
        Ok(error::ahead(self.end, &self.rest.to_string(), &why))
    }

    /// Returns the SQL file and its content.
    async fn save(&mut self, state: &str) -> Result<(PathBuf, Vec<u8>), Error> {
        let file = self.parts.config.data_dir.join(format!("{state}-of-epoch-{}.sql", self.epoch));
        let (path, rest, special) = (file.clone(), self.rest.clone(), self.special.clone());
        let saving = tokio::task::spawn_blocking(move || tail_export::keep(&path, &rest, special));
        let saved = saving.await.map_err(|_| Error::task_failed())?;
        Ok((file, saved.map_err(|error| error::state_file(std::io::Error::other(error)))?))
    }
}

/// The first of `gtids` that the log has.
async fn acknowledged(log: LogReader, gtids: &[Gtid]) -> Result<Option<Gtid>, Error> {
    let names = tokio::task::spawn_blocking(move || log.names()).await;
    let names = names.map_err(|_| Error::task_failed())??;
    let known = |gtid: &&Gtid| names.iter().any(|(first, last)| is_between(first, last, gtid));
    Ok(gtids.iter().find(known).cloned())
}

/// `first` and `last` differ in their number only.
fn is_between(first: &Gtid, last: &Gtid, gtid: &Gtid) -> bool {
    let parts = |gtid: &Gtid| match gtid.clone() {
        Gtid::Mysql { uuid, tag, number } => (Some((uuid, tag)), (0, 0), number),
        Gtid::Mariadb { domain, server, sequence } => (None, (domain, server), sequence),
    };
    let ((one, other, from), (_, _, to), (uuid, server, number)) =
        (parts(first), parts(last), parts(gtid));
    (one, other) == (uuid, server) && (from..=to).contains(&number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_log_has_is_found_by_its_name() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let known = |first: &str, last: &str, gtid: &str| {
            let read = |text: &str| text.parse::<Gtid>().unwrap();
            is_between(&read(first), &read(last), &read(gtid))
        };
        assert!(known("0-1-7", "0-1-9", "0-1-9") && !known("0-1-7", "0-1-9", "0-1-10"));
        assert!(!known("0-1-7", "0-1-9", "0-2-8") && !known("0-1-7", "0-1-9", "1-1-8"));
        let of = |number: u32| format!("{uuid}:{number}");
        assert!(known(&of(1), &of(5), &of(1)) && !known(&of(2), &of(5), &of(1)));
        assert!(
            !known(&of(1), &of(5), &format!("{uuid}:tag:3")) && !known(&of(1), &of(5), "0-0-3")
        );
    }
}
