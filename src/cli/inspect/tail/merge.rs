//! Puts the lines of several clusters' feeds in timestamp order. Pure.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use plimsoll_mysql_backend::xa_branches::{Branches, Event};
use wal::Timestamp;

/// One line of a feed.
#[derive(Debug)]
pub(super) struct Item {
    pub timestamp: Timestamp,
    /// The token of a line that ends its record.
    pub end: Option<String>,
    pub content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Change(Vec<u8>),
    Xa(Event),
    Progress,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Print(Vec<u8>),
    /// A line that prints nothing was taken.
    Skip,
    /// [`Merge::push`] needs this cluster's next line first.
    Need(usize),
}

pub(super) struct Merge {
    /// For each cluster, the timestamp of its next line, or the lowest that it can have.
    order: BinaryHeap<Reverse<(u64, usize)>>,
    next: Vec<Option<Item>>,
    /// For each cluster, the token of the last record that was taken.
    pub tokens: Vec<Option<String>>,
    branches: Branches,
    taken: Option<Timestamp>,
    /// For each cluster, whether a record has ended. The XA lines before that are from before the feed's start.
    has_begun: Vec<bool>,
    one_phase: bool,
}

impl Merge {
    pub fn new(clusters: usize, one_phase: bool) -> Merge {
        Merge {
            order: (0..clusters).map(|cluster| Reverse((0, cluster))).collect(),
            next: (0..clusters).map(|_| None).collect(),
            tokens: vec![None; clusters],
            branches: Branches::default(),
            taken: None,
            has_begun: vec![false; clusters],
            one_phase,
        }
    }

    /// Answers [`Next::Need`].
    pub fn push(&mut self, item: Item) {
        if let Some(mut first) = self.order.peek_mut() {
            let Reverse((_, cluster)) = *first;
            *first = Reverse((item.timestamp.bits(), cluster));
            self.next[cluster] = Some(item);
        }
    }

    pub fn step(&mut self) -> Next {
        let Some(mut first) = self.order.peek_mut() else { return Next::Skip };
        let Reverse((_, cluster)) = *first;
        let Some(Item { timestamp, end, content }) = self.next[cluster].take() else {
            return Next::Need(cluster);
        };
        *first = Reverse((timestamp.bits().saturating_add(end.is_some().into()), cluster));
        // The feed cannot resume before its start.
        if end.is_some() || self.taken.is_some() {
            self.taken = self.taken.max(Some(timestamp));
        }
        if end.is_some() {
            (self.tokens[cluster], self.has_begun[cluster]) = (end, true);
        }
        match content {
            Content::Change(line) => return Next::Print(line),
            Content::Xa(event) => {
                self.branches.follow(cluster, event, self.one_phase || !self.has_begun[cluster])
            }
            Content::Progress => {}
        }
        Next::Skip
    }

    /// The timestamp up to which everything has been taken, and nothing beyond, if no XA transaction is half committed there.
    pub fn resolved(&self) -> Option<Timestamp> {
        let Reverse((lowest, _)) = self.order.peek()?;
        self.taken.filter(|taken| taken.bits() < *lowest && self.half_committed().is_none())
    }

    pub fn half_committed(&self) -> Option<&String> {
        self.branches.half_committed().first()
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql_backend::xa_branches::Step;
    use proptest::prelude::*;

    use super::*;

    fn item(bits: u64, is_last: bool, content: Content) -> Item {
        let timestamp = Timestamp::from_bits(bits).unwrap();
        Item { timestamp, end: is_last.then(|| bits.to_string()), content }
    }

    /// The lines, and each resolved timestamp with the number of lines before it.
    fn run(feeds: Vec<Vec<Item>>) -> (Vec<Vec<u8>>, Vec<(u64, usize)>) {
        let mut merge = Merge::new(feeds.len(), false);
        let mut feeds: Vec<_> = feeds.into_iter().map(Vec::into_iter).collect();
        let (mut lines, mut resolved) = (Vec::new(), Vec::new());
        loop {
            match merge.step() {
                Next::Print(line) => lines.push(line),
                Next::Skip => {}
                Next::Need(cluster) => match feeds[cluster].next() {
                    Some(item) => merge.push(item),
                    None => break,
                },
            }
            resolved.extend(merge.resolved().map(|at| (at.bits(), lines.len())));
        }
        resolved.dedup();
        (lines, resolved)
    }

    #[test]
    fn nothing_is_resolved_between_the_commits_of_an_xa_transaction() {
        let feed = |prepare: u64, commit: u64| {
            let xa = |bits, step| {
                let (timestamp, xid) =
                    (Timestamp::from_bits(bits).unwrap(), "x'01',x'',1".to_owned());
                item(bits, false, Content::Xa(Event { timestamp, xid, step }))
            };
            let rows = item(commit, true, Content::Change(Vec::new()));
            vec![
                xa(prepare, Step::Prepare),
                xa(commit, Step::Commit),
                rows,
                item(9, true, Content::Progress),
            ]
        };
        let (_, resolved) = run(vec![feed(1, 3), feed(2, 5)]);
        assert_eq!(resolved, [(5, 2), (9, 2)]);
        let begun = |at, feed: Vec<Item>| {
            [item(at, true, Content::Progress)].into_iter().chain(feed).collect()
        };
        let (_, resolved) = run(vec![begun(1, feed(2, 5)), begun(1, feed(3, 6))]);
        assert_eq!(resolved, [(1, 0), (2, 0), (3, 0), (6, 2), (9, 2)]);
        // The other branch may have committed before the feed's start.
        let (_, resolved) = run(vec![begun(4, vec![item(9, true, Content::Progress)]), feed(1, 6)]);
        assert_eq!(resolved, [(6, 1), (9, 1)]);
    }

    proptest! {
        #[test]
        fn transactions_are_whole_and_in_order_also_with_equal_timestamps(
            clusters in prop::collection::vec(prop::collection::btree_map(1..30u8, 1..4u8, 0..12), 1..5)
        ) {
            let (mut expected, mut feeds) = (Vec::new(), Vec::new());
            for (cluster, transactions) in (0u8..).zip(clusters) {
                let mut feed = Vec::new();
                for (at, rows) in transactions {
                    for row in 1..=rows {
                        expected.push(vec![at, cluster, row]);
                        feed.push(item(at.into(), row == rows, Content::Change(vec![at, cluster, row])));
                    }
                }
                feed.push(item(30, true, Content::Progress));
                feeds.push(feed);
            }
            expected.sort();
            let (lines, resolved) = run(feeds);
            prop_assert_eq!(&lines, &expected);
            prop_assert_eq!(resolved.last(), Some(&(30, lines.len())));
            for (at, before) in resolved {
                prop_assert_eq!(before, lines.iter().filter(|line| u64::from(line[0]) <= at).count());
            }
        }
    }
}
