//! Creates or extends a log from the archive.

use std::time::{SystemTime, UNIX_EPOCH};

use plimsoll_node::Error;
use plimsoll_node::config::Keep;
use tokio::runtime::Handle;
use wal::{Log, Lsn};

use super::{Archive, Catalog};

/// Appends the archive's records to `log`, one object at a time, at least up to `through` (`None`: all). An empty log
/// begins with the object that holds `from`. After each object, flushes the log and calls `go_on` with the last record
/// to ask whether to continue. Blocks its thread.
/// Records that were appended before an error stay in the log.
pub fn fill(
    (runtime, archive): (&Handle, &Archive),
    log: &mut Log,
    from: Lsn,
    through: Option<Lsn>,
    mut go_on: impl FnMut(Lsn) -> bool,
) -> Result<(), Error> {
    let last = runtime.block_on(archive.catalog())?.last();
    let end = through.min(last).or(last);
    loop {
        let next = log.tail().map_or(from, |tail| tail.lsn.next());
        if Some(next) > end {
            return Ok(());
        }
        let object = runtime.block_on(archive.holding(next))?;
        log.take(&object)?;
        log.sync()?;
        if !go_on(object.label().last.lsn) {
            return Ok(());
        }
    }
}

impl Archive {
    /// The first LSN for a new log that holds as much as `keep` allows: the start of the oldest object that has no gap
    /// after it and is within the age and size limits. `None` if there is no such object.
    pub async fn beginning_for(&self, keep: Keep) -> Result<Option<Lsn>, Error> {
        let listed = self.list(None).await?;
        let mut catalog = Catalog::default();
        catalog.extend(listed.iter().map(|one| one.label));
        let Some(last) = catalog.last() else { return Ok(None) };
        let whole = catalog.begins(last.next());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut bytes = 0;
        let kept = listed.iter().rev().take_while(|one| {
            bytes += one.bytes;
            let age = now.saturating_sub(u64::try_from(one.written).unwrap_or(0));
            let old = keep.age.is_some_and(|keep| age > keep.as_secs());
            one.label.first >= whole && !old && keep.bytes.is_none_or(|keep| bytes <= keep)
        });
        // Always include the newest object, so that the log is not empty.
        let newest = catalog.holding(last).map(|label| label.first);
        Ok(kept.map(|one| one.label.first).min().or(newest))
    }
}
