//! Brings the rows of the prepared tables to those of the snapshot.

use std::collections::BTreeSet;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::seed::message::{Selection, Want};
use plimsoll_mysql_backend::seed::{Comparison, Download, Loaders, Rows};
use plimsoll_mysql_backend::snapshot::{Storage, Table};
use plimsoll_mysql_backend::verify::Range;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::phase::SEED_COPYING;

use super::coded;
use super::progress::Progress;

const SMALL_BYTES: u64 = 16 << 20;

pub(super) struct Transfer<'a, 'b> {
    pub download: Download,
    pub tables: &'a [Table],
    pub loaders: &'a mut Loaders,
    pub progress: &'a mut Progress<'b>,
}

/// DDL on a table that is not copied yet ends the attempt. So the vulnerable and the small ones do not wait for a long comparison.
fn round_of(table: &Table) -> u8 {
    if table.storage == Storage::Transactional {
        1 + u8::from(table.bytes > SMALL_BYTES)
    } else {
        0
    }
}

impl Transfer<'_, '_> {
    /// Loads rows until the donor confirms them.
    pub async fn load(&mut self) -> Result<(), Coded> {
        self.progress.phase(SEED_COPYING);
        while let Some(rows) = self.download.next().await? {
            let table = self.tables.get(rows.table).ok_or_else(|| self.download.unexpected())?;
            self.progress.received(&rows);
            self.loaders.load(table, rows).await.map_err(coded)?;
        }
        Ok(())
    }

    /// Asks for what the server lacks. A table that is `kept` and `unchanged` is not even read.
    pub async fn load_differences(
        &mut self,
        session: &mut Session,
        kept: &BTreeSet<String>,
        unchanged: &BTreeSet<String>,
    ) -> Result<(), Coded> {
        for round in 0..3 {
            self.progress.phase("comparing");
            let (mut comparison, mut selection) =
                (Comparison::new(session, &mut self.download), Selection::new());
            for (at, table) in
                self.tables.iter().enumerate().filter(|(_, table)| round_of(table) == round)
            {
                if !kept.contains(&table.quoted()) {
                    selection.insert(at, vec![Range::default()]);
                } else if unchanged.contains(&table.quoted()) {
                    self.progress.received(&Rows {
                        table: at,
                        count: 0,
                        last: true,
                        text: Vec::new(),
                    });
                } else {
                    selection
                        .insert(at, comparison.delete_differing(at, table, self.loaders).await?);
                }
            }
            self.download.want(&Want::Rows(selection)).await?;
            self.load().await?;
        }
        self.download.want(&Want::Nothing).await
    }
}
