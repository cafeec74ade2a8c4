//! A log made from the archive, or brought up to its end.

use std::time::{SystemTime, UNIX_EPOCH};

use plimsoll_node::Error;
use plimsoll_node::config::Keep;
use tokio::runtime::Handle;
use wal::{Log, Lsn};

use super::{Archive, Catalog};

/// Puts the archive's records behind those of `log`, archive object by archive object, through `through` at least (`None`:
/// all that are there); an empty log begins with the archive object that holds `from`. Flushed behind each, of
/// which `go_on` is told the last record; it says whether to go on. Blocks its thread.
///
/// # Errors
/// What is in the log stays: those of [`Archive::holding`], [`Error::Log`].
pub fn fill(
    (runtime, archive): (&Handle, &Archive),
    log: &mut Log,
    from: Lsn,
    through: Option<Lsn>,
    mut go_on: impl FnMut(Lsn) -> bool,
) -> Result<(), Error> {
    let last = runtime.block_on(archive.look())?.last();
    let end = through.min(last).or(last);
    loop {
        let next = log.tail().map_or(from, |tail| tail.lsn.next());
        if Some(next) > end {
            return Ok(());
        }
        let parcel = runtime.block_on(archive.holding(next))?;
        log.take(&parcel)?;
        log.sync()?;
        if !go_on(parcel.label().last.lsn) {
            return Ok(());
        }
    }
}

impl Archive {
    /// Where a new log begins that is to hold as much as `keep` lets it: with the oldest archive object from
    /// which on nothing is missing, and that is not too old and not too much. `None`: there is none.
    ///
    /// # Errors
    /// [`Error::Storage`].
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
        // The newest one in any case: its log is not empty then.
        let newest = catalog.holding(last).map(|label| label.first);
        Ok(kept.map(|one| one.label.first).min().or(newest))
    }
}
