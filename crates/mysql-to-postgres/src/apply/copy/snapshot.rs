//! Opens a snapshot at the donor, and checks that it belongs to this member's log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::seed::Download;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::Identity;
use tokio::sync::watch;
use tokio::time::timeout;
use wal::{LogReader, Lsn, Timestamp};

use crate::Error;
use crate::apply::definitions;
use crate::apply::inputs::Inputs;
use crate::apply::source::Locate;
use crate::layout::Selection;
use crate::schema::{Schema, TableName};

/// A new member's log may have far to go. The donor keeps its snapshot open meanwhile.
const LOG_WAIT: Duration = Duration::from_secs(120);

pub(in crate::apply) struct Snapshot {
    pub donor: MemberName,
    pub download: Download,
    pub export: Box<Export>,
    pub schema: Schema,
    /// Why some tables cannot be copied.
    pub refusals: BTreeMap<TableName, String>,
}

fn interrupted(text: String) -> Error {
    Error::Copy(Coded::new(Code::SEED_INTERRUPTED, text))
}

impl Snapshot {
    /// From this record on, its definitions are known to be right.
    pub fn settled(&self) -> Lsn {
        self.export.read_until.map_or(self.export.lsn, |last| last.max(self.export.lsn))
    }
}

/// Where snapshots come from.
#[derive(Clone)]
pub(in crate::apply) struct Donor {
    locate: Locate,
    is_source: bool,
    identity: Identity,
    log: LogReader,
    visible: watch::Receiver<Option<Lsn>>,
    selection: Arc<Selection>,
}

impl Donor {
    pub fn new(inputs: &Inputs, selection: &Arc<Selection>) -> Donor {
        Donor {
            locate: Arc::clone(inputs.donor.as_ref().unwrap_or(&inputs.source)),
            is_source: inputs.donor.is_none(),
            identity: inputs.identity.clone(),
            log: inputs.log.clone(),
            visible: inputs.visible.clone(),
            selection: Arc::clone(selection),
        }
    }

    pub async fn open(&self) -> Result<Snapshot, Error> {
        let (donor, address) = (self.locate)()
            .ok_or_else(|| interrupted("the coordinator has not answered yet".to_owned()))?;
        let (download, export) = Box::pin(Download::copy(&self.identity, &donor, &address)).await?;
        if !export.missing_settings.is_empty() {
            return Err(Error::Refused(format!(
                "a PostgreSQL replica needs full rows in the binlog: run `{}` on {donor} and on each server that can \
                 become the source, and put the same into their option files",
                export.missing_settings.join("; ")
            )));
        }
        let (mut schema, refusals) = definitions::read(&export, &self.selection);
        schema.context.system_utc_offset.take_if(|_| !self.is_source);
        schema.context.system_zone_is_outdated = !self.is_source;
        let snapshot = Snapshot { donor, download, export, schema, refusals };
        self.check((snapshot.export.lsn, snapshot.export.timestamp), snapshot.settled()).await?;
        Ok(snapshot)
    }

    /// Waits until this member's log is visible up to `last`, and checks that it has the donor's record.
    pub async fn check(&self, (lsn, timestamp): (Lsn, Timestamp), last: Lsn) -> Result<(), Error> {
        let mut visible = self.visible.clone();
        let reached = async { visible.wait_for(|visible| *visible >= Some(last)).await.is_ok() };
        if timeout(LOG_WAIT, reached).await != Ok(true) || self.log.first_lsn() > Some(lsn) {
            return Err(interrupted(format!(
                "this member's log does not have the snapshot's LSN {lsn}"
            )));
        }
        if self.log.record_at(lsn)?.map(|record| record.timestamp) != Some(timestamp) {
            return Err(interrupted(format!(
                "the donor has another transaction at LSN {lsn} than the cluster's log"
            )));
        }
        Ok(())
    }
}
