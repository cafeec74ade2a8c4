//! Groups records into server transactions. Pure: items in, steps out.
//!
//! Records go one at a time while there is no backlog, and otherwise in batches up to the limits. The batch size
//! adapts to how long recent batches took. Never splits, reorders or drops an item, and never passes `visible` (I4,
//! I12).

use std::collections::VecDeque;
use std::time::Duration;

use wal::{Epoch, Lsn, Timestamp};

use super::pace::Pace;

/// How much one server transaction may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Items, however fast the server is.
    pub items: usize,
    /// Bytes as sent. A larger single item still goes, alone.
    pub bytes: usize,
    /// The target duration. A batch becomes visible as a whole, so a larger one delays its first transaction. It is
    /// longer where commits are slow.
    pub time: Duration,
}

impl Default for Limits {
    /// 10,000 items, 8 MiB (which fits the servers' default 16 MiB packet), 100 ms. Beyond these, the server's work
    /// per row outweighs the cost of a commit.
    fn default() -> Limits {
        Limits { items: 10_000, bytes: 8 << 20, time: Duration::from_millis(100) }
    }
}

/// How an item may be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Nothing to do at the server; it only moves the watermark.
    Control,
    /// A new epoch. As `Control`, and an unfinished chunked transaction before it is abandoned.
    Start,
    /// Rows: may share a server transaction with its neighbours.
    Share,
    /// Rows that need a server transaction of their own.
    Single,
    /// Cannot share a server transaction with the checkpoint: everything before it is committed
    /// first, nothing after it begins before it is done.
    Barrier,
    /// A chunk of a large transaction. A first chunk (`begins`) abandons any unfinished transaction before it.
    Piece { begins: bool },
    /// The last piece.
    LastPiece,
}

/// The log position after an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    /// Its frame's epoch.
    pub epoch: Epoch,
}

/// One record, with what is to be done for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item<W> {
    pub mark: Mark,
    pub kind: Kind,
    /// Its size as sent to the server.
    pub bytes: usize,
    pub work: W,
}

/// What to do next, as a whole, before anything after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<W> {
    /// Nothing at the server: the watermark goes to the mark.
    Advance(Mark),
    /// One server transaction with the checkpoint. Not empty; its last item may be a control record.
    Batch(Vec<Item<W>>),
    /// This one alone, between commits.
    Barrier(Item<W>),
    /// Begins or continues the chunked transaction.
    Piece(Item<W>),
    /// Ends and commits the chunked transaction.
    LastPiece(Item<W>),
    /// Advances only the timestamp: the server has everything before the open transaction. The LSN stays, because the
    /// log is still needed from that transaction's start.
    Close(Timestamp),
    /// Rolls back the chunked transaction.
    Abandon,
    /// A chunk without an open transaction. It must not reach the server.
    Stray(Item<W>),
}

impl<W> Step<W> {
    /// The items that it executes.
    pub fn items(&self) -> &[Item<W>] {
        match self {
            Step::Batch(items) => items,
            Step::Barrier(item) | Step::Piece(item) | Step::LastPiece(item) => {
                std::slice::from_ref(item)
            }
            Step::Advance(_) | Step::Close(_) | Step::Abandon | Step::Stray(_) => &[],
        }
    }

    /// The last mark that readers at the server may see once the step has begun.
    pub fn shows(&self) -> Option<Mark> {
        match self {
            Step::Batch(items) => items.last().map(|item| item.mark),
            Step::Barrier(item) | Step::LastPiece(item) => Some(item.mark),
            Step::Advance(_) | Step::Close(_) | Step::Piece(_) | Step::Abandon | Step::Stray(_) => {
                None
            }
        }
    }
}

/// The queue of items, and the policy that batches them.
#[derive(Debug)]
pub struct Scheduler<W> {
    limits: Limits,
    pace: Pace,
    waiting: VecDeque<Item<W>>,
    bytes: usize,
    /// A large transaction is begun.
    open: bool,
    /// Items in the prefetch window, while prefetch is on.
    window: Option<usize>,
}

impl<W> Scheduler<W> {
    pub fn new(limits: Limits) -> Scheduler<W> {
        Scheduler {
            limits,
            pace: Pace::new(limits.items, limits.time),
            waiting: VecDeque::new(),
            bytes: 0,
            open: false,
            window: None,
        }
    }

    /// Queues the next record. Records must arrive without gaps (I12).
    ///
    /// # Panics
    /// If a number is left out or comes twice: a fault of the reader that must not reach the server.
    pub fn push(&mut self, item: Item<W>) {
        if let Some(last) = self.waiting.back() {
            assert_eq!(last.mark.lsn.next(), item.mark.lsn, "records come in order (I12)");
        }
        self.bytes += item.bytes;
        self.waiting.push_back(item);
    }

    /// A batch of so many items took the server so long.
    pub fn took(&mut self, items: usize, time: Duration) {
        self.pace.took(items, time);
    }

    /// Sets how many items the prefetch window holds. That many should be queued after a batch.
    pub fn set_window(&mut self, items: Option<usize>) {
        self.window = items;
    }

    /// The items that wait, in order.
    pub fn waiting(&self) -> impl Iterator<Item = &Item<W>> {
        self.waiting.iter()
    }

    /// `false` while a full batch and a full prefetch window wait: reading further would only fill memory (I14).
    pub fn wants_more(&self) -> bool {
        let enough = self.pace.items + self.window.unwrap_or(0);
        self.bytes < self.limits.bytes && self.waiting.len() < enough
    }

    /// The next step, from records up to `visible`. `None` if there is none yet.
    pub fn next(&mut self, visible: Option<Lsn>) -> Option<Step<W>> {
        let visible = visible?;
        let first = self.waiting.front().filter(|item| item.mark.lsn <= visible)?;
        match first.kind {
            Kind::Control if self.open => self.pop().map(|item| Step::Close(item.mark.timestamp)),
            Kind::Piece { begins: false } if self.open => self.pop().map(Step::Piece),
            Kind::LastPiece if self.open => {
                self.open = false;
                self.pop().map(Step::LastPiece)
            }
            _ if self.open => {
                self.open = false;
                Some(Step::Abandon)
            }
            Kind::Piece { begins: true } => {
                self.open = true;
                self.pop().map(Step::Piece)
            }
            Kind::Barrier => self.pop().map(Step::Barrier),
            Kind::Piece { begins: false } | Kind::LastPiece => self.pop().map(Step::Stray),
            Kind::Single => self.pop().map(|item| Step::Batch(vec![item])),
            Kind::Control | Kind::Start | Kind::Share => Some(self.shared(visible)),
        }
    }

    /// The visible items that fill a run of about `bytes`, without taking them. `None` unless `spare` more such runs
    /// are queued, and every item `fits`.
    pub fn peek_run(
        &self,
        visible: Option<Lsn>,
        (bytes, spare): (usize, usize),
        fits: impl Fn(&Item<W>) -> bool,
    ) -> Option<usize> {
        let ready = |item: &&Item<W>| !self.open && Some(item.mark.lsn) <= visible && fits(item);
        let (mut sum, mut run) = (0, None);
        for (count, item) in (1..).zip(self.waiting.iter().take_while(ready)) {
            sum += item.bytes;
            let is_full = |runs: usize| sum >= runs * bytes || count >= self.pace.items && sum > 0;
            run = run.or(is_full(1).then_some(count));
            if is_full(1 + spare) {
                return run;
            }
        }
        None
    }

    /// Takes the run that [`Scheduler::peek_run`] has found.
    pub fn take(&mut self, count: usize) -> Vec<Item<W>> {
        (0..count).map_while(|_| self.pop()).collect()
    }

    fn shared(&mut self, visible: Lsn) -> Step<W> {
        let mut batch = Vec::new();
        let (mut mark, mut bytes) = (None, 0);
        let most = self.pace.items;
        while let Some(item) = self.waiting.front() {
            let fits =
                batch.is_empty() || batch.len() < most && bytes + item.bytes <= self.limits.bytes;
            let joins = matches!(item.kind, Kind::Control | Kind::Start | Kind::Share);
            if item.mark.lsn > visible || !joins || !fits {
                break;
            }
            bytes += item.bytes;
            mark = Some(item.mark);
            batch.extend(self.pop());
        }
        match mark {
            Some(mark) if batch.iter().all(|item| item.kind != Kind::Share) => Step::Advance(mark),
            _ => Step::Batch(batch),
        }
    }

    fn pop(&mut self) -> Option<Item<W>> {
        let item = self.waiting.pop_front()?;
        self.bytes -= item.bytes;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn item(lsn: u64, kind: Kind, bytes: usize) -> Item<u64> {
        let mark = Mark {
            lsn: Lsn::new(lsn).unwrap(),
            timestamp: Timestamp::from_bits(lsn * 256).unwrap(),
            epoch: Epoch::new(1).unwrap(),
        };
        Item { mark, kind, bytes, work: lsn }
    }

    const TIME: Duration = Duration::from_millis(100);

    fn scheduler(items: usize, bytes: usize, kinds: &[Kind]) -> Scheduler<u64> {
        let mut scheduler = Scheduler::new(Limits { items, bytes, time: TIME });
        for (index, &kind) in kinds.iter().enumerate() {
            scheduler.push(item(
                index as u64 + 1,
                kind,
                if kind == Kind::Control { 0 } else { 10 },
            ));
        }
        scheduler
    }

    fn steps(mut scheduler: Scheduler<u64>, visible: u64) -> Vec<String> {
        std::iter::from_fn(|| scheduler.next(Lsn::new(visible)))
            .map(|step| match step {
                Step::Advance(mark) => format!("advance {}", mark.lsn),
                Step::Barrier(item) => format!("barrier {}", item.work),
                Step::Piece(item) => format!("piece {}", item.work),
                Step::LastPiece(item) => format!("last {}", item.work),
                Step::Close(time) => format!("close {}", time.counter()),
                Step::Abandon => "abandon".to_owned(),
                Step::Stray(item) => format!("stray {}", item.work),
                Step::Batch(items) => {
                    let all: Vec<_> = items.iter().map(|item| item.work.to_string()).collect();
                    format!("batch {}", all.join(" "))
                }
            })
            .collect()
    }

    #[test]
    fn items_are_batched_up_to_the_limits_and_barriers_run_alone() {
        use Kind::{Barrier as B, Control as C, Share as S, Single as O};
        for (kinds, visible, expected) in [
            (vec![S], 1, vec!["batch 1"]),
            (vec![S, S, S], 2, vec!["batch 1 2"]),
            (vec![S, S, S, S, S], 5, vec!["batch 1 2 3", "batch 4 5"]),
            (vec![C, C, S], 2, vec!["advance 2"]),
            (vec![C, S, C], 3, vec!["batch 1 2 3"]),
            (vec![S, B, S, S], 4, vec!["batch 1", "barrier 2", "batch 3 4"]),
            (vec![O, O, S], 3, vec!["batch 1", "batch 2", "batch 3"]),
            (vec![S, S], 0, vec![]),
        ] {
            assert_eq!(steps(scheduler(3, 1_000, &kinds), visible), expected, "{kinds:?}");
        }
        assert_eq!(steps(scheduler(9, 20, &[S; 3]), 3), ["batch 1 2", "batch 3"]);
        // Larger than a whole batch: still goes, alone.
        assert_eq!(steps(scheduler(9, 5, &[S; 2]), 2), ["batch 1", "batch 2"]);
    }

    #[test]
    fn a_prefetch_window_waits_behind_a_full_batch() {
        for (window, wants_more) in [(None, false), (Some(2), false), (Some(3), true)] {
            let mut scheduler = scheduler(4, 1_000, &[Kind::Share; 6]);
            scheduler.set_window(window);
            assert_eq!(scheduler.wants_more(), wants_more, "{window:?}");
            assert_eq!(steps(scheduler, 6), ["batch 1 2 3 4", "batch 5 6"], "{window:?}");
        }
    }

    #[test]
    fn a_transaction_in_pieces_ends_or_is_rolled_back() {
        use Kind::{Barrier as B, Control as C, LastPiece as L, Share as S, Start as N};
        const F: Kind = Kind::Piece { begins: true };
        const P: Kind = Kind::Piece { begins: false };
        for (kinds, expected) in [
            (vec![S, F, P, L, S], vec!["batch 1", "piece 2", "piece 3", "last 4", "batch 5"]),
            // The timestamp advances while the transaction is open, but the LSN waits for its end.
            (vec![F, C, P, C, L], vec!["piece 1", "close 2", "piece 3", "close 4", "last 5"]),
            (vec![F, P, F, L], vec!["piece 1", "piece 2", "abandon", "piece 3", "last 4"]),
            (vec![F, C, N, C], vec!["piece 1", "close 2", "abandon", "advance 4"]),
            (vec![F, B, S], vec!["piece 1", "abandon", "barrier 2", "batch 3"]),
            (vec![F, S], vec!["piece 1", "abandon", "batch 2"]),
            (vec![F, L], vec!["piece 1", "last 2"]),
            (vec![F, S, L], vec!["piece 1", "abandon", "batch 2", "stray 3"]),
            (vec![P], vec!["stray 1"]),
        ] {
            let visible = kinds.len() as u64;
            assert_eq!(steps(scheduler(9, 1_000, &kinds), visible), expected, "{kinds:?}");
        }
    }

    #[test]
    #[should_panic(expected = "I12")]
    fn a_gap_is_never_applied() {
        let mut scheduler = scheduler(9, 9, &[Kind::Share]);
        scheduler.push(item(3, Kind::Share, 1));
    }

    fn kinds() -> impl Strategy<Value = Vec<(Kind, usize)>> {
        let kind = prop_oneof![
            1 => Just(Kind::Control),
            6 => Just(Kind::Share),
            1 => Just(Kind::Single),
            1 => Just(Kind::Barrier),
        ];
        prop::collection::vec((kind, 0_usize..50), 0..60)
    }

    proptest! {
        #[test]
        fn every_item_goes_once_in_order_and_never_past_visible(
            kinds in kinds(),
            limits in (1_usize..6, 1_usize..120),
            rises in prop::collection::vec((0_u64..70, 0_u64..200), 1..12),
        ) {
            let mut scheduler = Scheduler::new(Limits { items: limits.0, bytes: limits.1, time: TIME });
            for (index, (kind, bytes)) in kinds.iter().enumerate() {
                scheduler.push(item(index as u64 + 1, *kind, *bytes));
            }
            let (mut done, mut visible) = (0, 0);
            for (rise, millis) in rises {
                visible = visible.max(rise);
                while let Some(step) = scheduler.next(Lsn::new(visible)) {
                    match step {
                        Step::Advance(mark) => {
                            for lsn in done + 1..=mark.lsn.get() {
                                prop_assert_eq!(kinds[lsn as usize - 1].0, Kind::Control);
                            }
                            done = mark.lsn.get();
                        }
                        Step::Piece(_)
                        | Step::LastPiece(_)
                        | Step::Close(_)
                        | Step::Abandon
                        | Step::Stray(_) => {
                            prop_assert!(false, "there are none");
                        }
                        Step::Barrier(item) => {
                            prop_assert_eq!((item.kind, item.work), (Kind::Barrier, done + 1));
                            done += 1;
                        }
                        Step::Batch(items) => {
                            let bytes: usize = items.iter().map(|item| item.bytes).sum();
                            prop_assert!(items.len() == 1 || items.len() <= limits.0);
                            prop_assert!(items.len() == 1 || bytes <= limits.1);
                            scheduler.took(items.len(), Duration::from_millis(millis));
                            for item in &items {
                                prop_assert_ne!(item.kind, Kind::Barrier);
                                prop_assert!(item.kind != Kind::Single || items.len() == 1);
                                prop_assert_eq!(item.work, done + 1);
                                done += 1;
                            }
                        }
                    }
                    prop_assert!(done <= visible);
                }
                prop_assert_eq!(done, visible.min(kinds.len() as u64));
            }
        }
    }
}
