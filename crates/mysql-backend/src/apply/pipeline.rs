//! Applies a batch at a replica that writes its own binlog. Each transaction keeps its GTID, so each is a server
//! transaction with its own checkpoint update (I8).
//!
//! A transaction's COMMIT travels at the head of the next one's packet, which halves the round trips. The server
//! stops at the first statement that fails, so nothing runs after a failed COMMIT (I12). More cannot share a packet,
//! because a BINLOG statement must be the last of its packet.

use plimsoll_node::cluster::ErrorClass;

use super::Error;
use super::feed::Apply;
use super::schedule::Mark;
use super::worker::Worker;

/// Begins every transaction's first packet. It is not needed while the binlog is still on.
const BINLOG_ON: &[u8] = b"SET sql_log_bin=1;";
/// Takes its place. It is one statement too, and no longer, so the packet's layout and size limit hold.
const COMMIT: &[u8] = b"COMMIT;";

impl Worker<'_> {
    /// Commits `applies` one by one, in order. They are row transactions on transactional tables.
    pub async fn pipeline(&mut self, applies: &[(Mark, &Apply)]) -> Result<(), Error> {
        if let (Some(intent), Some((mark, _))) = (&self.intent, applies.first()) {
            return Err(Error::StrayIntent { intent: intent.lsn.get(), next: mark.lsn });
        }
        // Executed, and waiting for its COMMIT.
        let mut open: Option<Mark> = None;
        for (index, &(mark, apply)) in applies.iter().enumerate() {
            let (mut packets, checkpoint_at) = self.packets(mark, &[apply], None, &apply.origin);
            if open.is_some() {
                let first = packets.first_mut().filter(|packet| packet.starts_with(BINLOG_ON));
                let first = first.ok_or(Error::Malformed { what: "a packet without a GTID" })?;
                first.splice(..BINLOG_ON.len(), COMMIT.iter().copied());
            }
            // After a COMMIT under a GTID, MySQL needs gtid_next to be set again.
            let next_has_gtid =
                applies.get(index + 1).is_some_and(|(_, it)| it.origin.gtid.is_some());
            let (_, end) = self.frame(&[apply]);
            // With temporary tables open, a failure is retried in this session, which must know what has committed.
            let may_wait = next_has_gtid && !self.temporary.any_open();
            let stays_open = may_wait && packets.pop_if(|last| last == end.as_bytes()).is_some();
            self.prefetch.advance(mark.lsn);
            let sent = self.send_after(open, packets, checkpoint_at).await;
            sent.map_err(|error| match error.class() {
                // Either transaction may have failed. Applying them singly finds out which.
                ErrorClass::Fatal if open.is_some() => {
                    Error::Joined { to: mark.lsn, source: Box::new(error) }
                }
                _ => error.at(&apply.place),
            })?;
            if !stays_open {
                self.reached(mark);
            }
            open = stays_open.then_some(mark);
        }
        Ok(())
    }

    /// Sends a transaction's packets, which begin with the COMMIT of `open`. That one is reported as applied at
    /// once, because the statements after it may wait for a lock.
    async fn send_after(
        &mut self,
        open: Option<Mark>,
        packets: Vec<Vec<u8>>,
        checkpoint_at: usize,
    ) -> Result<(), Error> {
        let Some(open) = open else { return self.send(packets, checkpoint_at).await };
        let mut packets = packets.into_iter();
        let (first, at, reached) = (packets.next().unwrap_or_default(), &mut self.at, self.reached);
        let committed = || {
            *at = Some(open.lsn);
            reached(*at, open.timestamp);
        };
        let affected = self.session.execute_observed(&first, committed).await?;
        if affected.get(checkpoint_at) != Some(&1) {
            return Err(Error::CheckpointLost);
        }
        for packet in packets {
            self.session.execute_unbounded(packet).await?;
        }
        Ok(())
    }
}
